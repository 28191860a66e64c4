// Recent failed and slow requests, and the explanation of one request.

import {
  badge,
  card,
  detail,
  endpointLink,
  facts,
  heading,
  relativeTime,
  table,
  tone,
} from "./components.js";
import { empty, h, soft } from "./dom.js";
import { bytes, dateAndTime, millis, NONE, sentence } from "./format.js";
import { href } from "./router.js";

// A UDP flow has a method and a status only inside the tunnel.
function requestLine(one) {
  if (one.protocol === "udp") return "UDP flow";
  return one.method ? `${one.method} ${one.path}` : "TCP connection";
}

const outcome = (one) =>
  badge(
    one.status && one.protocol !== "udp" ? `${one.status} ${one.outcome}` : one.outcome,
    tone(one.outcome),
  );

export const FAILURE_COLUMNS = [
  {
    label: "Request",
    cell: (one) =>
      h(
        "a",
        { class: "mono clipped", href: href("requests", one.id), title: "Explain this request" },
        requestLine(one),
      ),
  },
  { label: "Endpoint", cell: (one) => one.endpoint && endpointLink(one.endpoint, one.protocol) },
  { label: "Result", cell: outcome },
  { label: "Cause", kind: "prose", cell: (one) => sentence(one.diagnosis) },
  { label: "Duration", kind: "number", cell: (one) => millis(one.total_ms) },
  { label: "When", kind: "number", cell: (one) => relativeTime(one.at * 1000) },
];

const REQUEST_ROWS = 50;

/** Shows the newest failures of a list that was loaded with a limit above `rows`. */
export const failuresTable = (columns, list, rows) => [
  table(columns, list?.requests.slice(0, rows), "No request has failed recently."),
  list?.requests.length > rows &&
    h("p", { class: "pager soft" }, `Only the newest ${rows} are listed.`),
];

const ATTEMPT_COLUMNS = [
  { label: "Attempt", cell: (attempt) => [`Via ${attempt.via}`, detail(attempt.tunnel)] },
  { label: "Node", cell: (attempt) => attempt.node },
  {
    label: "Result",
    kind: "prose",
    cell: ({ error }) => (error ? h("code", { class: "bad" }, error) : "No error"),
  },
  { label: "Started after", kind: "number", cell: (attempt) => millis(attempt.start_ms) },
  { label: "Duration", kind: "number", cell: (attempt) => millis(attempt.duration_ms) },
];

/** A highlighted diagnosis, with its remedy. */
export const diagnosis = (color, text, remedy) =>
  h(
    "div",
    { class: `notice diagnosis ${color}` },
    h("strong", {}, sentence(text)),
    remedy && h("p", {}, sentence(remedy)),
  );

const lookupForm = (id) =>
  h(
    "form",
    { class: "filters lookup", "data-action": "lookup", role: "search" },
    h("input", {
      type: "search",
      name: "id",
      value: id,
      required: true,
      placeholder: "Request ID",
      "aria-label": "Request ID",
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
    }),
    h("button", { class: "primary" }, "Explain"),
    soft("The ID is on Pico's error pages, in its JSON errors and in the access log."),
  );

export async function requestsView(loader) {
  const list = await loader.get("failures", { limit: REQUEST_ROWS + 1 });
  return [
    heading("Requests"),
    lookupForm(""),
    card(
      "Recent failed and slow requests",
      null,
      failuresTable(FAILURE_COLUMNS, list, REQUEST_ROWS),
    ),
  ];
}

export async function requestView(loader, { name }) {
  const list = await loader.get(`requests/${encodeURIComponent(name)}`);
  const unknown = empty(
    "No node has a record of this request. Nodes keep only recent requests that failed or were slow.",
  );
  return [
    heading("Requests"),
    lookupForm(name),
    list &&
      (list.requests.length > 0
        ? list.requests.map(explanation)
        : h("div", { class: "card" }, unknown)),
  ];
}

const explanation = (one) => [
  diagnosis(tone(one.outcome), one.diagnosis, one.remedy),
  card(
    `Request ${one.id}`,
    outcome(one),
    h("pre", { class: "request-line" }, requestLine(one)),
    facts({
      Endpoint: one.endpoint && endpointLink(one.endpoint, one.protocol),
      Time: dateAndTime(one.at * 1000),
      Client: one.client,
      "Entry node": one.node,
      Cause: h("code", {}, one.cause),
      "Refused by": one.refused_by
        ? [one.refused_by, one.refused_key].filter(Boolean).join(", key ")
        : NONE,
      "Upload took": millis(one.upload_ms),
      "Response after": millis(one.response_ms),
      Total: millis(one.total_ms),
      Received: bytes(one.bytes_in),
      Sent: bytes(one.bytes_out),
    }),
    table(ATTEMPT_COLUMNS, one.attempts, "The request was not sent to any agent."),
  ),
];
