// Keeps the list and the selected request up to date, and handles the user's actions.

import { h } from "/dom.js";
import { openEditor } from "/editor.js";
import { count, plural, sentence, bytes as size } from "/format.js";
import { detailView, rowView } from "/view.js";

const $ = (selector) => document.querySelector(selector);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const PAGE = 200;
const API_PAGE_MAX = 1000;
// The page's path is the key, if its URL has one.
const API = `${location.pathname.replace(/\/$/, "")}/api/requests`;

const state = {
  limit: PAGE,
  frozen: false,
  // The start time of the agent whose requests the page shows. IDs start again with every run.
  started: null,
  endpoints: new Set(),
  // The list's rows by request ID, each with the version that it shows.
  rows: new Map(),
  selected: null,
  shown: null,
  isReplaying: false,
  // How the selected request is displayed.
  view: { tab: "request", reveal: false, raw: false, full: false },
  // Aborts the wait for changes, so that the list is loaded again.
  wake: new AbortController(),
};

// Every call names the run that the page shows, so a restarted agent refuses it.
async function api(path, options) {
  const { started } = state;
  const headers = started === null ? {} : { "x-pico-started-ms": started };
  let response;
  let value;
  try {
    response = await fetch(API + path, { ...options, headers });
    value = response.status === 204 ? null : await response.json();
  } catch {
    throw new Error("The agent is not running. Start it again to capture new requests.");
  }
  // A new run also has a new key.
  const isOtherRun = ["restarted", "key_required"].includes(value?.code);
  if (isOtherRun && started !== null && started === state.started) forgetRun();
  if (started !== state.started)
    throw Object.assign(new Error("The agent has restarted."), { code: "restarted" });
  if (!response.ok) throw Object.assign(new Error(sentence(value.error)), { code: value.code });
  return value;
}

// Loads the list, then waits until anything changes, for as long as the page is open.
async function follow() {
  for (;;) {
    state.wake = new AbortController();
    const { signal } = state.wake;
    try {
      const filters = [...new FormData($("#filters"))].filter(([, value]) => value);
      const list = await loadList(filters, signal);
      if (state.started === null) {
        state.started = list.started_ms;
        navigate();
      }
      showList(list, filters.length > 0);
      setStatus(...(state.frozen ? ["Frozen", "warn"] : ["Live", "good"]));
      await refreshSelected(list);
      // A hidden tab must not hold one of the browser's six connections to this host.
      if (state.frozen || document.hidden) {
        if (!signal.aborted) await new Promise((resolve) => (signal.onabort = resolve));
      } else {
        await sleep(200);
        await api(`?since=${list.version}&limit=1`, { signal });
      }
    } catch (error) {
      if (signal.aborted) continue;
      setStatus(error.code ? error.message : "The agent is not running", "bad");
      await sleep(1000);
    }
  }
}

async function loadList(filters, signal) {
  const load = (limit, ...more) => {
    const query = [...filters, ["limit", Math.min(limit, API_PAGE_MAX)], ...more];
    return api(`?${new URLSearchParams(query)}`, { signal });
  };
  const list = await load(state.limit);
  while (list.more && list.requests.length > 0 && list.requests.length < state.limit) {
    const older = await load(state.limit - list.requests.length, [
      "before",
      list.requests.at(-1).id,
    ]);
    list.requests.push(...older.requests);
    list.more = older.more;
    list.search_complete &&= older.search_complete;
  }
  return list;
}

const reload = () => state.wake.abort();

// Removes everything that belongs to the previous run of the agent.
function forgetRun() {
  state.started = null;
  state.rows.clear();
  $("#list").replaceChildren();
  $("#restarted").hidden = false;
  deselect();
  reload();
}

function deselect() {
  history.replaceState(null, "", location.pathname);
  navigate();
}

function setStatus(text, tone) {
  if ($("#state").textContent !== text) $("#state").textContent = text;
  $("#state").className = `badge ${tone}`;
}

