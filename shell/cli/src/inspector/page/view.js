// Builds the elements that show a request. Captured content only ever becomes a text node.

import { empty, h, INVISIBLE, notice, soft, visible } from "/dom.js";
import { count, duration, millis, sentence, bytes as size, timeOfDay, words } from "/format.js";

// How much of a body is shown before the user asks for all of it.
const PREVIEW_CHARS = 50_000;
const PREVIEW_BYTES = 2048;
const PREVIEW_PARTS = 100;
// How many placeholders and control characters in one text are highlighted, each by an element.
const HIGHLIGHTS_MAX = 1000;
// The placeholders, and the invisible characters other than tabs and line breaks.
const SPECIAL = new RegExp(
  String.raw`(\[masked-(?:\d+|by-header-rule)\]|(?![\t\n\r])${INVISIBLE.source})`,
  "gu",
);

const span = (classes, ...children) => h("span", { class: classes }, children);
const button = (id, label, attributes) => h("button", { id, ...attributes }, label);

const micros = (us) => (us < 6e7 ? millis(us / 1000) : duration(us / 1e6));

// Marks placeholders, and makes visible the control characters that could hide or reorder text.
function text(content) {
  const pieces = content.split(SPECIAL, 2 * HIGHLIGHTS_MAX);
  if (pieces.length === 2 * HIGHLIGHTS_MAX) return new Text(content.replace(SPECIAL, visible));
  return pieces.map((piece, index) => {
    if (index % 2 === 0) return new Text(piece);
    if (piece.length === 1) return span("control", visible(piece));
    return h("span", { class: "masked", title: "Masked credential" }, piece);
  });
}

const GRPC_CODES = `OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS
  PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED
  INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED`.split(/\s+/);

function statusBadge({ status, error, grpc_status }, reason) {
  if (status === null) return error ? span("badge bad", "Failed") : span("badge soft", "Waiting");
  const failed = status >= 500 || grpc_status > 0 || (error && status < 400 && status !== 101);
  let tone = "soft";
  if (failed) tone = "bad";
  else if (status >= 400) tone = "warn";
  else if (status >= 200 && status < 300) tone = "good";
  return span(`badge ${tone}`, `${status}`, reason && text(` ${reason.slice(0, 40)}`));
}

export function rowView(request, withEndpoint) {
  const { method, target, took_us, replay_of, error, grpc_status } = request;
  const facts = [
    timeOfDay(request.time_ms),
    withEndpoint && request.endpoint,
    replay_of && `replay of #${replay_of}`,
    grpc_status > 0 && GRPC_CODES[grpc_status],
    error && words(error.code),
  ];
  return [
    span("line mono", h("b", {}, method.slice(0, 16)), " ", text(target.slice(0, 300))),
    statusBadge(request),
    span("facts soft", facts.filter(Boolean).join(" · ")),
    span("took soft", took_us === null ? "in flight" : micros(took_us)),
  ];
}

export function detailView(request, view) {
  const { error, not_replayable, masked, reveal } = request;
  const disabled = not_replayable !== null;
  const tab = (name, label) =>
    button(`tab-${name}`, label, { "aria-current": view.tab === name && "true" });
  const header = h(
    "div",
    { class: "summary" },
    h("a", { href: "#", class: "back" }, "← All requests"),
    h(
      "div",
      { class: "title" },
      h("h1", { class: "mono" }, h("b", {}, request.method), " ", text(request.target)),
      statusBadge(request, request.response?.reason),
    ),
    facts(request),
    timing(request),
    error && notice("bad", errorText(error)),
    h(
      "div",
      { class: "actions" },
      button("replay", "Replay", { class: "primary", disabled }),
      button("edit", "Edit and replay", { disabled }),
      button("copy", "Copy as curl", { disabled }),
      button("reveal", reveal ? "Mask secrets" : "Reveal secrets", { hidden: !reveal && !masked }),
      button("delete", "Delete"),
    ),
    disabled && h("p", { class: "soft" }, `Replay is not available: ${not_replayable}.`),
  );
  const tabs = h(
    "div",
    { class: "tabs" },
    tab("request", "Request"),
    tab("response", "Response"),
    tab("curl", "curl"),
  );
  return [header, tabs, h("div", { id: "panel" }, panel(request, view))];
}

function errorText({ code, message, detail }) {
  const reason = sentence(detail ? `${message.split(":")[0]}: ${detail}` : message);
  if (code !== "service_unreachable") return reason;
  return `${reason} Replay the request when the service is running.`;
}

