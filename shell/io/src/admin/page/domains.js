// The custom domains, with the DNS records that they still need.

import { fullName, identity, objectPath, remove, save } from "./api.js";
import { badge, card, cursorPager, endpointLink, table } from "./components.js";
import {
  confirmAction,
  createButton,
  inputField,
  keyField,
  openForm,
  withActions,
} from "./dialogs.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";
import { endpointFilter, manageHeading, objectFilters, objectParameters } from "./manage.js";
import { queryString } from "./router.js";

const domainDetails = (domain) => [
  h("p", {}, sentence(domain.message)),
  domain.missing_records.map(({ name, type, value }, at) => [
    at > 0 && h("p", {}, domain.name.startsWith("*") ? "and" : "or"),
    h("pre", { class: "record" }, `${name} ${type} ${value}`),
  ]),
];

const DOMAIN_COLUMNS = [
  { label: "Domain", cell: (domain) => h("span", { class: "name" }, domain.name) },
  { label: "Endpoint", cell: (domain) => endpointLink(domain.endpoint) },
  {
    label: "Status",
    cell: (domain) => [badge(domain.status), " ", !domain.verified && badge("unverified")],
  },
  { label: "Details", kind: "prose", cell: domainDetails },
];

export async function domainsView(loader, { query }) {
  const list = await loader.get("/domains", {
    ...objectParameters(query),
    endpoint: query.endpoint,
  });
  const columns = withActions(DOMAIN_COLUMNS, ({ name, endpoint }) => `${name} of ${endpoint}`, {
    Edit: editDomain,
    Remove: removeDomain,
  });
  return [
    manageHeading("Domains"),
    card(
      "Custom domains",
      objectFilters(
        ["active", "pending", "failed"],
        [endpointFilter(query), createButton("Add domain", () => editDomain(null, query.endpoint))],
      ),
      table(columns, list?.domains, "No domains."),
      cursorPager(list),
    ),
  ];
}

const editDomain = (domain, suggestedEndpoint) =>
  openForm({
    title: domain ? `Edit domain ${domain.name}` : "Add domain",
    fields: [
      !domain && keyField("Domain", { name: "name", placeholder: "api.example.org" }),
      inputField(
        "Endpoint",
        { name: "endpoint", required: true, value: domain?.endpoint ?? suggestedEndpoint },
        identity.tenant
          ? "Saving checks the DNS records immediately."
          : "Saving assigns the domain without proof of ownership.",
      ),
    ],
    // The operator's approval of a claim creates the domain, and fails if another tenant has it.
    submit: ({ name = domain.name, endpoint }) =>
      save(
        objectPath("domains", name.trim()),
        identity.tenant || domain?.verified ? domain : null,
        { endpoint: fullName(endpoint) },
      ),
    result: (saved) => saved.missing_records.length > 0 && domainDetails(saved),
  });

// Several endpoints can have a row for one name, so the request names the row's endpoint.
function removeDomain(domain) {
  const { name, endpoint, verified } = domain;
  const consequence = verified
    ? `${name} no longer leads to ${endpoint}.`
    : "This removes only the claim, and does not change where the name leads.";
  confirmAction(
    "Remove",
    verified ? `domain ${name} of ${endpoint}` : `claim of ${endpoint} to ${name}`,
    consequence,
    () => remove(objectPath("domains", name) + queryString({ endpoint }), domain),
  );
}