function showList(
  { requests, total, bytes, missed, discarded, more, search_complete },
  isFiltered,
) {
  const select = $("[name=endpoint]");
  for (const { endpoint } of requests) {
    if (!state.endpoints.has(endpoint)) select.append(h("option", { value: endpoint }, endpoint));
    state.endpoints.add(endpoint);
  }
  if (select.hidden && state.endpoints.size > 1) {
    select.hidden = false;
    state.rows.clear();
  }
  // Keep the link elements, so that an update loses neither the focus nor a click in progress.
  const rows = new Map();
  for (const request of requests) {
    const row = state.rows.get(request.id) ?? { node: h("a", { href: `#${request.id}` }) };
    if (row.version !== request.version)
      row.node.replaceChildren(...rowView(request, !select.hidden));
    rows.set(request.id, { node: row.node, version: request.version });
  }
  const nodes = new Set([...rows.values()].map((row) => row.node));
  for (const node of [...$("#list").children]) if (!nodes.has(node)) node.remove();
  let next = $("#list").firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else $("#list").insertBefore(node, next);
  }
  state.rows = rows;
  markSelected();

  $("#none").hidden = requests.length > 0;
  $("#none").textContent =
    total > 0 && isFiltered
      ? "No request matches these filters."
      : "No requests yet. Send one to your endpoint, and it appears here.";
  $("#more").hidden = !more;
  $("#unsearched").hidden = search_complete !== false;
  const listed = requests.length < total ? `${count(requests.length)} of ` : "";
  const totals = [
    listed + plural(total, "request"),
    `${size(bytes)} in memory`,
    discarded && `${count(discarded)} older discarded`,
    missed && `${count(missed)} not captured under load`,
  ];
  $("#totals").textContent = totals.filter(Boolean).join(" · ");
}

function markSelected() {
  for (const [id, { node }] of state.rows) node.ariaCurrent = id === state.selected ? "true" : null;
}

async function refreshSelected(list) {
  // Fill the empty half of a wide screen with the newest request. After a restart, that request
  // would appear under a click that was meant for the previous one.
  const isEmpty = !location.hash && state.selected === null && $("#restarted").hidden;
  if (isEmpty && list.requests.length > 0 && isWide()) {
    return select(list.requests[0].id);
  }
  if (state.selected === null) return;
  // A request that is not listed may have been deleted.
  const listed = state.rows.get(state.selected);
  if (!listed || listed.version !== state.shown?.version) await loadSelected();
}

const isWide = () => matchMedia("(width > 56rem)").matches;

function select(id) {
  state.selected = id;
  state.shown = null;
  Object.assign(state.view, { reveal: false, full: false });
  markSelected();
  if (id !== null) return loadSelected(true);
  showMessage("Select a request to see its headers and bodies.");
}

async function loadSelected(scrollToTop) {
  const { selected, view } = state;
  const { reveal } = view;
  const isCurrent = () => selected === state.selected && reveal === view.reveal;
  try {
    const request = await api(`/${selected}?reveal=${reveal}`);
    if (!isCurrent() || (request.version === state.shown?.version && reveal === state.shown.reveal))
      return;
    state.shown = { ...request, reveal };
    showSelected(!scrollToTop);
    if (scrollToTop) $("#detail").scrollTop = 0;
  } catch (error) {
    if (!isCurrent()) return;
    // Without the agent, the request that is shown remains useful.
    if (!error.code && state.shown) throw error;
    state.shown = null;
    showMessage(error.message);
  }
}

function showMessage(text) {
  if ($("#detail > .empty p")?.textContent === text) return;
  const back = h("a", { href: "#", class: "back" }, "← All requests");
  $("#detail").replaceChildren(h("div", { class: "empty" }, h("p", {}, text), back));
}

function showSelected(keepScroll) {
  const focused = $("#detail :focus")?.id;
  const box = $("#panel .box");
  const scrolled = box?.scrollTop;
  const wasAtEnd = !box || box.scrollHeight - scrolled - box.clientHeight < 20;
  const old = [...$("#detail").children];
  const parts = detailView(state.shown, state.view);
  // While a stream grows, keep the unchanged parts, so that their buttons remain clickable.
  if (old.length === parts.length) {
    for (const [index, node] of old.entries()) {
      if (!node.isEqualNode(parts[index])) node.replaceWith(parts[index]);
    }
  } else {
    $("#detail").replaceChildren(...parts);
  }
  // A stream shows its newest messages, unless the user has scrolled up.
  const stream = $("#panel .box.stream");
  if (stream && (wasAtEnd || !keepScroll)) stream.scrollTop = stream.scrollHeight;
  else if (keepScroll) $("#panel .box")?.scrollTo(0, scrolled);
  if (focused) (document.getElementById(focused) ?? $("#detail")).focus({ preventScroll: true });
}

