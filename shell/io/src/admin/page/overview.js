// The start page: the cluster's health, its traffic, and what needs attention.

import { identity, SLOW } from "./api.js";
import { problemColor, problemList } from "./attention.js";
import { trafficCharts } from "./charts.js";
import { badge, card, endpointLink, heading, tile } from "./components.js";
import { empty, h, soft } from "./dom.js";
import { bytes, count, millis, NONE, perSecond, plural } from "./format.js";
import { href } from "./router.js";

const RANKED = 5;

export async function overviewView(loader) {
  const [cluster, traffic, found, fleet, own] = await Promise.all([
    identity.tenant ? null : loader.get("cluster", { limit: 1000 }),
    loader.get("traffic", { limit: RANKED }),
    loader.get("problems", {}, { maxAge: 5000 }),
    loader.get("agents", { limit: 1 }, SLOW),
    identity.tenant ? loader.get("endpoints", { limit: 1 }, SLOW) : null,
  ]);
  const problems = found?.problems ?? [];
  // Without complete data, the absence of problems proves nothing.
  const isComplete = loader.errors.size === 0 && loader.missing.size === 0;
  const verdict =
    problems.length > 0
      ? badge(plural(problems.length, "problem"), problemColor(problems[0]))
      : badge(isComplete ? "healthy" : "incomplete data", isComplete ? "good" : "warn");
  const starts = cluster?.nodes.flatMap((node) => node.health?.started ?? []);
  return [
    heading("Overview", verdict, cluster?.cluster && soft(`Cluster ${cluster.cluster}`)),
    h("div", { class: "tiles" }, clusterTiles(cluster, traffic, fleet, found, own).map(tile)),
    traffic && trafficCharts(traffic.series, traffic.traffic, cluster ? Math.min(...starts) : 0),
    h(
      "div",
      { class: "columns" },
      card(
        "Needs attention",
        null,
        problems.length > 0
          ? problemList(problems)
          : empty(
              isComplete
                ? "Nothing needs attention."
                : "No problems were found in the available data.",
            ),
      ),
      h(
        "div",
        { class: "stack" },
        ranking("Busiest", "requests", traffic?.busiest, (one) => one.rate, perSecond),
        ranking("Slowest (p95)", "latency", traffic?.slowest, (one) => one.p95_ms, millis),
        ranking("Most errors", "errors", traffic?.failing, (one) => one.errors, count),
      ),
    ),
  ];
}

function clusterTiles(cluster, traffic, fleet, found, own) {
  const members = cluster?.nodes.filter((node) => node.state !== "left") ?? [];
  const down = members.filter((node) => node.state !== "alive");
  const states = [...new Set(down.map((node) => node.state))];
  const tunnels = members.reduce((sum, node) => sum + (node.health?.tunnels ?? 0), 0);
  const totals = traffic?.traffic;
  return [
    identity.tenant
      ? {
          label: "Tenant",
          link: href("tenants"),
          value: identity.tenant,
          note: "Credentials and limits",
        }
      : {
          label: "Nodes alive",
          link: href("nodes"),
          value: cluster ? `${members.length - down.length} of ${members.length}` : NONE,
          note:
            states
              .map((state) => `${down.filter((node) => node.state === state).length} ${state}`)
              .join(", ") ||
            (cluster &&
              `Version ${[...new Set(members.map((node) => node.version ?? "unknown"))].join(", ")}`),
        },
    {
      label: "Endpoints online",
      link: href("endpoints"),
      value: count(cluster?.endpoints ?? own?.total),
      note: found && `${count(found.lost_endpoints)} lost in the last day`,
    },
    {
      label: "Agents",
      link: href("agents"),
      value: count(fleet?.total),
      note: cluster && plural(tunnels, "tunnel"),
    },
    {
      label: "Data in 5 min",
      link: href("endpoints", "", { sort: "bytes" }),
      value: bytes(totals && totals.bytes_in + totals.bytes_out),
      note: totals && plural(totals.requests, "request"),
    },
  ];
}

function ranking(title, sort, rows, value, format) {
  const shown = rows?.slice(0, RANKED) ?? [];
  const max = Math.max(...shown.map((row) => value(row.traffic)));
  const item = (row) =>
    h(
      "li",
      {},
      endpointLink(row.endpoint, row.protocol),
      h("progress", { class: sort, max, value: value(row.traffic), "aria-hidden": "true" }),
      h("span", {}, format(value(row.traffic))),
    );
  return card(
    title,
    h(
      "a",
      { href: href("endpoints", "", { sort }), "aria-label": `All endpoints by ${sort}` },
      "All",
    ),
    shown.length > 0
      ? h("ol", { class: "ranking" }, shown.map(item))
      : empty(rows ? "None in the last 5 minutes." : "Not available."),
  );
}
