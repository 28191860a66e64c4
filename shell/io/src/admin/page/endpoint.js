// The page of one endpoint: its state, traffic, agents, rules, clients, failures and history.

import { AGENT_COLUMNS, ENTRY_COLUMNS } from "./agents.js";
import { SLOW } from "./api.js";
import { timeline, trafficCharts } from "./charts.js";
import {
  badge,
  card,
  commaList,
  cursorPager,
  filters,
  heading,
  relativeTime,
  selectField,
  table,
  tone,
} from "./components.js";
import { empty, h, soft } from "./dom.js";
import { finding, offlineCause, publicLink, replicaRoles } from "./endpoints.js";
import { bytes, count, NONE, percent, plural, words } from "./format.js";
import { diagnosis, FAILURE_COLUMNS, failuresTable } from "./requests.js";
import { rulesCard } from "./rules.js";

const PERIODS = [
  ["", "Last 24 hours"],
  ["3600", "Last hour"],
  ["604800", "Last 7 days"],
];

const CLIENT_ROWS = 25;
const FAILURE_ROWS = 10;

const CLIENT_COLUMNS = [
  {
    label: "Address",
    kind: "address",
    cell: (client) => h("span", { class: "mono" }, client.address),
  },
  { label: "User", kind: "fluid wide", cell: (client) => client.user ?? soft(NONE) },
  { label: "Requests", kind: "number", cell: (client) => count(client.requests) },
  {
    label: "Refused",
    kind: "number",
    cell: (client) =>
      h("span", { class: client.refused > 0 ? "warn" : "soft" }, count(client.refused)),
  },
  {
    label: "Open",
    kind: "number",
    cell: (client) => (client.open > 0 ? count(client.open) : soft("0")),
  },
  { label: "Last visit", kind: "number", cell: (client) => relativeTime(client.at * 1000) },
];

const without = (columns, label) => columns.filter((column) => column.label !== label);

export async function endpointView(loader, { name, query: { protocol, since = 86_400, after } }) {
  const id = encodeURIComponent(name);
  const [row, rules, access, history, agents, clients, failures] = await Promise.all([
    loader.get(`traffic/endpoints/${id}`, { protocol }, { expected: "not_found" }),
    loader.get("/rules", { endpoint: name }),
    loader.get("access", { url: name }, { expected: "not_found" }),
    loader.get(`history/${id}`, { since, after, limit: 25 }),
    loader.get("agents", { endpoint: name, limit: 100 }, SLOW),
    loader.get("clients", { endpoint: name, limit: CLIENT_ROWS }),
    loader.get("failures", { endpoint: name, limit: FAILURE_ROWS + 1 }),
  ]);
  const state = row?.state ?? history?.state ?? "unknown";
  const offline =
    state === "offline" ? await loader.get("offline", { search: name, limit: 1000 }, SLOW) : null;
  const outage = offline?.items.find((item) => item.endpoint === history?.endpoint);
  if (state === "unknown" && !history?.total && !clients?.clients.length) {
    return [
      heading(name, badge(state)),
      h(
        "div",
        { class: "card" },
        empty("This endpoint has no agent, no recent traffic and no history."),
      ),
      (rules?.rules.length > 0 || access) && rulesCard(name, rules, access),
    ];
  }
  const isStopped = outage
    ? outage.reason === "shutdown" && outage.last_refusal?.source !== "node"
    : row?.stopped;
  const shownState = isStopped ? "stopped" : state;
  const subject = { label: "Subject", cell: (entry) => entry.subject };
  return [
    heading(
      name,
      badge(shownState),
      row && row.protocol !== "http" && badge(row.protocol),
      outage ? soft("Went offline ", relativeTime(outage.since_ms)) : summary(row),
    ),
    h(
      "div",
      { class: "stack" },
      row?.audience &&
        h("p", { class: "reach" }, row.urls.map(publicLink), soft(`Access: ${row.audience}`)),
      outage
        ? diagnosis(tone(shownState), offlineCause(outage).message, offlineCause(outage).hint)
        : row &&
            finding(row) &&
            diagnosis(state === "ok" ? "warn" : tone(shownState), finding(row), row.remedy),
      row && trafficCharts(row.series, row.traffic),
    ),
    card(
      typeof history?.availability === "number"
        ? `Agent connected ${percent(history.availability)} of the time`
        : "Agent connected",
      filters(selectField("since", "Period", PERIODS)),
      history?.timeline.length > 0
        ? timeline(history.timeline)
        : empty("No history for this period."),
    ),
    card(
      "Agents",
      agents?.next && soft(`The first 100 of ${count(agents.total)}`),
      table(without(AGENT_COLUMNS, "Endpoints"), agents?.items, "No agent is connected."),
    ),
    rules && rulesCard(name, rules, access),
    clients && clientsCard(clients),
    card(
      "Recent failures",
      row && causes(row.traffic.causes),
      failuresTable(without(FAILURE_COLUMNS, "Endpoint"), failures, FAILURE_ROWS),
    ),
    card(
      "History",
      null,
      table([...ENTRY_COLUMNS, subject], history?.items, "Nothing happened in this period."),
      cursorPager(history),
    ),
  ];
}

function clientsCard({ enabled, truncated, clients }) {
  if (!enabled) {
    return card(
      "Recent clients",
      null,
      empty(
        "The list of clients is turned off (",
        h("code", {}, "admin.recent-clients: false"),
        ").",
      ),
    );
  }
  // An endpoint can serve several protocols under one name, and a client has a row for each.
  const isMixed = clients.some((client) => client.protocol !== clients[0].protocol);
  const protocol = { label: "Protocol", cell: (client) => client.protocol.toUpperCase() };
  const columns = isMixed ? CLIENT_COLUMNS.toSpliced(2, 0, protocol) : CLIENT_COLUMNS;
  return card(
    "Recent clients",
    truncated && soft(`Only the first ${count(clients.length)} are listed`),
    table(columns, clients, "No client has visited in the last hour."),
  );
}

const summary = (row) =>
  row &&
  soft(
    plural(row.upstreams, "tunnel"),
    row.nodes.length > 0 && [" on ", commaList(row.nodes, row.nodes_total)],
    [
      ...replicaRoles(row),
      `${count(row.traffic.open)} in progress`,
      `${bytes(row.traffic.bytes_in)} in and ${bytes(row.traffic.bytes_out)} out in 5 min`,
    ].map((text) => ` · ${text}`),
  );

function causes(counts) {
  const sorted = Object.entries(counts).sort((a, b) => b[1] - a[1]);
  return (
    sorted.length > 0 &&
    soft(
      `In 5 min: ${sorted.map(([cause, number]) => `${count(number)} ${words(cause)}`).join(", ")}`,
    )
  );
}
