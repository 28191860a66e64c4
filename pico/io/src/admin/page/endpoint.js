// The page of one endpoint: its state, traffic, availability, agents, failures and history.

import { AGENT_COLUMNS, ENTRY_COLUMNS } from "./agents.js";
import { SLOW } from "./api.js";
import { timeline, trafficCharts } from "./charts.js";
import {
  badge, card, cursorPager, empty, filters, heading, relativeTime, selectField, soft, table, tone,
} from "./components.js";
import { h } from "./dom.js";
import { accessText, finding, offlineCause, publicLink } from "./endpoints.js";
import { bytes, count, percent, plural, words } from "./format.js";
import { FAILURE_COLUMNS, diagnosis } from "./requests.js";

const PERIODS = [["", "Last 24 hours"], ["3600", "Last hour"], ["604800", "Last 7 days"]];

const without = (columns, label) => columns.filter((column) => column.label !== label);

export async function endpointView(loader, { name, query: { protocol, since = 86_400, after } }) {
  const id = encodeURIComponent(name);
  const [row, history, agents, failures] = await Promise.all([
    loader.get(`traffic/endpoints/${id}`, { protocol }, { expected: "not_found" }),
    loader.get(`history/${id}`, { since, after, limit: 25 }),
    loader.get("agents", { endpoint: name, limit: 100 }, SLOW),
    loader.get("failures", { endpoint: name, limit: 10 }),
  ]);
  const state = row?.state ?? history?.state ?? "unknown";
  const offline = state === "offline" ? await loader.get("offline", { search: name, limit: 1000 }, SLOW) : null;
  const outage = offline?.items.find((item) => item.endpoint === history?.endpoint);
  if (state === "unknown" && !history?.total) {
    return [heading(name, badge(state)), h("div", { class: "card" }, empty("This endpoint has no agent, no recent traffic and no history."))];
  }
  const isStopped = outage ? outage.reason === "shutdown" && outage.last_refusal?.source !== "node" : row?.stopped;
  const shownState = isStopped ? "stopped" : state;
  const subject = { label: "Subject", cell: (entry) => entry.subject };
  return [
    heading(name, badge(shownState), row && row.protocol !== "http" && badge(row.protocol), outage ? soft("Went offline ", relativeTime(outage.since_ms)) : summary(row)),
    h("div", { class: "stack" },
      row?.access && h("p", { class: "reach" }, row.urls.map(publicLink), soft(`Access: ${accessText(row)}`)),
      outage
        ? diagnosis(tone(shownState), offlineCause(outage).message, offlineCause(outage).hint)
        : row && finding(row) && diagnosis(state === "ok" ? "warn" : tone(shownState), finding(row), row.remedy),
      row && trafficCharts(row.series, row.traffic)),
    card(typeof history?.availability === "number" ? `Availability ${percent(history.availability)}` : "Availability",
      filters(selectField("since", "Period", PERIODS)),
      history?.timeline.length > 0 ? timeline(history.timeline) : empty("No history for this period.")),
    card("Agents", agents?.next && soft(`The first 100 of ${count(agents.total)}`),
      table(without(AGENT_COLUMNS, "Endpoints"), agents?.items, "No agent is connected.")),
    card("Recent failures", row && causes(row.traffic.causes),
      table(without(FAILURE_COLUMNS, "Endpoint"), failures?.requests, "No request has failed recently.")),
    card("History", null, table([...ENTRY_COLUMNS, subject], history?.items, "Nothing happened in this period."), cursorPager(history)),
  ];
}

const summary = (row) => row && soft([
  plural(row.upstreams, "tunnel") + (row.nodes.length > 0 ? ` on ${row.nodes.join(", ")}` : ""),
  `${count(row.traffic.open)} in progress`,
  `${bytes(row.traffic.bytes_in)} in and ${bytes(row.traffic.bytes_out)} out in 5 min`,
].join(" · "));

function causes(counts) {
  const sorted = Object.entries(counts).sort((a, b) => b[1] - a[1]);
  return sorted.length > 0 && soft(`In 5 min: ${sorted.map(([cause, number]) => `${count(number)} ${words(cause)}`).join(", ")}`);
}
