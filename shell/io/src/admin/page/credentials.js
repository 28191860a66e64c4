// The credentials of one tenant.

import { ConfirmationRequired, fullName, now, objectPath, send } from "./api.js";
import {
  card,
  commaList,
  cursorPager,
  detail,
  filters,
  relativeTime,
  table,
} from "./components.js";
import {
  button,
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
import { stateFilter } from "./manage.js";

const timeOrNever = (seconds) => (seconds ? relativeTime(seconds * 1000) : "Never");

const creatorText = ({ role, actor, token_id }) =>
  role === "tenant" ? `by credential ${token_id}` : `by ${role} ${actor}`;

const CREDENTIAL_COLUMNS = [
  { label: "Credential", cell: (one) => [h("code", {}, one.id), detail(one.description)] },
  {
    label: "Scope",
    cell: (one) =>
      one.revoked ? h("span", { class: "bad" }, `${one.scope} (revoked)`) : one.scope,
  },
  {
    label: "Endpoints",
    cell: (one) => commaList([...one.endpoints, ...(one.plain_names ? ["plain names"] : [])]),
  },
  {
    label: "Created",
    cell: (one) => [
      timeOrNever(one.created),
      detail(one.created_by && creatorText(one.created_by)),
    ],
  },
  {
    label: "Expires",
    cell: ({ expires }) =>
      h("span", { class: expires && expires * 1000 < now() && "bad" }, timeOrNever(expires)),
  },
  { label: "Last used", cell: (one) => timeOrNever(one.last_used) },
];

const credentialPath = ({ tenant, id }) => objectPath("tenants", tenant, "credentials", id);

const descriptionField = (value) =>
  inputField("Description", { name: "description", value, maxlength: 255 });

export function credentialsCard(tenant, list) {
  const columns = withActions(CREDENTIAL_COLUMNS, (one) => one.id, {
    Edit: editCredential,
    Delete: deleteCredential,
  });
  return card(
    "Credentials",
    filters(
      stateFilter("active", "expired", "revoked"),
      createButton("Create credential", () => createCredential(tenant)),
    ),
    table(columns, list?.credentials, "No credentials. An agent needs one to connect."),
    cursorPager(list),
  );
}

/** Returns a random key. Unlike `crypto.randomUUID`, this also works without HTTPS. */
const idempotencyKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

function createCredential(tenant) {
  const create = (fields, key) =>
    send("POST", objectPath("tenants", tenant, "credentials"), fields, {
      "idempotency-key": key,
    }).catch((error) => {
      const id = error.body?.code === "conflict" && error.body.id;
      if (!id) throw error;
      const replace = async () => {
        await send("DELETE", credentialPath({ tenant, id }));
        return create(fields, `${key}-${id}`);
      };
      const question = `An earlier attempt has created the credential ${id}, but its token was lost.`;
      throw new ConfirmationRequired({}, replace, { question, verb: "Replace it" });
    });
  const firstKey = idempotencyKey();
  openForm({
    title: "Create credential",
    verb: "Create",
    fields: [
      descriptionField(""),
      choiceField("Scope", "scope", {
        connect: "Connect: for agents, not for this dashboard",
        read: "Read: only see status and settings",
        manage: "Manage: connect, read and change settings",
      }),
      inputField(
        "Endpoints",
        { name: "endpoints", placeholder: `${tenant}, ${tenant}-*` },
        "Only for the scope connect. Leave empty for all but the private endpoints of other tokens.",
      ),
      inputField("Lifetime in days", {
        name: "days",
        "data-field": "lifetime",
        type: "number",
        min: 1,
        placeholder: "Unlimited",
      }),
    ],
    submit: ({ description, scope, endpoints, days }) =>
      create(
        {
          description,
          scope,
          endpoints: splitItems(endpoints)?.map(fullName),
          lifetime: days ? days * 86_400 : undefined,
        },
        firstKey,
      ),
    result: ({ token, invite }) => [
      h("p", {}, "Copy the token or the invite now. They cannot be shown again."),
      secretField("Token", "token", token),
      invite && secretField("Invite, for pico login", "invite", invite),
    ],
  });
}

function secretField(label, name, value) {
  const field = textField(label, { name, value, readonly: true, rows: 3 });
  return [
    field,
    button(`Copy ${name}`, ({ target }) => {
      field.control.select();
      // Unlike the Clipboard API, this also works without HTTPS.
      if (document.execCommand("copy")) target.textContent = "Copied";
    }),
  ];
}

const editCredential = (one) =>
  openForm({
    title: `Edit credential ${one.id}`,
    fields: [
      descriptionField(one.description),
      one.expires !== null &&
        inputField("Extend to days from now", {
          name: "days",
          "data-field": "lifetime",
          type: "number",
          min: 1,
          placeholder: "Unchanged",
        }),
    ],
    submit: ({ description, days }) =>
      send("PATCH", credentialPath(one), {
        description,
        lifetime: days ? days * 86_400 : undefined,
      }),
  });

const deleteCredential = (one) =>
  confirmAction(
    "Delete",
    `credential ${one.id}`,
    "Its token stops working, and its tunnels close. This cannot be undone.",
    () => send("DELETE", credentialPath(one)),
  );
