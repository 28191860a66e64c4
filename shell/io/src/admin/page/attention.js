// Shows the list of problems that the node has computed.

import { badge, commaList, endpointLink, nodeLink, relativeTime } from "./components.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";
import { href } from "./router.js";

export const problemColor = ({ severity }) => (severity === "error" ? "bad" : "warn");

export const problemList = (problems) => h("ul", { class: "problems" }, problems.map(problemRow));

function problemRow(problem) {
  const more = fullListLink(problem);
  const names = problem.affected.map((one) => affectedLink(one, more));
  return h(
    "li",
    {},
    h("div", {}, badge(problem.kind, problemColor(problem))),
    h(
      "div",
      {},
      h("div", { class: "subjects" }, commaList(names, problem.total, more)),
      h(
        "p",
        {},
        sentence(problem.message),
        " ",
        h("span", { class: "soft" }, sentence(problem.hint)),
      ),
    ),
    h("div", { class: "soft" }, problem.time_ms && relativeTime(problem.time_ms)),
  );
}

function affectedLink({ type, name, protocol, possible_endpoint: endpoint, agents }, more) {
  if (type === "node") return nodeLink(name);
  if (agents)
    return [
      endpointLink(name, protocol),
      ` (${agents.length > 1 ? "agents" : "agent"} ${agents.join(", ")})`,
    ];
  if (type === "endpoint") return endpointLink(name, protocol);
  return [
    h("a", { class: "name", href: more }, name),
    endpoint && [" (possibly ", endpointLink(endpoint), ")"],
  ];
}

/** Returns the URL of the view that lists everything that a problem affects. */
function fullListLink({ kind, reason }) {
  if (["failing", "unhealthy", "slow"].includes(kind))
    return href("endpoints", "", { state: kind });
  if (reason === "no_upstream") return href("endpoints", "", { state: "offline" });
  return (
    {
      offline: href("offline", "", { reason }),
      refused: href("refusals"),
      port_contested: href("ports", "", { state: "failed" }),
      plain_names_shared: href("tenants"),
      rule_overridden: href("rules", "", { state: "overridden" }),
      rule_gap: href("rules"),
      access_differs: href("endpoints"),
      open_standby: href("endpoints"),
      blocked: href("endpoints"),
      degraded: href("endpoints"),
      old_key: href("endpoints"),
      token_expiring: href("agents", "", { show: "expiring" }),
      outdated: href("agents", "", { show: "outdated" }),
    }[kind] ?? href("nodes")
  );
}
