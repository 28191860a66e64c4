// The list of tenants, and the page of one tenant.

import { identity, ifUnchanged, objectPath, Refusal, remove, save, send } from "./api.js";
import { badge, card, cursorPager, facts, relativeTime, table } from "./components.js";
import { credentialsCard } from "./credentials.js";
import {
  button,
  confirmAction,
  createButton,
  inputField,
  keyField,
  openForm,
  textField,
} from "./dialogs.js";
import { empty, h } from "./dom.js";
import { bytes, count } from "./format.js";
import { manageHeading, objectFilters, objectParameters, tenantLink } from "./manage.js";
import { href, navigate } from "./router.js";

const MIB = 1024 * 1024;

const TENANT_LIMITS = [
  { name: "endpoints", label: "Endpoints", format: count },
  { name: "tunnels", label: "Tunnels", format: count },
  { name: "requests", label: "Requests per second", format: count },
  { name: "bandwidth", label: "Bandwidth", unit: MIB, format: (value) => `${bytes(value)}/s` },
];

const limitText = ({ name, format }, { limits }) =>
  limits[name] ? format(limits[name]) : "Unlimited";

const tenantState = (tenant) =>
  badge(
    tenant.suspended
      ? "suspended"
      : tenant.warning_codes?.includes("revoked")
        ? "revoked"
        : "active",
  );

const metadataText = (tenant, indent) =>
  Object.keys(tenant?.metadata ?? {}).length > 0
    ? JSON.stringify(tenant.metadata, null, indent)
    : "";

const TENANT_COLUMNS = [
  { label: "Tenant", cell: (tenant) => tenantLink(tenant.name) },
  { label: "State", cell: tenantState },
  ...TENANT_LIMITS.map((limit) => ({
    label: limit.label,
    kind: "number",
    cell: (tenant) => limitText(limit, tenant),
  })),
  { label: "Created", kind: "number", cell: (tenant) => relativeTime(tenant.created * 1000) },
];

export async function tenantsView(loader, { query }) {
  if (identity.tenant) return tenantView(loader, { name: identity.tenant, query });
  const list = await loader.get("/tenants", objectParameters(query));
  return [
    manageHeading("Tenants"),
    card(
      "Tenants and their limits",
      objectFilters(
        ["active", "suspended"],
        createButton("Create tenant", () => editTenant(null)),
      ),
      table(
        TENANT_COLUMNS,
        list?.tenants,
        query.tenant ? "No tenant has this name." : "No tenants.",
      ),
      cursorPager(list),
    ),
  ];
}

export async function tenantView(loader, { name, query: { after, state } }) {
  const [tenant, credentials] = await Promise.all([
    loader.get(objectPath("tenants", name), {}, { expected: "not_found" }),
    loader.get(objectPath("tenants", name, "credentials"), objectParameters({ after, state }), {
      expected: "not_found",
    }),
  ]);
  if (!tenant)
    return [manageHeading(name), loader.errors.size === 0 && empty("This tenant does not exist.")];
  const actions =
    identity.scope === "full" &&
    h(
      "div",
      { class: "buttons" },
      button("Edit", () => editTenant(tenant)),
      button(tenant.suspended ? "Resume" : "Suspend", () => toggleSuspension(tenant)),
      button("Delete", () => deleteTenant(tenant), { class: "bad" }),
    );
  const metadata = metadataText(tenant);
  return [
    manageHeading(name, tenantState(tenant), actions),
    card(
      "Limits",
      null,
      facts({
        ...Object.fromEntries(
          TENANT_LIMITS.map((limit) => [limit.label, limitText(limit, tenant)]),
        ),
        "Public ports": tenant.port_ranges ?? "None",
      }),
    ),
    credentialsCard(name, credentials),
    metadata !== "" && card("Metadata", null, h("pre", { class: "metadata" }, metadata)),
  ];
}

function editTenant(tenant) {
  const limitField = ({ name, label, unit }) =>
    inputField(unit ? `${label} in MiB/s` : label, {
      name,
      "data-field": `limits.${name}`,
      type: "number",
      min: unit ? 0 : 1,
      step: unit && "any",
      placeholder: "Unlimited",
      value: tenant?.limits[name] && tenant.limits[name] / (unit ?? 1),
    });
  openForm({
    title: tenant ? `Edit tenant ${tenant.name}` : "Create tenant",
    fields: [
      !tenant &&
        keyField(
          "Name",
          { name: "name" },
          "Lowercase letters and digits. The tenant owns the endpoints NAME and NAME-*.",
        ),
      h("div", { class: "pairs" }, TENANT_LIMITS.map(limitField)),
      inputField(
        "Public ports",
        { name: "ports", type: "number", min: 0, placeholder: "None", value: tenant?.ports },
        "The number of ports to reserve.",
      ),
      textField(
        "Metadata",
        { name: "metadata", value: metadataText(tenant, 2), rows: 4 },
        "A JSON object, which the tenant cannot read.",
      ),
    ],
    async submit(values) {
      const limits = Object.fromEntries(
        TENANT_LIMITS.map(({ name, unit = 1 }) => [
          name,
          values[name] ? Math.round(values[name] * unit) : null,
        ]),
      );
      const ports = Number(values.ports);
      const path = objectPath("tenants", tenant?.name ?? values.name.trim());
      // JavaScript rounds large numbers, so unchanged metadata is not sent back.
      if (tenant && values.metadata === metadataText(tenant, 2))
        return send("PATCH", path, { limits, ports }, ifUnchanged(tenant));
      return save(path, tenant, { limits, ports, metadata: parseMetadata(values.metadata) });
    },
    result: (saved) => navigate(href("tenants", saved.name)),
  });
}

function parseMetadata(text) {
  try {
    return JSON.parse(text.trim() || "{}");
  } catch {
    throw new Refusal({ field: "metadata", error: 'expected JSON, such as {"plan": "gold"}' });
  }
}

const toggleSuspension = ({ name, suspended, etag }) =>
  confirmAction(
    suspended ? "Resume" : "Suspend",
    `tenant ${name}`,
    suspended
      ? "Its agents and clients can connect again."
      : "Its tunnels close, and its agents and clients are refused until you resume it.",
    () =>
      send("PATCH", objectPath("tenants", name), { suspended: !suspended }, ifUnchanged({ etag })),
  );

const deleteTenant = ({ name, etag }) =>
  confirmAction(
    "Delete",
    `tenant ${name}`,
    "This closes its tunnels, revokes its tokens, and deletes its rules, domains, ports, history and usage. " +
      "To undo the deletion, you need a backup.",
    () => remove(objectPath("tenants", name), { etag }),
    () => navigate(href("tenants")),
  );
