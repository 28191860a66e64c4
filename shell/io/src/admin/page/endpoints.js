// The lists of online and offline endpoints. The node searches, sorts and pages them.

import { SLOW } from "./api.js";
import { problemList } from "./attention.js";
import {
  badge,
  card,
  commaList,
  cursorPager,
  detail,
  endpointLink,
  filters,
  heading,
  pager,
  relativeTime,
  searchField,
  selectField,
  table,
} from "./components.js";
import { empty, h, soft } from "./dom.js";
import {
  bytes,
  capitalized,
  count,
  millis,
  NONE,
  percent,
  perSecond,
  plural,
  sentence,
  words,
} from "./format.js";
import { href, hrefWith } from "./router.js";

const PAGE_ROWS = 50;

const ifActive =
  (cell) =>
  ({ traffic }) =>
    traffic.requests > 0 ? cell(traffic) : soft(NONE);

export const publicLink = (url) =>
  /^https?:\/\//.test(url ?? "") && h("a", { href: url, target: "_blank", rel: "noreferrer" }, url);

/** Explains a state, or points out that a working service rejects everything, as one does that distrusts the proxy. */
export const finding = ({ diagnosis, traffic }) =>
  diagnosis ??
  (traffic.service_4xx > 0 && traffic.service_4xx >= traffic.requests
    ? "the service answered every request with a 4xx status"
    : null);

/** Copies a text. Unlike the Clipboard API, this also works without HTTPS. */
function copyText(text) {
  const field = h("textarea", { readonly: true }, text);
  const focused = document.activeElement;
  document.body.append(field);
  field.select();
  const isCopied = document.execCommand("copy");
  field.remove();
  focused?.focus();
  return isCopied;
}

const copyUrlButton = (url, endpoint) =>
  url &&
  Object.assign(
    h("button", { type: "button", "aria-label": `Copy the URL of ${endpoint}` }, "Copy URL"),
    {
      onclick: ({ target }) => {
        if (copyText(url)) target.textContent = "Copied";
      },
    },
  );

/** Offers to copy an endpoint's URL, and leads to the objects that concern the endpoint. */
const endpointActions = ({ endpoint, protocol, urls }) => [
  copyUrlButton(urls?.[0], endpoint),
  h("a", { href: href("rules", "", { endpoint }) }, "Rules"),
  protocol === "http"
    ? h("a", { href: href("domains", "", { endpoint }) }, "Domains")
    : h("a", { href: href("ports", "", { endpoint }) }, "Ports"),
];

/** Describes the roles that an endpoint's agents have asked for. */
export const replicaRoles = ({ standby, sticky }) =>
  [standby > 0 && `${count(standby)} standby`, sticky && "sticky"].filter(Boolean);

const tunnelsCell = (row) => [
  count(row.upstreams),
  row.nodes.length > 0 && soft(" on ", commaList(row.nodes.slice(0, 3), row.nodes_total)),
  detail(row.unavailable > 0 && `${row.unavailable} unavailable`),
  replicaRoles(row).map(detail),
];

// These columns must fit a window of 1,024 px, also in a wide font such as DejaVu Sans.
const ENDPOINT_COLUMNS = [
  {
    label: "Endpoint",
    sort: "name",
    kind: "fluid wide",
    cell: (row) => [endpointLink(row.endpoint, row.protocol), detail(publicLink(row.urls?.[0]))],
  },
  {
    label: "State",
    sort: "state",
    kind: "prose",
    cell: (row) => [badge(row.stopped ? "stopped" : row.state), detail(sentence(finding(row)))],
  },
  { label: "Access", kind: "fluid", cell: (row) => row.audience ?? soft(NONE) },
  {
    label: "Requests",
    sort: "requests",
    kind: "number",
    cell: ifActive((one) => perSecond(one.rate)),
  },
  {
    label: "Errors",
    sort: "errors",
    kind: "number",
    cell: ifActive((one) =>
      one.errors > 0
        ? [h("span", { class: "bad" }, count(one.errors)), detail(percent(one.error_ratio))]
        : soft("0"),
    ),
  },
  { label: "p95", sort: "latency", kind: "number", cell: ifActive((one) => millis(one.p95_ms)) },
  {
    label: "Data",
    sort: "bytes",
    kind: "number",
    cell: ifActive((one) => bytes(one.bytes_in + one.bytes_out)),
  },
  { label: "Tunnels", kind: "fluid", cell: tunnelsCell },
  { label: "Actions", kind: "prose actions", cell: endpointActions },
];