function navigate() {
  // An ID means nothing until the page knows the run.
  const hasId = state.started !== null && /^#\d+$/.test(location.hash);
  const id = hasId ? Number(location.hash.slice(1)) : null;
  if (hasId) $("#restarted").hidden = true;
  $("#editor").close();
  $("#toast").hidden = true;
  const previous = state.rows.get(state.selected)?.node;
  const hadFocus = $("#detail").contains(document.activeElement);
  document.body.classList.toggle("selected", id !== null);
  // A wide screen may already show this request, whose buttons would not work while it reloads.
  if (id === null || id !== state.selected) select(id);
  // The focus must not stay in a part that is hidden or has been emptied.
  if (id !== null && !isWide()) $("#detail").focus();
  else if (id === null && hadFocus) (previous ?? $("#list a"))?.focus();
}

function toast(text) {
  Object.assign($("#toast"), { textContent: text, hidden: false });
  clearTimeout(toast.timer);
  toast.timer = setTimeout(() => ($("#toast").hidden = true), 4000);
}

async function replay(id, edits) {
  if (state.isReplaying) return;
  state.isReplaying = true;
  try {
    const body = edits && JSON.stringify(edits);
    const request = await api(`/${id}/replay?wait=false`, { method: "POST", body });
    $("#editor").close();
    state.view.tab = "response";
    location.hash = request.id;
    if (state.frozen) actions.freeze();
  } finally {
    state.isReplaying = false;
  }
}

async function remove(path) {
  await api(path, { method: "DELETE" });
  deselect();
  reload();
}

function setView(change) {
  Object.assign(state.view, change);
  showSelected();
}

// The handlers of the buttons, by element ID.
const actions = {
  freeze() {
    state.frozen = !state.frozen;
    $("#freeze").ariaPressed = state.frozen;
    reload();
  },
  clear: () => state.started !== null && remove("?keep_open=true"),
  delete: () => remove(`/${state.shown.id}`),
  replay: () => replay(state.shown.id),
  edit() {
    const { id } = state.shown;
    openEditor(state.shown, (edits) => replay(id, edits));
  },
  cancel: () => $("#editor").close(),
  async copy() {
    const { curl, curl_powershell, curl_warnings } = state.shown;
    try {
      await navigator.clipboard.writeText(curl_powershell ?? curl);
    } catch {
      setView({ tab: "curl", full: true });
      return toast(
        "The browser denied access to the clipboard. Copy the command from the curl tab.",
      );
    }
    if (curl_warnings.length === 0) return toast("Copied.");
    setView({ tab: "curl" });
    toast(`Copied, but ${curl_warnings[0]}.`);
  },
  reveal() {
    state.view.reveal = !state.view.reveal;
    return loadSelected();
  },
  raw: () => setView({ raw: !state.view.raw }),
  full: () => setView({ full: true }),
  "tab-request": () => setView({ tab: "request" }),
  "tab-response": () => setView({ tab: "response" }),
  "tab-curl": () => setView({ tab: "curl" }),
};

// These act within milliseconds, so the second click of a double click would act again.
const SINGLE_ACTIONS = "#replay, #send, #delete, #clear";

document.addEventListener("keydown", (event) => {
  if (event.repeat && event.key === "Enter" && !event.target.matches("textarea"))
    event.preventDefault();
});
document.addEventListener("click", async (event) => {
  const button = event.target.closest("button");
  if (event.detail > 1 && button?.matches(SINGLE_ACTIONS)) return event.preventDefault();
  // The previous request stays visible while the selected one is loading.
  if (state.shown === null && button?.closest("#detail")) return;
  try {
    await actions[button?.id]?.();
  } catch (error) {
    toast(error.message);
  }
});
$("#more button").onclick = () => {
  state.limit += PAGE;
  reload();
};
$("#list").onkeydown = (event) => {
  const step = { ArrowDown: "nextSibling", ArrowUp: "previousSibling" }[event.key];
  const row = step && event.target[step];
  if (!row) return;
  event.preventDefault();
  row.focus();
  location.replace(row.href);
};
$("#filters").oninput = () => {
  state.limit = PAGE;
  reload();
};
$("#filters").onsubmit = (event) => event.preventDefault();
document.addEventListener("visibilitychange", () => state.frozen || reload());
addEventListener("hashchange", navigate);
navigate();
follow();
