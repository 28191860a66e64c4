// Renders the status API as tables, and refreshes them every two seconds.
"use strict";

const REFRESH_MS = 2000;
const at = (id) => document.getElementById(id);

// The selected node, and the pagination cursor of each list.
let selectedNode = "";
const endpointName = (one) => one.endpoint + (one.protocol === "tcp" ? " (tcp)" : "");
const after = { nodes: "", endpoints: "", tunnels: "" };

const formatDuration = (seconds) => {
  if (seconds === null) return "";
  for (const [size, unit] of [[86400, "d"], [3600, "h"], [60, "min"]]) {
    if (seconds >= size) return `${Math.floor(seconds / size)} ${unit}`;
  }
  return `${seconds} s`;
};
const millis = (ms) => (ms === null ? "" : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`);

// Creates a table cell from a text, or from a [text, CSS class] pair.
const cell = (content) => {
  const [text, kind] = Array.isArray(content) ? content : [content, ""];
  const td = document.createElement("td");
  td.textContent = String(text);
  if (kind) td.className = kind;
  return td;
};
const row = (contents) => {
  const tr = document.createElement("tr");
  tr.append(...contents.map(cell));
  return tr;
};

const links = ({ up, dialing, avoided }) => {
  const parts = [];
  if (up) parts.push(`${up} up`);
  if (dialing) parts.push(`${dialing} dialing`);
  if (avoided) parts.push(`${avoided} avoided`);
  return [parts.join(", "), avoided ? "warn" : ""];
};

const noted = (text, note) => (note ? [`${text} (${note})`, "warn"] : text);

const rows = {
  nodes: (list) => list.nodes.map((node) => row([
    node.this ? `${node.id} (this node)` : node.id,
    [node.state, node.state],
    node.address ?? "",
    node.version ?? "",
    [node.endpoints, "number"],
    [millis(node.rtt_ms), "number"],
    links(node.links),
    [formatDuration(node.age_seconds), "number"],
  ])),
  endpoints: (list) => list.endpoints.map((endpoint) => {
    const more = endpoint.nodes_total - endpoint.nodes.length;
    const nodes = endpoint.nodes.join(", ") + (more > 0 ? ` and ${more} more` : "");
    const avoided = ["unavailable", "ejected"].filter((key) => endpoint[key]);
    const note = avoided.map((key) => `${endpoint[key]} ${key}`).join(", ");
    return row([noted(endpointName(endpoint), note), [endpoint.upstreams, "number"], nodes]);
  }),
  tunnels: (list) => list.tunnels.map((tunnel) => row([
    noted(endpointName(tunnel), tunnel.state === "available" ? "" : tunnel.state),
    tunnel.id,
    `${tunnel.agent.id} (${tunnel.agent.software})`,
    tunnel.peer,
    [tunnel.calls, "number"],
    [millis(tunnel.rtt_ms), "number"],
    [formatDuration(tunnel.age_seconds), "number"],
  ])),
};

// If the admin port requires a token, prompt for one and keep it until the tab is closed. Do not
// prompt again after the user cancels.
let declined = false;
const get = (url) => {
  const token = sessionStorage.getItem("token");
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  return fetch(url, { cache: "no-store", headers });
};
async function getWithAuth(url) {
  const response = await get(url);
  if (response.status !== 401 || declined) return response;
  const token = prompt("Enter an admin token (create one with: pico token create --port admin)");
  declined = !token;
  if (token) sessionStorage.setItem("token", token.trim());
  return token ? get(url) : response;
}

async function getStatus(path, parameters) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) if (value) query.set(name, value);
  const text = query.size > 0 ? `?${decodeURIComponent(query)}` : "";
  const response = await getWithAuth(`status/${path}${text}`);
  const body = await response.json();
  if (!response.ok) throw new Error(`${body.error} (${body.code})`);
  return body;
}

async function show(name) {
  const list = await getStatus(name, { node: selectedNode, after: after[name], limit: "100" });
  const found = rows[name](list);
  const body = at(name);
  if (found.length > 0) {
    body.replaceChildren(...found);
  } else {
    const none = row([["none", "empty"]]);
    none.firstChild.colSpan = 8;
    body.replaceChildren(none);
  }
  const part = list.complete === false ? ", incomplete" : "";
  at(`${name}-total`).textContent = `${list.total}${part}`;
  const more = at(`${name}-more`);
  more.hidden = list.next === null && after[name] === "";
  more.textContent = list.next === null ? `First ${name}` : `Next ${name}`;
  more.dataset.after = list.next ?? "";
  return list;
}

// Fills the node selector with the live members known to the node that serves this page.
async function updateNodeSelector() {
  const list = await getStatus("nodes", { limit: "1000" });
  const live = list.nodes.filter((node) => !["dead", "left"].includes(node.state));
  const names = live.map((node) => node.id);
  const select = at("ask");
  const shown = Array.from(select.options, (option) => option.value);
  if (selectedNode === "") selectedNode = list.node;
  if (!names.includes(selectedNode)) names.push(selectedNode);
  if (shown.join() !== names.join()) {
    select.replaceChildren(...names.map((name) => new Option(name, name, false, name === selectedNode)));
  }
}

async function refresh() {
  const summary = at("summary");
  try {
    await updateNodeSelector();
    const [gossip] = await Promise.all(
      [getStatus("gossip", { node: selectedNode }), ...Object.keys(rows).map(show)],
    );
    at("node").textContent = gossip.node;
    const state = gossip.draining ? "draining" : gossip.ready ? "ready" : "not ready";
    const cluster = gossip.cluster ? `, cluster ${gossip.cluster.name}` : "";
    const text = `${state}${cluster}`;
    if (summary.textContent !== text) summary.textContent = text;
    summary.className = gossip.ready ? "alive" : "warn";
  } catch (error) {
    summary.textContent = `Failed to load status: ${error.message}`;
    summary.className = "bad";
  }
}

async function poll() {
  if (at("live").checked && !document.hidden) await refresh();
  setTimeout(poll, REFRESH_MS);
}

at("ask").addEventListener("change", (event) => {
  selectedNode = event.target.value;
  Object.keys(after).forEach((name) => { after[name] = ""; });
  refresh();
});
for (const name of Object.keys(rows)) {
  at(`${name}-more`).addEventListener("click", (event) => {
    after[name] = event.target.dataset.after;
    refresh();
  });
}
refresh().then(() => setTimeout(poll, REFRESH_MS));
