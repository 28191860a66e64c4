// The fleet of connected agents, and the connections that were refused.

import { SLOW } from "./api.js";
import {
  badge,
  card,
  commaList,
  cursorPager,
  detail,
  endpointLink,
  filters,
  heading,
  relativeTime,
  searchField,
  selectField,
  table,
} from "./components.js";
import { h, soft } from "./dom.js";
import { count, dateAndTime, NONE, plural, sentence } from "./format.js";
import { href } from "./router.js";

export const AGENT_COLUMNS = [
  {
    label: "Agent",
    cell: (agent) => [h("span", { class: "name" }, agent.name || agent.id), detail(agent.address)],
  },
  { label: "State", cell: (agent) => badge(agent.state) },
  {
    label: "Endpoints",
    cell: (agent) =>
      commaList(
        agent.endpoints.slice(0, 4).map((name) => endpointLink(name)),
        agent.endpoints_total,
      ),
  },
  {
    label: "Version",
    cell: (agent) => [agent.version ?? NONE, " ", agent.outdated && badge("outdated", "warn")],
  },
  { label: "Subject", cell: (agent) => agent.subject },
  {
    label: "Token expires",
    cell: (agent) =>
      h("span", { class: agent.token_expiring && "warn" }, relativeTime(agent.token_expires_ms)),
  },
  {
    label: "Connected",
    cell: (agent) => [relativeTime(agent.connected_ms), detail(agent.nodes.join(", "))],
  },
];

const SOURCES = {
  agent: "Reported by the agent.",
  unverified: "Unverified: matched only by address or name.",
};

/** The columns that all history entries have. */
export const ENTRY_COLUMNS = [
  {
    label: "Time",
    cell: (entry) => [
      h("time", {}, dateAndTime(entry.at_ms)),
      detail(entry.count > 1 && `${count(entry.count)} times, until ${dateAndTime(entry.last_ms)}`),
    ],
  },
  { label: "Event", cell: (entry) => badge(entry.event) },
  {
    label: "Reason",
    kind: "prose",
    cell: (entry) => [
      sentence(entry.message),
      detail([sentence(entry.hint), SOURCES[entry.source]].filter(Boolean).join(" ")),
    ],
  },
  {
    label: "Agent",
    cell: (entry) => [
      entry.agent ?? entry.address ?? NONE,
      detail([entry.agent && entry.address, entry.version].filter(Boolean).join(" · ")),
    ],
  },
  { label: "Node", cell: (entry) => entry.node },
];

const agentTabs = (active) =>
  h(
    "nav",
    { class: "tabs", "aria-label": "Agent lists" },
    [
      ["agents", "Connected"],
      ["refusals", "Refused"],
    ].map(([section, label]) =>
      h("a", { href: href(section), "aria-current": section === active && "page" }, label),
    ),
  );

export async function agentsView(loader, { query: { search, show, after } }) {
  const isFlag = show === "outdated" || show === "expiring";
  const filter = isFlag ? { [show]: true } : { state: show };
  const list = await loader.get(
    "agents",
    { ...filter, search: search?.trim(), after, limit: 50 },
    SLOW,
  );
  const labels = {
    outdated: "Outdated",
    expiring: "Token expiring",
    unhealthy: "Unhealthy",
    paused: "Paused",
  };
  const options = Object.entries(labels).map(([name, label]) => [
    name,
    `${label} (${count(list?.[name])})`,
  ]);
  return [
    heading("Agents"),
    agentTabs("agents"),
    card(
      list ? plural(list.total, "agent") : "Agents",
      filters(
        searchField("search", "Search agents"),
        selectField("show", "Filter", [["", "All agents"], ...options]),
      ),
      table(
        AGENT_COLUMNS,
        list?.items,
        search || show ? "No agent matches." : "No agent is connected.",
      ),
      cursorPager(list),
    ),
  ];
}

export async function refusalsView(loader, { query: { after } }) {
  const list = await loader.get("history", { after, limit: 50 }, SLOW);
  const endpoints = {
    label: "Possible endpoints",
    cell: (entry) =>
      commaList(
        entry.endpoints.slice(0, 3).map((name) => endpointLink(name)),
        entry.endpoints_total,
      ),
  };
  return [
    heading("Agents"),
    agentTabs("refusals"),
    card(
      "Refused connections and stopped nodes",
      soft("Events without a verified endpoint"),
      table([...ENTRY_COLUMNS, endpoints], list?.items, "No connection has been refused."),
      cursorPager(list),
    ),
  ];
}
