// Finds the problems that need an operator's attention. Problems with the same cause share a row.

import { SLOW, now } from "./api.js";
import { badge, commaList, endpointLink, nodeLink, relativeTime } from "./components.js";
import { h } from "./dom.js";
import { plural, sentence } from "./format.js";
import { href } from "./router.js";

// The number of names in one row.
const NAMES_SHOWN = 5;
const DAY_SECONDS = 86_400;
// How long a refused connection stays in the list.
const REFUSAL_SECONDS = 900;

/**
 * Loads the remaining data, and returns the problems, worst first, with the figures of the fleet.
 * `cluster` and `traffic` are promises. Any response can be null.
 */
export async function findProblems(loader, cluster, traffic) {
  const [offline, refusals, fleet, ...certificates] = await Promise.all([
    loader.get("offline", { since: DAY_SECONDS, limit: 1000 }, SLOW),
    loader.get("history", { since: REFUSAL_SECONDS }, SLOW),
    loader.get("agents", { limit: 1 }, SLOW),
    ...["failing", "expired"].map((state) => loader.get("certificates", { state }, SLOW)),
  ]);
  const agents = (flag) => fleet?.[flag] > 0 && loader.get("agents", { [flag]: true, limit: NAMES_SHOWN }, SLOW);
  const [expiring, outdated] = await Promise.all([agents("expiring"), agents("outdated")]);
  // A clean shutdown is intended, unless the agent has since been refused.
  const lost = offline?.items.filter((item) => item.reason !== "shutdown" || item.last_refusal?.source === "node") ?? [];
  const problems = [
    ...nodeProblems((await cluster)?.nodes ?? []),
    ...certificateProblems(certificates.flatMap((list) => list?.certificates ?? []), (await cluster)?.nodes ?? []),
    ...trafficProblems(await traffic, lost),
    ...offlineProblems(lost, offline),
    ...refusalProblems(refusals?.items ?? []),
    ...agentProblems(expiring, outdated),
  ];
  return { problems: problems.toSorted((a, b) => (b.color === "bad") - (a.color === "bad")), fleet, offline };
}

export const problemList = (problems) => h("ul", { class: "problems" }, problems.map(problemRow));

const problemRow = ({ color, kind, names, total, more, text, remedy, time }) => h("li", {},
  h("div", {}, badge(kind, color)),
  h("div", {},
    h("div", { class: "subjects" }, commaList(names.slice(0, NAMES_SHOWN), total ?? names.length, more)),
    h("p", {}, sentence(text), " ", h("span", { class: "soft" }, sentence(remedy)))),
  h("div", { class: "soft" }, time && relativeTime(time)));

function groups(items, key) {
  const found = new Map();
  for (const item of items) found.set(key(item), [...(found.get(key(item)) ?? []), item]);
  return [...found.values()];
}

// Each entry has a test, a color, a label, a description and a remedy.
const NODE_CHECKS = [
  [(node) => node.state === "dead", "bad", "node dead",
    "The node stopped responding without leaving the cluster", "Restart the node, or check its network"],
  [(node) => node.state === "suspect", "warn", "node suspect",
    "The node does not respond to probes", "Check its load and its network"],
  [({ health }) => health && !health.ready && !health.draining, "warn", "node not ready",
    "The node has not finished joining the cluster", "Check that it can reach the gossip ports of the other nodes"],
  [({ health }) => health?.storage_failing, "bad", "storage",
    "The node cannot write to its state directory", "Check the free space and the permissions of state-dir"],
  [({ health }) => health?.unusable_files > 0, "warn", "reload failed",
    "A changed file is invalid, so the previous settings remain in effect", "The node's log names the file"],
];

const nodeProblems = (nodes) => NODE_CHECKS.flatMap(([test, color, kind, text, remedy]) => {
  const found = nodes.filter(test);
  if (found.length === 0) return [];
  const time = found[0].state !== "alive" && now() - found[0].age_seconds * 1000;
  return { color, kind, text, remedy, time, names: found.map((node) => nodeLink(node.id)), more: href("nodes") };
});

function certificateProblems(certificates, nodes) {
  const link = (name) => h("a", { class: "name", href: href("nodes") }, name);
  const failing = certificates.filter((one) => one.source === "acme" && one.last_error);
  const renewals = groups(failing, (one) => one.last_error).map((group) => ({
    color: group.some((one) => !(one.not_after * 1000 > now())) ? "bad" : "warn",
    kind: "renewal failing",
    names: [...new Set(group.map((one) => one.name))].map(link),
    more: href("nodes"),
    text: `The certificate cannot be ${group[0].not_after ? "renewed" : "issued"}: ${group[0].last_error}`,
    remedy: "Pico keeps retrying",
  }));
  const served = nodes.flatMap((node) => node.health?.certificates.map((one) => ({ ...one, node: node.id })) ?? []);
  const overdue = served.filter((one) => (one.renew_by ?? one.expires) * 1000 <= now());
  return renewals.concat(groups(overdue, (one) => `${one.port} ${one.expires}`).map((group) => {
    const { port, expires } = group[0];
    const isExpired = expires * 1000 <= now();
    return {
      color: isExpired ? "bad" : "warn",
      kind: "certificate",
      names: group.map((one) => nodeLink(one.node)),
      text: `A certificate of the ${port} port ${isExpired ? "has expired" : "expires soon"}`,
      remedy: "Renew the certificate",
      time: expires * 1000,
    };
  }));
}

