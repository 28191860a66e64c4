// The dialogs that change objects. They are outside the view, so a refresh does not disturb them.

import { ConfirmationRequired, identity, Unauthorized } from "./api.js";
import { detail } from "./components.js";
import { h, notice } from "./dom.js";
import { sentence } from "./format.js";

export const button = (label, onclick, attributes = {}) =>
  Object.assign(h("button", { type: "button", ...attributes }, label), {
    onclick(event) {
      // Safari does not focus a clicked button, to which a dialog must return.
      event.target.focus();
      onclick(event);
    },
  });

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

// A name of only spaces and dots would turn the object's path into another.
const KEY_ATTRIBUTES = { required: true, pattern: ".*[^\\s.].*" };

/** The field for the name of a new object. */
export const keyField = (label, attributes, hint) =>
  inputField(label, { ...KEY_ATTRIBUTES, ...attributes }, hint);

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
 * Returns the trimmed items in a text, or undefined if there are none, because the API rejects an
 * empty list.
 */
export function splitItems(text, separator = /[\s,]+/) {
  const items = text.split(separator).flatMap((item) => item.trim() || []);
  return items.length > 0 ? items : undefined;
}

function createDialog(title, content, buttons) {
  const form = h("form", {}, h("h2", {}, title), content, h("div", { class: "buttons" }, buttons));
  const dialog = h("dialog", { class: "card", "aria-label": title }, form);
  // Removing the element also removes any token or password from the page.
  dialog.addEventListener("close", () => dialog.open || dialog.remove());
  return dialog;
}

function showDialog(dialog) {
  document.body.append(dialog);
  dialog.showModal();
}

/** Removes the dialog at once. Its `close` event comes later, when the next dialog can be open. */
function closeDialog(dialog) {
  dialog.close();
  dialog.remove();
}

export function closeDialogs() {
  for (const dialog of document.querySelectorAll("dialog")) closeDialog(dialog);
}

/** A button that closes its dialog, and then calls `next`. */
const closeButton = (label, next) =>
  button(label, ({ target }) => {
    closeDialog(target.closest("dialog"));
    next?.();
  });

export const showMessage = (title, content) =>
  showDialog(createDialog(title, content, closeButton("Close")));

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
 * to show afterward. After an error, the form stays open. `back` is the dialog that led to this one.
 */
export function openForm({ title, fields, verb = "Save", isDangerous, submit, result, back }) {
  const problem = h("p", { class: "bad", role: "alert" });
  const buttons = [
    back ? closeButton("Back", () => showDialog(back)) : closeButton("Cancel"),
    h("button", { class: isDangerous ? "primary danger" : "primary" }, verb),
  ];
  const dialog = createDialog(title, [fields, problem], buttons);
  const opener = document.activeElement;
  showDialog(dialog);
  dialog.addEventListener("submit", async (event) => {
    event.preventDefault();
    const focused = document.activeElement;
    const values = Object.fromEntries(new FormData(event.target));
    problem.replaceChildren();
    for (const control of event.target.elements) control.removeAttribute("aria-invalid");
    for (const one of buttons) one.disabled = true;
    try {
      const response = await submit(values);
      closeDialog(dialog);
      const content = result?.(response);
      if (content || response.warnings?.length > 0)
        showMessage("Change saved", [content, accessChanges(response), otherWarnings(response)]);
    } catch (error) {
      for (const one of buttons) one.disabled = false;
      if (error instanceof ConfirmationRequired) {
        closeDialog(dialog);
        openForm({ title, result, back: dialog, ...confirmationForm(error) });
      } else if (!(error instanceof Unauthorized)) {
        // The user can close the dialog during the request.
        if (!dialog.open) showDialog(dialog);
        const control = invalidControl(error, event.target);
        const text = control ? explainField(error, control) : explainFailure(error, opener);
        problem.append(h("span", {}, text));
        const row = control?.closest("form > *");
        if (row) row.after(problem);
        else buttons[0].parentNode.before(problem);
        control?.setAttribute("aria-invalid", "true");
        (control ?? focused).focus();
        problem.scrollIntoView({ block: "nearest" });
      }
    }
    dispatchEvent(new Event("refresh"));
  });
}

function confirmationForm({ body, confirm, question, verb = "Continue" }) {
  const widens = Boolean(body.access_changes);
  const why = widens
    ? "This change widens access as a side effect."
    : "This change may be a mistake.";
  return {
    fields: [
      h("p", {}, question ?? `${why} Nothing has changed yet.`),
      accessChanges(body),
      otherWarnings(body),
    ],
    verb: widens ? "Widen access" : verb,
    isDangerous: true,
    submit: confirm,
  };
}

function explainFailure({ message, body }, opener) {
  if (!body) return `${sentence(message)} The change may have been made, and is safe to repeat.`;
  if (body.code !== "precondition_failed") return sentence(message);
  return [
    "This has changed since you opened it, so nothing was saved. ",
    closeButton("Reload", () => reopen(opener)),
  ];
}

/** Returns the control for the field that an error concerns. */
const invalidControl = ({ body }, form) =>
  [...form.elements].find(({ name, dataset }) => (dataset.field ?? name) === body?.field);

/** Describes an invalid field with the labels of its form. */
function explainField({ message, body }, control) {
  // The bounds in the node's message can be in another unit than such a field.
  if (control.dataset.field) return `${labelOf(control)}: the number is out of range.`;
  const why = message
    .replace(`${body.field}: `, "")
    .replace(/^(is|has|cannot) /, "this field $&")
    .replace(/\b([a-z]+) is ([a-z]+)/g, (phrase, name, value) => {
      const option = control.form.querySelector(`[name=${name}] [value=${value}]`);
      return option ? `${labelOf(option.parentNode)} is "${option.text}"` : phrase;
    });
  return sentence(`${labelOf(control)}: ${why}`);
}

const labelOf = (control) => control.labels[0].firstChild.textContent;

/** Presses the button that opened a dialog again, once the view has the object's current version. */
function reopen(opener) {
  addEventListener("refreshed", () => opener.isConnected && opener.click(), { once: true });
  dispatchEvent(new Event("refresh"));
}

/** Asks before an action that removes access or a restriction. */
export const confirmAction = (verb, what, consequence, submit, result) =>
  openForm({
    title: `${verb} ${what}`,
    fields: h("p", {}, consequence),
    verb,
    isDangerous: true,
    submit,
    result,
  });
