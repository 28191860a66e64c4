// The access rules that are managed at run time.

import { objectPath, save, send } from "./api.js";
import { card, commaList, cursorPager, detail, table } from "./components.js";
import {
  choiceField, confirmAction, createButton, inputField, openForm, splitItems, textField, withActions,
} from "./dialogs.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";
import { manageHeading, objectFilters, objectParameters } from "./manage.js";

const ACCESS_MODES = { "": "Server default", public: "Public", basic: "Password", login: "Login", token: "Token" };

const KEYS_BESIDE_DENYLIST = ["access", "networks", "methods", "paths", "public-paths", "cors-preflight", "passthrough", "shared-cache"];

/** A rule with only a denylist inherits without the key. */
const inherits = (rule) => rule.inherit || (rule["deny-networks"] && !KEYS_BESIDE_DENYLIST.some((key) => rule[key]));

function allowlist(rule, key) {
  if (rule[key]) return commaList(rule[key]);
  return inherits(rule) ? "Inherited" : "All";
}

const RULE_COLUMNS = [
  { label: "Endpoint", cell: (rule) =>
    [h("span", { class: "name" }, rule.endpoint), rule.warnings?.map((text) => h("p", { class: "warn" }, sentence(text)))] },
  { label: "Access", cell: (rule) =>
    [!rule.access && inherits(rule) ? "Inherited" : ACCESS_MODES[rule.access ?? ""], detail((rule.users ?? rule.allow)?.join(", ")),
      detail(rule["public-paths"] && `Public: ${rule["public-paths"].join(", ")}`),
      detail(rule["cors-preflight"] && "CORS preflights are public"), detail(rule.passthrough && "TLS passthrough")] },
  { label: "Networks", cell: (rule) =>
    [allowlist(rule, "networks"), detail(rule["deny-networks"] && `Except ${rule["deny-networks"].join(", ")}`)] },
  { label: "Methods", cell: (rule) => allowlist(rule, "methods") },
  { label: "Paths", cell: (rule) => allowlist(rule, "paths") },
];

export async function rulesView(loader, { query }) {
  const list = await loader.get("/rules", objectParameters(query));
  const columns = withActions(RULE_COLUMNS, (rule) => rule.endpoint, { Edit: editRule, Delete: deleteRule });
  return [
    manageHeading("Rules"),
    card("Access rules", objectFilters(["active", "overridden", "conflict"], createButton("Create rule", () => editRule(null))),
      table(columns, list?.rules, "No rules. Rules in the server's endpoints file are not listed here."), cursorPager(list)),
  ];
}

function editRule(rule) {
  const listField = (label, name, hint, placeholder = "All") => textField(label, { name, value: rule?.[name]?.join("\n"), placeholder }, hint);
  openForm({
    title: rule ? `Edit rule for ${rule.endpoint}` : "Create rule",
    fields: [
      !rule && inputField("Endpoint", { name: "endpoint", required: true }, "An endpoint or NAME-*"),
      choiceField("Wider rules", "inherit", { on: "Also apply (inherit)", "": "Are replaced by this rule" }, !rule || inherits(rule) ? "on" : ""),
      h("div", { class: "pairs" },
        choiceField("Access", "access", ACCESS_MODES, rule?.access),
        choiceField("TLS passthrough", "passthrough", { "": "Off", on: "On" }, rule?.passthrough && "on")),
      h("div", { class: "pairs" },
        listField("Users", "users", "One NAME:PASSWORD per line. A name alone keeps its password.", "None"),
        listField("Allowed logins", "allow", "One per line, such as *@example.com or group:support", "None")),
      h("div", { class: "pairs" },
        listField("Public paths", "public-paths", "These need no credentials", "None"),
        choiceField("CORS preflights", "preflight", { "": "Need credentials", on: "Public" }, rule?.["cors-preflight"] && "on")),
      h("div", { class: "pairs" },
        listField("Networks", "networks", "One per line, such as 192.0.2.0/24"),
        listField("Denied networks", "deny-networks", "Refused even if they are allowed", "None")),
      choiceField("Caching by a CDN", "cache", { "": "Off if networks are restricted", on: "Allowed for these networks" }, rule?.["shared-cache"] && "on"),
      h("div", { class: "pairs" }, listField("Methods", "methods", "Such as POST"), listField("Paths", "paths", "Such as /hooks/*")),
    ],
    submit: (values) => save(objectPath("rules", rule?.endpoint ?? values.endpoint.trim()), rule, {
      access: values.access || undefined,
      inherit: values.inherit === "on",
      passthrough: values.passthrough === "on",
      users: splitItems(values.users, /\r?\n/),
      allow: splitItems(values.allow, /\r?\n/),
      "public-paths": splitItems(values["public-paths"], /,?\s+/),
      "cors-preflight": values.preflight === "on",
      networks: splitItems(values.networks),
      "shared-cache": values.cache === "on",
      "deny-networks": splitItems(values["deny-networks"]),
      methods: splitItems(values.methods),
      paths: splitItems(values.paths, /,?\s+/),
    }),
  });
}

const deleteRule = ({ endpoint }) => confirmAction("Delete", `rule for ${endpoint}`,
  "Its restrictions no longer apply, which can make the endpoint public.", () => send("DELETE", objectPath("rules", endpoint)));