const OFFLINE_COLUMNS = [
  {
    label: "Endpoint",
    cell: (row) => [endpointLink(row.endpoint), detail(!row.was_online && "never online")],
  },
  {
    label: "Why",
    kind: "prose",
    cell: (row) => [sentence(offlineCause(row).message), detail(sentence(offlineCause(row).hint))],
  },
  { label: "Offline since", cell: (row) => relativeTime(row.since_ms) },
  { label: "Last agent", cell: (row) => [row.agent ?? NONE, detail(row.address)] },
  { label: "Subject", cell: (row) => row.subject },
];

const endpointTabs = (active, search) =>
  h(
    "nav",
    { class: "tabs", "aria-label": "Endpoint lists" },
    [
      ["endpoints", "Current"],
      ["offline", "Offline"],
    ].map(([section, label]) =>
      h(
        "a",
        { href: href(section, "", { search }), "aria-current": section === active && "page" },
        label,
      ),
    ),
  );

export async function endpointsView(loader, { query }) {
  const { state, sort = "state" } = query;
  const search = query.search?.trim();
  const order = query.order ?? (sort === "name" ? "asc" : "desc");
  const offset = Number(query.offset) || 0;
  const [list, offline, found] = await Promise.all([
    loader.get("traffic/endpoints", { search, state, sort, order, offset, limit: PAGE_ROWS }),
    // A search must also find the customer whose agent is gone.
    search && loader.get("offline", { search, limit: 10 }, SLOW),
    // The overview's list also has endpoints that are gone, or whose traffic is fine.
    state === "attention" && !search && loader.get("problems", {}, SLOW),
  ]);
  const problems = found?.problems?.filter(({ affected }) =>
    affected.some(({ type }) => type === "endpoint"),
  );
  const states = ["offline", "failing", "unhealthy", "slow", "ok", "idle"].map((name) => [
    name,
    name === "ok" ? "OK" : capitalized(name),
  ]);
  const nothing =
    search || state || offset
      ? "No current endpoint matches."
      : [
          "No agent is connected yet. To expose a service on port 3000, run ",
          h("code", {}, "pico agent http my-endpoint 3000 --public"),
          ".",
        ];
  return [
    heading("Endpoints", soft("Online, or requested in the last 5 minutes")),
    endpointTabs("endpoints", search),
    card(
      list ? plural(list.total, "endpoint") : "Endpoints",
      filters(
        searchField("search", "Search by name or host"),
        selectField("state", "State", [
          ["", "All states"],
          ["attention", "Needs attention"],
          ...states,
        ]),
      ),
      table(ENDPOINT_COLUMNS, list?.endpoints, nothing, { sort, order }),
      list?.approximate &&
        empty("So many endpoints are active that only the highest are ranked exactly."),
      list &&
        pager(
          `${count(offset + 1)} to ${count(offset + list.endpoints.length)} of ${count(list.total)}`,
          {
            "Previous page": offset > 0 && { offset: Math.max(0, offset - PAGE_ROWS) },
            "Next page": list.next !== null && { offset: list.next },
          },
        ),
    ),
    problems?.length > 0 && card("Problems of endpoints", null, problemList(problems)),
    offline?.total > 0 &&
      card(
        plural(offline.total, "offline endpoint"),
        h("a", { href: href("offline", "", { search }) }, "All"),
        table(OFFLINE_COLUMNS, offline.items),
      ),
  ];
}

/**
 * Returns why an endpoint is offline, and why its agent cannot reconnect. Unverified refusals do not
 * count, because they may concern another agent at the same address.
 */
export function offlineCause({ message, hint, reason, last_refusal: refusal }) {
  if (refusal?.source !== "node" || refusal.reason === reason) return { message, hint };
  return {
    message: `${sentence(message)} Reconnecting failed: ${refusal.message}`,
    hint: refusal.hint ?? hint,
  };
}

export async function offlineView(loader, { query: { search, reason, after } }) {
  const list = await loader.get(
    "offline",
    { search: search?.trim(), reason, after, limit: PAGE_ROWS },
    SLOW,
  );
  const only =
    reason &&
    h(
      "a",
      { href: hrefWith({ reason: null, after: null }), title: "Remove this filter" },
      `${words(reason)} ×`,
    );
  return [
    heading("Endpoints", soft("Offline, most recent first")),
    endpointTabs("offline", search),
    card(
      list ? plural(list.total, "offline endpoint") : "Offline endpoints",
      filters(searchField("search", "Search by name or host"), only),
      table(
        OFFLINE_COLUMNS,
        list?.items,
        search || reason ? "No offline endpoint matches." : "No endpoint is offline.",
      ),
      cursorPager(list),
    ),
  ];
}
