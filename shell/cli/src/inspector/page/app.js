// Keeps the list and the selected request up to date, and handles the user's actions.

import { h } from "/dom.js";
import { plural, sentence, bytes as size } from "/format.js";
import { detailView, indentJson, rowView } from "/view.js";

const $ = (selector) => document.querySelector(selector);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const PAGE = 200;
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
  // How the selected request is displayed.
  view: { tab: "request", reveal: false, raw: false, full: false },
  // Aborts the wait for changes, so that the list is loaded again.
  wake: new AbortController(),
};

// Every call names the run that the page shows, so a restarted agent refuses it.
async function api(path, options) {
  const { started } = state;
  const headers = started === null ? {} : { "x-pico-started-ms": started };
  const response = await fetch(API + path, { ...options, headers });
  const value = response.status === 204 ? null : await response.json();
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
      const query = new URLSearchParams([...filters, ["limit", state.limit]]);
      const list = await api(`?${query}`, { signal });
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

const reload = () => state.wake.abort();

// Removes everything that belongs to the previous run of the agent.
function forgetRun() {
  state.started = null;
  state.rows.clear();
  $("#list").replaceChildren();
  $("#editor").close();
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

function showList({ requests, total, bytes, missed, more }, isFiltered) {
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
  $("#more").hidden = !more || state.limit >= 1000;
  const listed = requests.length < total ? `${requests.length} of ` : "";
  const lost = missed ? ` · ${missed} not captured under load` : "";
  $("#totals").textContent =
    `${listed}${plural(total, "request")} · ${size(bytes)} in memory${lost}`;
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
  const listed = state.rows.get(state.selected);
  const mayHaveChanged = listed
    ? listed.version !== state.shown?.version
    : state.shown?.took_us === null;
  if (mayHaveChanged) await loadSelected();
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
    state.shown = null;
    showMessage(error.code ? error.message : "The agent is not running.");
  }
}

function showMessage(text) {
  const back = h("a", { href: "#", class: "back" }, "← All requests");
  $("#detail").replaceChildren(h("div", { class: "empty" }, h("p", {}, text), back));
}

function showSelected(keepScroll) {
  const focused = $("#detail :focus")?.id;
  const scrolled = $("#panel pre")?.scrollTop;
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
  if (keepScroll) $("#panel pre")?.scrollTo(0, scrolled);
  if (focused) document.getElementById(focused)?.focus({ preventScroll: true });
}

function navigate() {
  // An ID means nothing until the page knows the run.
  const hasId = state.started !== null && /^#\d+$/.test(location.hash);
  const id = hasId ? Number(location.hash.slice(1)) : null;
  if (hasId) $("#restarted").hidden = true;
  document.body.classList.toggle("selected", id !== null);
  select(id);
}

function toast(text) {
  Object.assign($("#toast"), { textContent: text, hidden: false });
  clearTimeout(toast.timer);
  toast.timer = setTimeout(() => ($("#toast").hidden = true), 4000);
}

async function replay(id, edits) {
  const body = edits && JSON.stringify(edits);
  const request = await api(`/${id}/replay?wait=false`, { method: "POST", body });
  state.view.tab = "response";
  location.hash = request.id;
  if (state.frozen) actions.freeze();
}

async function remove(path) {
  await api(path, { method: "DELETE" });
  deselect();
  reload();
}

// Opens the editor. Only changed fields are sent, so the others keep their exact bytes.
function edit({ id, service, method, target, request: { headers, body } }) {
  const form = $("#editor form");
  const fields = form.elements;
  fields.method.value = method;
  fields.target.value = target;
  fields.headers.value = headers.map(([name, value]) => `${name}: ${value}`).join("\n");
  fields.body.value = !body.editable
    ? ""
    : body.format === "json"
      ? indentJson(body.text)
      : body.text;
  fields.body.disabled = !body.editable;
  fields.body.placeholder = body.editable ? "" : `This ${body.format} body is sent unchanged.`;
  $("#editor-service").textContent = `The request goes directly to ${service}.`;
  $("#editor-error").hidden = true;
  const initial = new FormData(form);
  form.onsubmit = async (event) => {
    event.preventDefault();
    const changed = [...new FormData(form)].filter(([name, value]) => value !== initial.get(name));
    const edits = Object.fromEntries(changed);
    try {
      if ("headers" in edits) edits.headers = parseHeaders(edits.headers);
      await replay(id, edits);
      $("#editor").close();
    } catch (error) {
      Object.assign($("#editor-error"), { textContent: error.message, hidden: false });
    }
  };
  $("#editor").showModal();
}

function parseHeaders(text) {
  return text
    .split("\n")
    .filter((line) => line.trim())
    .map((line) => {
      const colon = line.indexOf(":");
      if (colon < 0) throw new Error(`Expected "Name: value", not "${line}".`);
      return [line.slice(0, colon).trim(), line.slice(colon + 1)];
    });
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
  clear: () => state.started !== null && remove(""),
  delete: () => remove(`/${state.shown.id}`),
  replay: () => replay(state.shown.id),
  edit: () => edit(state.shown),
  cancel: () => $("#editor").close(),
  async copy() {
    const { masked } = state.shown;
    const curl = state.shown.curl_powershell ?? state.shown.curl;
    await navigator.clipboard.writeText(curl);
    const hasMasks = masked > 0 && curl.match(/\[masked-\d+\]|^printf|^\$/);
    toast(hasMasks ? "Copied without credentials. Reveal them first to include them." : "Copied.");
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

document.addEventListener("click", async ({ target }) => {
  try {
    await actions[target.closest("button")?.id]?.();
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
$("#filters").oninput = reload;
$("#filters").onsubmit = (event) => event.preventDefault();
document.addEventListener("visibilitychange", () => state.frozen || reload());
addEventListener("hashchange", navigate);
navigate();
follow();
