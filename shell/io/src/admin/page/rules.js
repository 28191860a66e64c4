// The access rules that are managed at run time.
//
// page.rs defines RULE_KEYS from the server's table. Each key has a `name`, a `help` text and,
// unless it is a switch, the kind of each `item` of its list.

import { objectPath, remove, save } from "./api.js";
import { card, commaList, cursorPager, detail, table } from "./components.js";
import {
  choiceField,
  confirmAction,
  createButton,
  inputField,
  openForm,
  splitItems,
  textField,
  withActions,
} from "./dialogs.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";
import { manageHeading, objectFilters, objectParameters } from "./manage.js";

const ACCESS_MODES = {
  "": "Server default",
  public: "Public",
  basic: "Password",
  login: "Login",
  token: "Token",
};

const KEYS_BESIDE_DENYLIST = [
  "access",
  ...RULE_KEYS.map(({ name }) => name).filter((name) => name !== "deny-networks"),
];

/** Paths can contain commas, accounts can also contain spaces, and networks can have comments. */
const ITEM_SEPARATORS = { PATH: /,?\s+/, ACCOUNT: /\r?\n/, NETWORK: /#.*|[\s,]+/ };

/**
 * Splits a list. A text with only comments is sent for the server to reject, because omitting the
 * list would admit everybody.
 */
const listItems = (text, item) => splitItems(text, ITEM_SEPARATORS[item]) ?? splitItems(text);

/** A rule with only a denylist inherits without the key. */
const inherits = (rule) =>
  rule.inherit || (rule["deny-networks"] && !KEYS_BESIDE_DENYLIST.some((key) => rule[key]));

function allowlist(rule, key) {
  if (rule[key]) return commaList(rule[key]);
  return inherits(rule) ? "Inherited" : "All";
}

/** A second line in a cell that lists `items`, if there are any. */
const listDetail = (prefix, items) => items && detail(prefix + items.join(", "));

function endpointCell(rule) {
  const warnings = rule.warnings?.map((text) => h("p", { class: "warn" }, sentence(text)));
  return [h("span", { class: "name" }, rule.endpoint), warnings];
}

/** Lists the paths of `key`, as public only if the server has no warning about them. */
function publicPathsDetail(rule, key) {
  const isRestricted = rule.warning_codes?.includes(`${key.replace("-", "_")}_restricted`);
  return listDetail(isRestricted ? "Exempt, but still restricted: " : "Public: ", rule[key]);
}

function accessCell(rule) {
  const isInherited = !rule.access && inherits(rule);
  return [
    isInherited ? "Inherited" : ACCESS_MODES[rule.access ?? ""],
    listDetail("", rule.users ?? rule.allow),
    publicPathsDetail(rule, "public-paths"),
    publicPathsDetail(rule, "open-paths"),
    listDetail("Only for: ", rule["protected-paths"]),
    rule["cors-preflight"] && detail("CORS preflights are public"),
    rule.passthrough && detail("TLS passthrough"),
  ];
}

function networksCell(rule) {
  return [allowlist(rule, "networks"), listDetail("Except ", rule["deny-networks"])];
}

const RULE_COLUMNS = [
  { label: "Endpoint", cell: endpointCell },
  { label: "Access", cell: accessCell },
  { label: "Networks", cell: networksCell },
  { label: "Methods", cell: (rule) => allowlist(rule, "methods") },
  { label: "Paths", cell: (rule) => allowlist(rule, "paths") },
];

export async function rulesView(loader, { query }) {
  const list = await loader.get("/rules", objectParameters(query));
  const columns = withActions(RULE_COLUMNS, (rule) => rule.endpoint, {
    Edit: editRule,
    Delete: deleteRule,
  });
  return [
    manageHeading("Rules"),
    card(
      "Endpoint rules",
      objectFilters(
        ["active", "overridden", "conflict"],
        createButton("Create rule", () => editRule(null)),
      ),
      table(
        columns,
        list?.rules,
        "No rules. Rules in the server's endpoints file are not listed here.",
      ),
      cursorPager(list),
    ),
  ];
}

function editRule(rule) {
  const listField = (label, name, hint, placeholder = "All") =>
    textField(label, { name, value: rule?.[name]?.join("\n"), placeholder }, hint);
  const switchField = (label, name, off = "Off", on = "On") =>
    choiceField(label, name, { "": off, on }, rule?.[name] && "on");
  const fields = h(
    "div",
    {},
    !rule && inputField("Endpoint", { name: "endpoint", required: true }, "An endpoint or NAME-*"),
    choiceField(
      "Wider rules",
      "inherit",
      { on: "Also apply (inherit)", "": "Are replaced by this rule" },
      !rule || inherits(rule) ? "on" : "",
    ),
    h(
      "div",
      { class: "pairs" },
      choiceField("Access", "access", ACCESS_MODES, rule?.access),
      switchField("TLS passthrough", "passthrough"),
    ),
    h(
      "div",
      { class: "pairs" },
      listField(
        "Users",
        "users",
        "One NAME:PASSWORD per line. A name alone keeps its password.",
        "None",
      ),
      listField(
        "Allowed logins",
        "allow",
        "One per line, such as *@example.com, group:support or the user bob",
        "None",
      ),
    ),
    h(
      "div",
      { class: "pairs" },
      listField("Public paths", "public-paths", "These need no password, login or token", "None"),
      switchField("CORS preflights", "cors-preflight", "Protected", "Public"),
    ),
    listField(
      "Protected paths",
      "protected-paths",
      "The users, logins and networks of this rule apply only to these paths",
    ),
    h(
      "div",
      { class: "pairs" },
      listField("Networks", "networks", "One per line, such as 192.0.2.0/24"),
      listField("Denied networks", "deny-networks", "Refused even if they are allowed", "None"),
    ),
    listField("Open paths", "open-paths", "Public paths that any network can reach", "None"),
    switchField(
      "Caching by a CDN",
      "shared-cache",
      "Off if networks are restricted",
      "Allowed for these networks",
    ),
    h(
      "div",
      { class: "pairs" },
      listField("Methods", "methods", "Such as POST"),
      listField("Paths", "paths", "Such as /hooks/*"),
    ),
  );
  // Saving replaces the whole rule, so every key needs a field.
  for (const { name, help, item } of RULE_KEYS) {
    if (!fields.querySelector(`[name="${name}"]`))
      fields.append(item ? listField(name, name, help, "") : switchField(help, name));
  }
  openForm({
    title: rule ? `Edit rule for ${rule.endpoint}` : "Create rule",
    fields: [...fields.children],
    submit: (values) =>
      save(objectPath("rules", rule?.endpoint ?? values.endpoint.trim()), rule, {
        access: values.access || undefined,
        users: splitItems(values.users, /\r?\n/),
        ...Object.fromEntries(
          RULE_KEYS.map(({ name, item }) => [
            name,
            item ? listItems(values[name], item) : values[name] === "on",
          ]),
        ),
      }),
  });
}

const deleteRule = (rule) =>
  confirmAction(
    "Delete",
    `rule for ${rule.endpoint}`,
    "Its restrictions no longer apply, which can make the endpoint public.",
    () => remove(objectPath("rules", rule.endpoint), rule),
  );
