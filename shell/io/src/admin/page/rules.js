// The access rules that are managed at run time.
//
// page.rs defines RULE_KEYS from the server's table. Each key has a `name`, a `help` text and,
// `isList`, which is false for a switch.

import { ConfirmationRequired, fullName, objectPath, remove, save } from "./api.js";
import { card, commaList, cursorPager, detail, table } from "./components.js";
import {
  choiceField,
  confirmAction,
  createButton,
  keyField,
  openForm,
  splitItems,
  textField,
  withActions,
} from "./dialogs.js";
import { h, soft } from "./dom.js";
import { sentence } from "./format.js";
import { endpointFilter, manageHeading, objectFilters, objectParameters } from "./manage.js";
import { href } from "./router.js";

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

/**
 * Returns the lines of a list, which the node splits further as it does the value of a flag. A text
 * with only comments is sent for the node to reject, because omitting the list would admit everybody.
 */
function listLines(text) {
  const lines = splitItems(text, "\n");
  const values = lines?.filter((line) => !line.startsWith("#"));
  return values?.length > 0 ? values : lines;
}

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

const NO_RULES = "No rules have been created here.";

const fileNote = () =>
  h(
    "p",
    { class: "footnote" },
    detail("The operator's endpoints file can add rules, which cannot be changed here."),
  );

export async function rulesView(loader, { query }) {
  const list = await loader.get("/rules", { ...objectParameters(query), endpoint: query.endpoint });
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
        [endpointFilter(query), createButton("Create rule", () => editRule(null, query.endpoint))],
      ),
      table(columns, list?.rules, NO_RULES),
      cursorPager(list),
      fileNote(),
    ),
  ];
}

const FILE_SOURCE = /^rule (.+) in the endpoints file$/;

const FILE_RULE_COLUMNS = [
  {
    label: "Rule",
    cell: ({ rule }) => [h("span", { class: "name" }, rule), soft(" in the endpoints file")],
  },
  { label: "Condition", kind: "prose", cell: ({ text }) => sentence(text) },
];

/** Returns the conditions that the endpoints file sets, from a response of `/status/access`. */
function fileConditions(endpoint, access) {
  // A name can also be the host name of another endpoint.
  const addresses = access?.addresses.filter((one) => one.endpoint === endpoint.toLowerCase());
  const conditions = new Map();
  for (const { source, text } of addresses?.flatMap((one) => one.conditions) ?? []) {
    const rule = source.match(FILE_SOURCE)?.[1];
    if (rule) conditions.set(source + text, { rule, text });
  }
  return [...conditions.values()];
}

/** Shows the rules that apply to one endpoint. */
export function rulesCard(endpoint, list, access) {
  const conditions = fileConditions(endpoint, access);
  return card(
    "Rules",
    h("a", { href: href("rules", "", { endpoint }) }, "Manage rules"),
    table(RULE_COLUMNS, list?.rules, NO_RULES),
    conditions.length > 0 && table(FILE_RULE_COLUMNS, conditions),
    fileNote(),
  );
}

function editRule(rule, suggestedEndpoint) {
  const listField = (label, name, hint, placeholder = "All") =>
    textField(label, { name, value: rule?.[name]?.join("\n"), placeholder }, hint);
  const switchField = (label, name, off = "Off", on = "On") =>
    choiceField(label, name, { "": off, on }, rule?.[name] && "on");
  const fields = h(
    "div",
    {},
    !rule &&
      keyField("Endpoint", { name: "endpoint", value: suggestedEndpoint }, "An endpoint or NAME-*"),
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
        "One NAME:PASSWORD per line. Spaces around a password are removed. A name alone keeps its password.",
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
  for (const { name, help, isList } of RULE_KEYS) {
    if (!fields.querySelector(`[name="${name}"]`))
      fields.append(isList ? listField(name, name, help, "") : switchField(help, name));
  }
  openForm({
    title: rule ? `Edit rule for ${rule.endpoint}` : "Create rule",
    fields: [...fields.children],
    submit: (values) => saveRule(rule, values),
  });
}

function saveRule(rule, values) {
  const keyValue = ({ name, isList }) => (isList ? listLines(values[name]) : values[name] === "on");
  const keys = Object.fromEntries(RULE_KEYS.map((key) => [key.name, keyValue(key)]));
  // As in a users file, the spaces around a password are not part of it.
  const users = listLines(values.users)?.map((line) => line.replace(/:\s*/, ":"));
  const access = values.access || (keys.allow && "login");
  const path = objectPath("rules", rule?.endpoint ?? fullName(values.endpoint));
  const submit = () => save(path, rule, { ...keys, access, users });
  const warnings = (users ?? [])
    .filter((line) => /^[^:]*:.*[,;\s].*:/.test(line))
    .map((line) => line.split(":", 1)[0])
    .map((name) => `the whole line is the password of ${name}; write each user on a separate line`);
  if (warnings.length > 0) throw new ConfirmationRequired({ warnings }, submit);
  return submit();
}

const deleteRule = (rule) =>
  confirmAction(
    "Delete",
    `rule for ${rule.endpoint}`,
    "Its restrictions no longer apply, which can make the endpoint public.",
    () => remove(objectPath("rules", rule.endpoint), rule),
  );
