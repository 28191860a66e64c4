// The form that edits a request for a replay. Whatever the user leaves alone keeps its bytes.

import { byId } from "/dom.js";

const LINE_BREAK = /\r\n|\r|\n/g;

/** Opens the editor. `send` receives the changed fields, and throws if the replay fails. */
export function openEditor({ service, method, target, request: { headers, body } }, send) {
  const form = byId("editor").querySelector("form");
  const fields = form.elements;
  const shown = { method, target, headers: headers.map((pair) => pair.join(": ")).join("\n") };
  for (const [name, value] of Object.entries(shown)) fields[name].value = value;
  let text = body.editable ? body.text : "";
  fields.body.value = text;
  fields.body.disabled = !body.editable;
  fields.body.placeholder = body.editable
    ? ""
    : "This body cannot be edited, and is sent as it is.";
  fields.body.oninput = () => (text = applyEdit(text, fields.body.value));
  byId("editor-service").textContent = `The request goes directly to ${service}.`;
  byId("editor-encoding").hidden = !body.editable || body.decompressed === null;
  byId("editor-error").hidden = true;

  form.onsubmit = async (event) => {
    event.preventDefault();
    try {
      const changed = Object.keys(shown).filter((name) => fields[name].value !== shown[name]);
      const edits = Object.fromEntries(changed.map((name) => [name, fields[name].value]));
      if ("headers" in edits) edits.headers = parseHeaders(edits.headers);
      text = applyEdit(text, fields.body.value);
      const isReencoded = encodings(edits.headers ?? headers) !== encodings(headers);
      if (body.editable && (text !== body.text || isReencoded))
        Object.assign(edits, { body: text, compress: true });
      await send(edits);
    } catch (error) {
      Object.assign(byId("editor-error"), { textContent: error.message, hidden: false });
      byId("editor-error").scrollIntoView({ block: "nearest" });
    }
  };
  byId("editor").showModal();
  for (const field of [fields.headers, fields.body]) field.scrollTo(0, 0);
}

// A text area turns every line break into LF. Returns its value, `edited`, with the line breaks of
// `exact`, which is the text before the edit. A new line break is like the one before it.
function applyEdit(exact, edited) {
  if (!exact.includes("\r")) return edited;
  const breaks = exact.match(LINE_BREAK);
  const before = exact.split(LINE_BREAK);
  const after = edited.split("\n");
  // The number of final lines that are unchanged, and therefore keep their line breaks.
  const most = Math.min(before.length, after.length) - 1;
  let kept = 0;
  while (kept < most && before.at(-1 - kept) === after.at(-1 - kept)) kept++;
  const lineBreakAfter = (line) => {
    const fromEnd = after.length - 1 - line;
    if (fromEnd === 0) return "";
    if (fromEnd <= kept) return breaks.at(-fromEnd);
    return breaks[Math.min(line, breaks.length - kept, breaks.length - 1)];
  };
  return after.map((line, index) => line + lineBreakAfter(index)).join("");
}

function parseHeaders(text) {
  return text
    .split("\n")
    .filter((line) => line.trim())
    .map((line) => {
      const colon = line.indexOf(":");
      if (colon < 0) throw new Error(`Headers: expected "Name: value", not "${line}".`);
      return [line.slice(0, colon).trim(), line.slice(colon + 1)];
    });
}

const encodings = (headers) =>
  headers
    .filter(([name]) => name.toLowerCase() === "content-encoding")
    .map(([, value]) => value.trim())
    .join();
