// What the views of the managed objects share, and the audit log.

import { identity } from "./api.js";
import {
  card,
  cursorPager,
  detail,
  filters,
  heading,
  searchField,
  selectField,
  table,
} from "./components.js";
import { h } from "./dom.js";
import { dateAndTime } from "./format.js";
import { currentRoute, href, hrefWith } from "./router.js";

export function manageHeading(title, ...rest) {
  const { section: active, name, query } = currentRoute();
  const tabs = {
    tenants: identity.tenant ? "Tenant" : "Tenants",
    rules: "Rules",
    domains: "Domains",
    ports: "Ports",
    usage: "Usage",
    audit: "Audit log",
  };
  const tab = ([section, label]) =>
    h(
      "a",
      {
        href: href(section, "", { tenant: section !== "tenants" && (name || query.tenant) }),
        "aria-current": section === active && "page",
      },
      label,
    );
  return [
    heading(title, ...rest),
    h("nav", { class: "tabs", "aria-label": "Management" }, Object.entries(tabs).map(tab)),
  ];
}

export const tenantFilters = (...more) =>
  filters(!identity.tenant && searchField("tenant", "Exact name of a tenant"), more);

/** The parameters for one page of a list. */
export const listParameters = ({ tenant, after }) => ({
  tenant: tenant?.trim().toLowerCase(),
  after,
  limit: 50,
});

export const stateFilter = (...states) =>
  selectField("state", "State", [
    ["", "All states"],
    ...states.map((state) => [state, `Only ${state}`]),
  ]);

/** The filters of a list of objects, each of which has one of `states`. */
export const objectFilters = (states, button) =>
  tenantFilters(searchField("prefix", "Name starts with"), stateFilter(...states), button);

export const objectParameters = (query) => ({
  ...listParameters(query),
  prefix: query.prefix?.trim(),
  state: query.state,
});

/** Shows the endpoint to which a link has limited a list. */
export const endpointFilter = ({ endpoint }) =>
  endpoint &&
  h(
    "a",
    { href: hrefWith({ endpoint: null, after: null }), title: "Remove this filter" },
    `${endpoint} ×`,
  );

export const tenantLink = (name) => h("a", { class: "name", href: href("tenants", name) }, name);

const AUDIT_COLUMNS = [
  { label: "Time", cell: (change) => h("time", {}, dateAndTime(change.time * 1000)) },
  { label: "Action", cell: (change) => change.action },
  {
    label: "Object",
    kind: "wide",
    cell: (change) => [change.object, detail(change.fields.join(", "))],
  },
  {
    label: "By",
    kind: "wide",
    cell: (change) => [`${change.role} ${change.actor}`, detail(change.token_id)],
  },
  { label: "Node", cell: (change) => change.node },
];

export async function auditView(loader, { query }) {
  const list = await loader.get("audit", listParameters(query));
  return [
    manageHeading("Audit log"),
    card(
      "Recent changes",
      tenantFilters(),
      table(AUDIT_COLUMNS, list?.changes, "No changes."),
      cursorPager(list),
    ),
  ];
}
