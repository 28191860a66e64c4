// Shows the view that the URL selects, and keeps it up to date.

import { agentsView, refusalsView } from "./agents.js";
import { identity, Loader, SLOW, storedToken, Unauthorized } from "./api.js";
import { watchCharts } from "./charts.js";
import { heading } from "./components.js";
import { closeDialogs } from "./dialogs.js";
import { byId, empty, h, notice, patch } from "./dom.js";
import { domainsView } from "./domains.js";
import { endpointView } from "./endpoint.js";
import { endpointsView, offlineView } from "./endpoints.js";
import { sentence, timeOfDay, words } from "./format.js";
import { isSigningIn, rejection, showAudience, showLogin, watchLogin } from "./login.js";
import { auditView } from "./manage.js";
import { documentView, nodesView, nodeView } from "./nodes.js";
import { overviewView } from "./overview.js";
import { portsView } from "./ports.js";
import { requestsView, requestView } from "./requests.js";
import { currentRoute, href, hrefWith } from "./router.js";
import { rulesView } from "./rules.js";
import { tenantsView, tenantView } from "./tenants.js";
import { watchTheme } from "./theme.js";
import { usageView } from "./usage.js";

const REFRESH_MS = 2000;
const REFRESH_MAX_MS = 10_000;
const TYPING_PAUSE_MS = 200;

// For each section: the view of its list, the view of one item, and the tab that it belongs to.
const SECTIONS = new Map([
  ["", { list: overviewView }],
  ["endpoints", { list: endpointsView, item: endpointView }],
  ["offline", { list: offlineView, tab: "endpoints" }],
  ["agents", { list: agentsView }],
  ["refusals", { list: refusalsView, tab: "agents" }],
  ["requests", { list: requestsView, item: requestView }],
  ["nodes", { list: nodesView, item: nodeView, isForOperators: true }],
  ["metrics", { list: documentView("Metrics", "/metrics"), isForOperators: true }],
  ["gossip", { list: documentView("Gossip", "gossip"), isForOperators: true }],
  ["tenants", { list: tenantsView, item: tenantView }],
  ["rules", { list: rulesView, tab: "tenants" }],
  ["domains", { list: domainsView, tab: "tenants" }],
  ["ports", { list: portsView, tab: "tenants" }],
  ["usage", { list: usageView, tab: "tenants" }],
  ["audit", { list: auditView, tab: "tenants" }],
]);

const ABSENCES = {
  timeout: "timed out",
  unsupported: "version too old",
  not_implemented: "version too old",
  node_unreachable: "unreachable",
  partial: "a worker did not reply",
};

const unknownView = () => [
  heading("Not found"),
  empty(h("a", { href: href("") }, "Go to the overview")),
];

// The view on the screen, and when it was loaded.
let shown = null;
let refreshes = 0;
let refreshTimer;
let typingTimer;
// How far the user had scrolled each URL when leaving it.
const scrollPositions = new Map();

async function refresh() {
  clearTimeout(refreshTimer);
  if (isSigningIn()) return;
  const [number, started, route, loader] = [
    ++refreshes,
    performance.now(),
    currentRoute(),
    new Loader(),
  ];
  const section = SECTIONS.get(route.section);
  const path = href(route.section, route.name);
  const { hash } = location;
  for (const tab of byId("navigation").children) {
    if (tab.hash === href(section?.tab ?? route.section)) tab.setAttribute("aria-current", "page");
    else tab.removeAttribute("aria-current");
  }
  if (shown?.hash !== location.hash) byId("view").setAttribute("aria-busy", "true");
  const result = await loadView(section, loader, route).catch((error) => ({ error }));
  // A newer refresh has started or is about to, or the operator has signed out.
  if (number !== refreshes || hash !== location.hash || isSigningIn()) return;
  byId("view").removeAttribute("aria-busy");
  if (result.error instanceof Unauthorized) {
    shown = null;
    return showLogin(storedToken() ? signOutReason(result.error) : "");
  }
  if (result.error) showFailure(result.error, path);
  else showView(result.content, loader, path);
  dispatchEvent(new Event("refreshed"));
  // Poll a busy cluster less often.
  schedule(Math.min(REFRESH_MAX_MS, Math.max(REFRESH_MS, 4 * (performance.now() - started))));
}

/** Explains why a token that has worked is rejected. The node may only ask for a valid one. */
const signOutReason = (error) =>
  error.message.startsWith("a valid ")
    ? "The token has expired or was revoked. Sign in again."
    : rejection(error);