function facts({ id, time_ms, client, user, endpoint, service, http, replay_of, grpc_status }) {
  const fact = (name, value) => value && h("div", {}, h("dt", {}, name), h("dd", {}, value));
  return h(
    "dl",
    { class: "facts" },
    fact(`Request #${id}`, timeOfDay(time_ms)),
    fact("Replay of", replay_of && h("a", { href: `#${replay_of}` }, `#${replay_of}`)),
    fact("Client", client),
    fact("User", user),
    fact("Endpoint", endpoint),
    fact(http === 2 ? "Service (HTTP/2)" : "Service", service),
    fact("gRPC status", grpc_status !== null && `${grpc_status} ${GRPC_CODES[grpc_status] ?? ""}`),
  );
}

function timing({ request_us, response_us, took_us }) {
  if (took_us === null) {
    const response =
      response_us === null ? "waiting for the response" : `responded after ${micros(response_us)}`;
    return h("p", { class: "soft" }, `In flight, ${response}.`);
  }
  const responded = response_us ?? took_us;
  const sent = Math.min(request_us ?? 0, responded);
  const phases = [
    ["upload", "Upload", sent],
    ["wait", "Waiting", responded - sent],
    ["download", "Download", took_us - responded],
  ];
  const bars = phases.map(([name, , us]) => {
    const bar = span(name);
    bar.style.flexGrow = us;
    return bar;
  });
  const legend = phases
    .filter(([, , us]) => us > 0)
    .map(([name, label, us]) => soft(h("i", { class: name }), `${label} ${micros(us)}`));
  return h(
    "div",
    { class: "timing" },
    h("div", { class: "bars" }, bars),
    h("div", { class: "legend" }, legend, h("b", {}, `Total ${micros(took_us)}`)),
  );
}

const PIPED_BODY_NOTE =
  "The body is too large for an argument or has unprintable bytes, so the command starts with " +
  "the body and pipes it to curl.";

function panel(request, view) {
  if (view.tab === "curl") {
    const { curl, curl_powershell, curl_warnings, not_replayable } = request;
    if (curl === null) return empty(`There is no command, because ${not_replayable}.`);
    return section("Command", curl_powershell ? "for PowerShell" : "for a POSIX shell", [
      curl_warnings.map((warning) => notice("warn", sentence(warning))),
      !curl_powershell && curl.startsWith("printf") && h("p", { class: "soft" }, PIPED_BODY_NOTE),
      preview(curl_powershell ?? curl, view, text),
    ]);
  }
  const message = request[view.tab];
  if (!message)
    return empty(request.error ? "The service did not respond." : "Waiting for the response.");
  const { headers, body, trailers } = message;
  const fields = (title, list) =>
    section(title, `${list.length}`, table(list.map(([name, value]) => [name, text(value)])));
  const isOpen = request.took_us === null;
  const isEvents = headers.some((pair) => /^content-type,text\/event-stream/i.test(pair.join()));
  const isGrowing = isOpen && !body.complete && view.tab === "response";
  const isStream = isEvents || isGrowing || ["websocket", "grpc"].includes(body.format);
  return [
    bodySection(body, isOpen, { ...view, isStream, startMs: request.time_ms }),
    fields("Headers", headers),
    trailers.length > 0 && fields("Trailers", trailers),
  ];
}

function section(title, note, content, control) {
  return h("section", {}, h("header", {}, h("h2", {}, title), soft(note), control), content);
}

function table(rows) {
  const row = ([name, value]) => h("tr", {}, h("th", { scope: "row" }, name), h("td", {}, value));
  return h("table", { class: "mono" }, h("tbody", {}, rows.map(row)));
}

const FORMATS = {
  json: "JSON",
  form: "form",
  text: "text",
  binary: "binary",
  multipart: "multipart",
  grpc: "gRPC",
  websocket: "WebSocket",
};

function bodySection(body, isOpen, view) {
  const notes = [
    body.truncated &&
      notice(
        "warn",
        `Truncated: the last ${size(body.size - body.discarded - body.captured)} were not captured. To capture more, raise inspector.limit.body.`,
      ),
    body.discarded > 0 &&
      !body.parts &&
      notice("warn", `The oldest ${size(body.discarded)} are omitted.`),
    !body.complete &&
      !isOpen &&
      body.format !== "websocket" &&
      notice("warn", "Incomplete: the request ended before this body did."),
    // Compressed data is incomplete until the body ends.
    body.warning && (body.complete || body.parts) && notice("warn", sentence(body.warning)),
  ];
  if (body.size === 0) return h("div", { class: "notes" }, notes);
  const hasRaw = body.format === "json" || body.format === "form";
  const inflated = body.decompressed === null ? "" : `, ${size(body.decompressed)} decompressed`;
  const shown = hasRaw && view.raw ? preview(body.text, view, text) : content(body, view);
  const toggle = hasRaw && button("raw", "Raw", { "aria-pressed": String(view.raw) });
  return section(
    "Body",
    `${FORMATS[body.format]}, ${size(body.size)}${inflated}`,
    [notes, shown],
    toggle,
  );
}

