// The cluster's nodes and certificates, and the routes, tunnels and raw data of one node.

import { fetchText, SLOW } from "./api.js";
import {
  badge,
  card,
  commaList,
  cursorPager,
  detail,
  endpointLink,
  heading,
  nodeLink,
  relativeTime,
  table,
} from "./components.js";
import { h, soft } from "./dom.js";
import { count, duration, millis, NONE, plural, words } from "./format.js";

const readiness = ({ ready, draining }) => (draining ? "draining" : ready ? "ready" : "not_ready");

/** Lists the nonzero entries of `counts` that `keys` names, such as "2 up, 1 dialing". */
const tally = (counts, keys) =>
  keys
    .filter((key) => counts[key] > 0)
    .map((key) => `${counts[key]} ${key}`)
    .join(", ");

const CERTIFICATE_COLUMNS = [
  {
    label: "Name",
    cell: (one) => h("span", { class: "name" }, commaList(one.names.slice(0, 3), one.names.length)),
  },
  { label: "State", kind: "prose", cell: (one) => [badge(one.state), detail(one.last_error)] },
  {
    label: "Source",
    cell: (one) =>
      one.source === "acme" ? ["ACME", detail(one.challenge)] : ["file", detail(one.file)],
  },
  { label: "Ports", cell: (one) => commaList(one.ports) },
  { label: "Nodes", cell: (one) => commaList(one.nodes.slice(0, 3), one.nodes_total) },
  { label: "Expires", cell: (one) => relativeTime(one.not_after * 1000) },
  { label: "Next renewal", cell: (one) => relativeTime(one.next_attempt * 1000) },
];

export async function nodesView(loader, { query: { after } }) {
  const [cluster, certificates] = await Promise.all([
    loader.get("cluster", { limit: 1000 }),
    loader.get("certificates", { after }, SLOW),
  ]);
  const state = (node) => [
    badge(node.state === "alive" && node.health ? readiness(node.health) : node.state),
    node.health?.join_failures.length > 0 && [" ", badge("not joined", "bad")],
    node.health?.storage_failing && [" ", badge("storage failing", "bad")],
    node.health?.unusable_files > 0 && [" ", badge("reload failed", "warn")],
    detail(
      node.state === "alive"
        ? loader.missing.has(node.id) && words(loader.missing.get(node.id))
        : `for ${duration(node.age_seconds)}`,
    ),
  ];
  const columns = [
    {
      label: "Node",
      cell: (node) => [nodeLink(node.id), node.id === cluster.node && soft(" (this node)")],
    },
    { label: "State", cell: state },
    { label: "Address", kind: "address", cell: (node) => node.address },
    { label: "Version", cell: (node) => node.version },
    { label: "Started", cell: (node) => relativeTime(node.health?.started * 1000) },
    { label: "Endpoints", kind: "number", cell: (node) => count(node.endpoints) },
    { label: "Tunnels", kind: "number", cell: (node) => count(node.health?.tunnels) },
    { label: "Requests", kind: "number", cell: (node) => count(node.health?.requests) },
    {
      label: "In progress",
      kind: "number",
      cell: (node) => count(node.health?.requests_in_flight),
    },
  ];
  return [
    heading("Nodes", cluster?.cluster && soft(`Cluster ${cluster.cluster}`)),
    card(
      cluster ? plural(cluster.total, "node") : "Nodes",
      cluster?.total > cluster?.nodes.length && soft(`The first ${count(cluster.nodes.length)}`),
      table(columns, cluster?.nodes),
    ),
    certificates?.certificates.length > 0 &&
      card(
        "Certificates",
        null,
        table(CERTIFICATE_COLUMNS, certificates.certificates),
        cursorPager(certificates),
      ),
  ];
}

// The lists of one node: a title, the columns, and the text for an empty list.
const NODE_LISTS = {
  nodes: [
    "Links to other nodes",
    [
      { label: "Node", cell: (node) => [nodeLink(node.id), node.this && soft(" (this node)")] },
      { label: "State", cell: (node) => badge(node.state) },
      { label: "Address", kind: "address", cell: (node) => node.address },
      { label: "Version", cell: (node) => node.version },
      {
        label: "Links",
        cell: ({ links }) =>
          h(
            "span",
            { class: links.avoided > 0 && "warn" },
            tally(links, ["up", "dialing", "avoided"]) || NONE,
          ),
      },
      { label: "Endpoints", kind: "number", cell: (node) => count(node.endpoints) },
      { label: "RTT", kind: "number", cell: (node) => millis(node.rtt_ms) },
      { label: "Time in state", kind: "number", cell: (node) => duration(node.age_seconds) },
    ],
    "No nodes.",
  ],
  tunnels: [
    "Tunnels",
    [
      { label: "Endpoint", cell: (one) => endpointLink(one.endpoint, one.protocol) },
      {
        label: "State",
        cell: (one) => [
          badge(one.state ?? (one.paused ? "paused" : "available")),
          detail(one.standby && "standby"),
          detail(one.sticky && "sticky"),
        ],
      },
      {
        label: "Tunnel",
        cell: (one) => [one.id, detail(one.shortcut && `${one.shortcut} shortcut`)],
      },
      { label: "Agent", cell: (one) => [one.agent.id, detail(one.agent.software)] },
      { label: "Address", kind: "address", cell: (one) => one.peer },
      { label: "Calls", kind: "number", cell: (one) => count(one.calls) },
      { label: "RTT", kind: "number", cell: (one) => millis(one.rtt_ms) },
      { label: "Age", kind: "number", cell: (one) => duration(one.age_seconds) },
    ],
    "No agent is connected to this node.",
  ],
  endpoints: [
    "Routes",
    [
      { label: "Endpoint", cell: (one) => endpointLink(one.endpoint, one.protocol) },
      {
        label: "Tunnels",
        cell: (one) => [
          count(one.upstreams),
          " ",
          h("span", { class: "warn" }, tally(one, ["unavailable", "ejected"])),
          detail(one.standby > 0 && `${one.standby} standby`),
        ],
      },
      { label: "Nodes", cell: (one) => commaList(one.nodes, one.nodes_total) },
    ],
    "This node knows no endpoint.",
  ],
};

export async function nodeView(loader, { name, query }) {
  const section = async ([key, [title, columns, nothing]]) => {
    const list = await loader.get(key, { node: name, after: query[key], limit: 25 });
    const aside =
      list?.complete === false
        ? h("span", { class: "warn" }, "A worker did not reply")
        : list && soft(count(list.total));
    return card(title, aside, table(columns, list?.[key], nothing), cursorPager(list, key));
  };
  const gossip = await loader.get("gossip", { node: name });
  if (!gossip) return [heading(`Node ${name}`, badge("no response", "bad"))];
  return [
    heading(`Node ${name}`, badge(readiness(gossip))),
    await Promise.all(Object.entries(NODE_LISTS).map(section)),
  ];
}

/** Returns a view of one of this node's documents. A plain link could not send the token. */
export const documentView = (title, target) => async () => [
  heading(title),
  h("pre", {}, new Text(await fetchText(target))),
];