async function loadView(section, loader, route) {
  const found = await loader.get("/whoami", {}, SLOW);
  if (!found) throw new Error([...loader.errors].join());
  Object.assign(identity, found);
  showAudience(Boolean(identity.tenant));
  const isAllowed = !(identity.tenant && section?.isForOperators);
  const view = (isAllowed && (route.name ? section?.item : section?.list)) || unknownView;
  return { content: await view(loader, route) };
}

function schedule(delay) {
  refreshTimer = setTimeout(
    () => (byId("live").checked && !document.hidden ? refresh() : schedule(delay)),
    delay,
  );
}

function showView(content, loader, path) {
  const view = byId("view");
  const isNewPath = shown?.path !== path;
  const isNewUrl = shown?.hash !== location.hash;
  const pagedCard = document.activeElement.closest(".pager")?.closest(".card");
  if (shown && isNewUrl) scrollPositions.set(shown.hash, scrollY);
  if (isNewPath) view.replaceChildren();
  patch(view, h("div", {}, content));
  const title = view.querySelector("h1");
  document.title = `${title.textContent} · Pico`;
  if (shown && isNewPath) title.focus({ preventScroll: true });
  if (isNewUrl) {
    for (const form of view.querySelectorAll("form")) form.reset();
    // Only an entry that Back or Forward leads to has a state already.
    if (history.state) scrollTo(0, scrollPositions.get(location.hash) ?? 0);
    else if (isNewPath) scrollTo(0, 0);
    else pagedCard?.scrollIntoView();
    history.replaceState({ wasShown: true }, "");
  }
  shown = { path, hash: location.hash, time: Date.now() };
  byId("node").textContent = identity.tenant ?? loader.node ?? byId("node").textContent;
  const missing = [...loader.missing].map(
    ([node, reason]) => `${node} (${ABSENCES[reason] ?? words(reason)})`,
  );
  const incomplete = missing.length > 0 && `Data is missing from ${missing.sort().join(", ")}.`;
  showNotices([...loader.errors], incomplete || [...loader.warnings].map(sentence).join(" "));
}

function showFailure(error, path) {
  if (shown?.path !== path) {
    byId("view").replaceChildren();
    shown = null;
  }
  const stale = shown ? ` The data below is from ${timeOfDay(shown.time)}.` : "";
  showNotices([`Cannot load the status from this node: ${error.message}.${stale}`]);
}

function showNotices(errors, warning) {
  patch(
    byId("notices"),
    h(
      "div",
      {},
      errors.map((text) => notice("bad", text)),
      warning && notice("warn", warning),
    ),
  );
}

/** Applies the fields of `form` to the current view, without a new entry in the history. */
function applyFilters(form) {
  // The form belongs to the previous view until the next has loaded.
  if (!form.isConnected || shown?.hash !== location.hash) return;
  const fields = Object.fromEntries(new FormData(form));
  history.replaceState(history.state, "", hrefWith({ ...fields, offset: null, after: null }));
  shown.hash = location.hash;
  refresh();
}

function watchForms(root) {
  const submit = (form) => {
    clearTimeout(typingTimer);
    if (form.dataset.action === "filter") applyFilters(form);
    else location.assign(href("requests", new FormData(form).get("id").trim()));
  };
  root.addEventListener("submit", (event) => {
    event.preventDefault();
    submit(event.target);
  });
  root.addEventListener("input", ({ target: { form } }) => {
    clearTimeout(typingTimer);
    if (form.dataset.action === "filter") typingTimer = setTimeout(submit, TYPING_PAUSE_MS, form);
  });
}

watchTheme();
watchLogin(refresh);
watchCharts(byId("view"));
watchForms(byId("view"));
// The browser would restore the position before the view has loaded.
history.scrollRestoration = "manual";
addEventListener("hashchange", () => {
  clearTimeout(typingTimer);
  closeDialogs();
  refresh();
});
addEventListener("refresh", refresh);
for (const [target, event] of [
  [byId("live"), "change"],
  [document, "visibilitychange"],
]) {
  target.addEventListener(event, () => byId("live").checked && !document.hidden && refresh());
}
byId("skip").addEventListener("click", () => byId(isSigningIn() ? "token" : "view").focus());
addEventListener("keydown", (event) => {
  const field = byId("view").querySelector("input[type=search]");
  if (event.key !== "/" || !field || event.target.matches("input, select, dialog *")) return;
  event.preventDefault();
  field.focus();
});
refresh();