function trafficProblems(traffic, lost) {
  if (!traffic) return [];
  // The history has the more specific reason for an endpoint that is offline.
  const explained = new Set(lost.map((item) => item.endpoint));
  const rows = traffic.attention.filter((row) => row.state !== "offline" || !explained.has(row.endpoint));
  const problems = groups(rows, (row) => `${row.state} ${row.cause}`).map((group) => {
    const { state, diagnosis, remedy } = group[0];
    return {
      color: state === "slow" ? "warn" : "bad",
      kind: state,
      names: group.map((row) => endpointLink(row.endpoint, row.protocol)),
      more: href("endpoints", "", { state }),
      // The figures in parentheses apply to only one endpoint.
      text: group.length > 1 ? diagnosis?.replace(/ \([^(]*\)$/, "") : diagnosis,
      remedy,
    };
  });
  // The list is cut off after the worst endpoints, which must not hide the other states.
  for (const state of ["failing", "unhealthy", "slow"]) {
    const rest = traffic.states[state] - traffic.attention.filter((row) => row.state === state).length;
    const names = [h("a", { href: href("endpoints", "", { state }) }, plural(rest, "more endpoint"))];
    if (rest > 0) problems.push({ color: state === "slow" ? "warn" : "bad", kind: state, names });
  }
  return problems;
}

/**
 * Returns why an endpoint is offline, and why its agent cannot reconnect. Unverified refusals do not
 * count, because they may concern another agent at the same address.
 */
export function offlineCause({ message, hint, reason, last_refusal: refusal }) {
  if (refusal?.source !== "node" || refusal.reason === reason) return { message, hint };
  return { message: `${sentence(message)} Reconnecting failed: ${refusal.message}`, hint: refusal.hint ?? hint };
}

function offlineProblems(lost, offline) {
  const problems = groups(lost, (item) => offlineCause(item).message).map((group) => ({
    color: "bad",
    kind: "offline",
    names: group.map((item) => endpointLink(item.endpoint)),
    more: href("offline", "", { reason: group[0].reason }),
    text: offlineCause(group[0]).message,
    remedy: offlineCause(group[0]).hint,
    time: group[0].since_ms,
  }));
  if (!offline?.next) return problems;
  const rest = plural(offline.total - offline.items.length, "more endpoint");
  return [...problems, { color: "warn", kind: "offline", names: [h("a", { href: href("offline") }, rest)] }];
}

function refusalProblems(entries) {
  const isRecent = (entry) => entry.event === "refused" && entry.last_ms > now() - REFUSAL_SECONDS * 1000;
  return groups(entries.filter(isRecent), (entry) => entry.reason).map((group) => ({
    color: "warn",
    kind: group[0].reason?.includes("certificate") ? "TLS rejected" : "refused",
    names: groups(group, (entry) => entry.address).map(([{ address, endpoints, endpoints_total }]) => [
      h("a", { class: "name", href: href("refusals") }, address ?? "unknown address"),
      endpoints_total === 1 && [" (possibly ", endpointLink(endpoints[0]), ")"],
    ]),
    more: href("refusals"),
    text: group[0].message,
    remedy: group[0].hint,
    time: Math.max(...group.map((entry) => entry.last_ms)),
  }));
}

function agentProblems(expiring, outdated) {
  const problem = (list, show, kind, text, remedy) => list?.total > 0 && {
    color: "warn", kind, text, remedy,
    names: list.items.map((agent) => agent.endpoints.length > 0 ? endpointLink(agent.endpoints[0]) : agent.name),
    total: list.total,
    more: href("agents", "", { show }),
    time: show === "expiring" && Math.min(...list.items.map((agent) => agent.token_expires_ms)),
  };
  const versions = outdated ? [...new Set(outdated.items.map((agent) => agent.version))].join(", ") : "";
  return [
    problem(expiring, "expiring", "token expiring", "The agent is about to lose access, because its token expires", "Give the agent a new token"),
    problem(outdated, "outdated", "outdated", `The agent is older than this node (${versions})`, "Upgrade the agent"),
  ].filter(Boolean);
}