function content(body, view) {
  if (body.parts) return parts(body, view);
  if (body.format !== "binary")
    return preview(body.text, view, body.format === "json" ? json : text);
  const bytes = atob(body.base64);
  const isCut = !view.full && bytes.length > PREVIEW_BYTES;
  return [
    h("pre", { class: "box hex" }, hex(isCut ? bytes.slice(0, PREVIEW_BYTES) : bytes)),
    isCut && showAll(),
  ];
}

const CLOSE_CODES = {
  1000: "normal closure",
  1001: "going away",
  1002: "protocol error",
  1003: "unsupported data",
  1007: "invalid data",
  1008: "policy violation",
  1009: "message too big",
  1010: "missing extension",
  1011: "internal error",
  1012: "service restart",
  1013: "try again later",
  1014: "bad gateway",
};

function parts({ format, parts }, view) {
  const hidden = view.full ? 0 : Math.max(0, parts.length - PREVIEW_PARTS);
  const shown = view.isStream ? parts.slice(hidden) : parts.slice(0, parts.length - hidden);
  const rows = shown.map((part) => {
    const isField = format === "form" || (format === "multipart" && part.filename === null);
    const time = Number.isFinite(part.time_us) && preciseTime(view.startMs + part.time_us / 1000);
    const note = [time, part.filename, part.content_type, !isField && size(part.size)]
      .filter(Boolean)
      .join(", ");
    const isShort = part.format === "text" && part.text.length < 1000;
    const code = part.close_code;
    const status = code && `${code} ${CLOSE_CODES[code] ?? ""}`.trim() + (part.text ? ": " : "");
    return [
      [text(part.name), note && h("small", {}, text(note))],
      [status, isShort ? text(part.text) : content(part, { full: view.full })],
    ];
  });
  if (!view.isStream) return [table(rows), hidden > 0 && showAll(`Show ${count(hidden)} more`)];
  return [
    hidden > 0 && showAll(`Show ${count(hidden)} earlier`),
    h("div", { class: "box stream" }, table(rows)),
  ];
}

const preciseTime = (ms) => `${timeOfDay(ms)}.${String(Math.floor(ms % 1000)).padStart(3, "0")}`;

const showAll = (label = "Show all") => button("full", label);

function preview(content, view, render) {
  const isCut = !view.full && content.length > PREVIEW_CHARS;
  if (view.isStream) {
    // Start at a line, so that JSON is not indented from the middle of a string.
    const start = isCut ? content.lastIndexOf("\n", content.length - PREVIEW_CHARS) + 1 : 0;
    return [
      start > 0 && showAll("Show earlier lines"),
      h("pre", { class: "box stream" }, render(content.slice(start))),
    ];
  }
  return [
    h("pre", { class: "box" }, render(isCut ? content.slice(0, PREVIEW_CHARS) : content)),
    isCut && showAll(),
  ];
}

// Indents JSON token by token. Parsing it would round large numbers, reorder keys and fail on a
// truncated body.
function json(source) {
  const nodes = [];
  const colored = source.length <= 4 * PREVIEW_CHARS;
  const tokens = /"[^"\\]*(?:\\.?[^"\\]*)*"?(\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s"{}[\],]+/gs;
  let depth = 0;
  let plain = "";
  // Without a limit, deep nesting would make the text 80 times as long.
  let room = 4 * source.length + PREVIEW_CHARS;
  const newline = () => {
    const line = room > 0 ? `\n${"  ".repeat(Math.min(Math.max(depth, 0), 40))}` : "";
    room -= line.length;
    return line;
  };
  for (const [token, colon] of source.matchAll(tokens)) {
    if (token === "{" || token === "[") {
      depth++;
      plain += token + newline();
    } else if (token === "}" || token === "]") {
      depth--;
      plain += newline() + token + (depth === 0 ? "\n" : "");
    } else if (token === ",") {
      plain += token + newline();
    } else {
      const value = colon ? token.slice(0, -colon.length) : token;
      const kind = colon ? "key" : token[0] === '"' ? "string" : "literal";
      if (colored) nodes.push(new Text(plain), span(kind, text(value)));
      plain = (colored ? "" : plain + value) + (colon ? ": " : "");
    }
  }
  return [nodes, text(plain.trimEnd())];
}

function hex(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.slice(at, at + 16);
    const digits = [...row].map((byte) => byte.charCodeAt(0).toString(16).padStart(2, "0"));
    const offset = at.toString(16).padStart(6, "0");
    lines.push(`${offset}  ${digits.join(" ").padEnd(47)}  ${row.replace(/[^ -~]/g, ".")}`);
  }
  return new Text(lines.join("\n"));
}
