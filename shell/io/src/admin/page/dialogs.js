// The dialogs that change objects. They are outside the view, so a refresh does not disturb them.

import { ConfirmationRequired, identity, Unauthorized } from "./api.js";
import { detail } from "./components.js";
import { h, notice } from "./dom.js";
import { sentence } from "./format.js";

export const button = (label, onclick, attributes = {}) =>
  Object.assign(h("button", { type: "button", ...attributes }, label), { onclick });

export const canChange = () => ["full", "manage"].includes(identity.scope);

/** The button in a card's header that creates an object, unless the token is read-only. */
export const createButton = (label, onclick) =>
  canChange() && button(label, onclick, { class: "primary" });

/**
 * Adds a column of buttons, unless the token is read-only. `actions` maps labels to functions of a
 * row.
 */
export function withActions(columns, nameOf, actions) {
  const cell = (row) =>
    Object.entries(actions).map(([label, act]) =>
      button(label, () => act(row), { "aria-label": `${label} ${nameOf(row)}` }),
    );
  return canChange() ? [...columns, { label: "Actions", kind: "prose actions", cell }] : columns;
}

const VERBATIM = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

const labeled = (label, control, hint) =>
  h("label", {}, h("span", { class: "name" }, label), control, detail(hint));

export const inputField = (label, attributes, hint) =>
  labeled(label, h("input", { ...VERBATIM, ...attributes }), hint);

export const textField = (label, { value = "", ...attributes }, hint) =>
  labeled(
    label,
    Object.assign(h("textarea", { ...VERBATIM, class: "mono", rows: 2, ...attributes }), { value }),
    hint,
  );

export const choiceField = (label, name, options, current) =>
  labeled(
    label,
    h(
      "select",
      { name },
      Object.entries(options).map(([value, text]) =>
        h("option", { value, selected: value === current }, text),
      ),
    ),
  );

/**
 * Returns the items in a text, or undefined if there are none, because the API rejects an empty
 * list.
 */
export function splitItems(text, separator = /[\s,]+/) {
  const items = text.split(separator).filter((item) => item.trim());
  return items.length > 0 ? items : undefined;
}

function openDialog(title, content, buttons) {
  const form = h("form", {}, h("h2", {}, title), content, h("div", { class: "buttons" }, buttons));
  const dialog = h("dialog", { class: "card", "aria-label": title }, form);
  // Removing the element also removes any token or password from the page.
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Removes the dialog at once. Its `close` event comes later, when the next dialog can be open. */
function closeDialog(dialog) {
  dialog.close();
  dialog.remove();
}

const closeButton = (label) => button(label, ({ target }) => closeDialog(target.closest("dialog")));

export const showMessage = (title, content) => openDialog(title, content, closeButton("Close"));

/** Lists the addresses that a request opens or closes. */
function accessChanges({ access_changes: changes, access_changes_total: total }) {
  if (!changes) return null;
  const item = ({ address, before, after, warning_code: code }) =>
    h(
      "li",
      { class: code && "warn" },
      h("span", { class: "name" }, address),
      `: ${before} → ${after}`,
    );
  return h(
    "ul",
    {},
    changes.map(item),
    total > changes.length && h("li", {}, `and ${total - changes.length} more addresses`),
  );
}

/** Returns the warnings of a response that its list of addresses does not show. */
function otherWarnings({ warnings = [], warning_codes: codes, access_changes: changes = [] }) {
  const isListed = (code) => changes.some((change) => change.warning_code === code);
  return warnings
    .filter((_, at) => !isListed(codes?.[at]))
    .map((text) => notice("warn", sentence(text)));
}

/**
 * Opens a form. `submit` sends its values and returns the response, and `result` can return content
 * to show afterward. After an error, the form stays open.
 */
export function openForm({ title, fields, verb = "Save", isDangerous = false, submit, result }) {
  const problem = h("p", { class: "bad", role: "alert" });
  const buttons = [
    closeButton("Cancel"),
    h("button", { class: isDangerous ? "primary danger" : "primary" }, verb),
  ];
  const dialog = openDialog(title, [fields, problem], buttons);
  dialog.addEventListener("submit", async (event) => {
    event.preventDefault();
    for (const one of buttons) one.disabled = true;
    try {
      const response = await submit(Object.fromEntries(new FormData(event.target)));
      closeDialog(dialog);
      const content = result?.(response);
      if (content || response.warnings?.length > 0)
        showMessage(`${title}: done`, [content, accessChanges(response), otherWarnings(response)]);
    } catch (error) {
      if (error instanceof ConfirmationRequired) {
        closeDialog(dialog);
        const widens = Boolean(error.body.access_changes);
        const why = widens
          ? "This change widens access as a side effect."
          : "This change may be a mistake.";
        const fields = [
          h("p", {}, `${why} Nothing has changed yet.`),
          accessChanges(error.body),
          otherWarnings(error.body),
        ];
        openForm({
          title,
          fields,
          verb: widens ? "Widen access" : "Continue",
          isDangerous: true,
          submit: error.confirm,
          result,
        });
        return;
      }
      if (!(error instanceof Unauthorized))
        problem.replaceChildren(h("span", {}, sentence(error.message)));
      for (const one of buttons) one.disabled = false;
      problem.scrollIntoView({ block: "nearest" });
      // The Escape key can close the dialog during the request.
      if (!dialog.open) showMessage(`${title}: failed`, problem);
    }
    dispatchEvent(new Event("refresh"));
  });
}

/** Asks before an action that removes access or a restriction. */
export const confirmAction = (verb, what, consequence, submit) =>
  openForm({
    title: `${verb} ${what}`,
    fields: h("p", {}, consequence),
    verb,
    isDangerous: true,
    submit,
  });
