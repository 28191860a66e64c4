// Requests to the admin API, and the token.

import { queryString } from "./router.js";

const TOKEN_KEY = "token";
// A cluster-wide query ends after at most 12 seconds.
const TIMEOUT_MS = 15_000;

/** The maximum age of a result that is expensive to compute and changes slowly. */
export const SLOW = { maxAge: 10_000 };

const CLUSTER_WARNINGS = ["nodes_unreachable", "node_isolated", "catching_up"];

const cache = new Map();
let clockOffset = 0;

/** The node has refused a request. `body` has the `error` and its details, such as the `field`. */
export class Refusal extends Error {
  constructor(body) {
    super(body.error);
    this.body = body;
  }
}

/** The node requires a token, or has rejected the stored one. */
export class Unauthorized extends Refusal {}

/** A change is refused until the user accepts the `access_changes` and `warnings` in `body`. */
export class ConfirmationRequired extends Refusal {
  /**
   * `confirm` repeats the request, and returns its response body. `question` and `verb` replace the
   * dialog's general wording.
   */
  constructor(body, confirm, { question, verb } = {}) {
    super(body);
    Object.assign(this, { confirm, question, verb });
  }
}

export const storedToken = () => sessionStorage.getItem(TOKEN_KEY);

export function storeToken(token) {
  if (token) sessionStorage.setItem(TOKEN_KEY, token);
  else sessionStorage.removeItem(TOKEN_KEY);
  cache.clear();
}

/** Returns the time on the node's clock, in Unix milliseconds. The browser's clock may differ. */
export const now = () => Date.now() + clockOffset;

/** The `scope` of the token. A tenant's credential also has a `tenant`, and maybe `plain_names`. */
export const identity = {};

/**
 * Returns the endpoint or pattern that a typed text means. As on the command line, a tenant's `web`
 * is short for `TENANT-web`, unless the credential can use `web` itself. A host name stays as it is.
 */
export function fullName(text) {
  const { tenant, plain_names } = identity;
  const name = text.trim().toLowerCase();
  // An older node does not report `plain_names`.
  const hasShortNames = tenant && plain_names === false;
  const isShort = /^\w[\w*-]*$/.test(name) && name.split("-", 1)[0] !== tenant;
  return hasShortNames && isShort ? `${tenant}-${name}` : text.trim();
}

/** Returns the path of a managed object. */
export const objectPath = (...segments) => `/${segments.map(encodeURIComponent).join("/")}`;

/**
 * Fetches a path under `status/`, or from the root of the API if it starts with `/`. Returns the
 * `text` of a successful response, or else the `error`. Throws if the node is unreachable or
 * requires another token.
 */
async function fetchFromNode(target, { token = storedToken(), ...options } = {}) {
  const headers = { ...options.headers, ...(token && { authorization: `Bearer ${token}` }) };
  // The URL is relative, because the page can be served under a prefix.
  const url = target.startsWith("/") ? `.${target}` : `status/${target}`;
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  let response;
  let error;
  try {
    response = await fetch(url, { ...options, cache: "no-store", headers, signal });
    if (response.ok) return { text: await response.text() };
    error = await response.json();
  } catch {
    // The error is reported below. A proxy's error page, which is not JSON, also ends here.
  }
  if (typeof error?.error !== "string") {
    const status = response?.ok === false ? ` (status ${response.status})` : "";
    throw new Error(`no response has arrived from the node${status}`);
  }
  // On other paths, 403 means only that the token's scope is too narrow.
  if (response.status === 401 || (response.status === 403 && target === "/whoami"))
    throw new Unauthorized(error);
  return { error };
}

/** Fetches a document in any format, and throws the node's refusal. */
export async function fetchText(target) {
  const { text, error } = await fetchFromNode(target);
  if (error) throw new Refusal(error);
  return text;
}

// The fields that override a conflict. The node explains such a conflict, and then advises the field.
const OVERRIDES = new Map([
  ["adopt", "Give the names to the tenant"],
  ["force", "Take the port"],
]);

/** Sends a change, and returns the response body. Throws the node's refusal. */
export async function send(method, target, fields, condition = {}) {
  const headers = { "content-type": "application/json", prefer: "handling=strict", ...condition };
  const { ok, body } = await request(target, { method, headers, body: JSON.stringify(fields) });
  if (ok) return body;
  if (body.code === "confirmation_required") {
    const confirmed = `${target}${target.includes("?") ? "&" : "?"}confirm=true`;
    throw new ConfirmationRequired(body, () => send(method, confirmed, fields, condition));
  }
  if (body.code === "conflict" && OVERRIDES.has(body.field)) {
    const warnings = [body.error.replace(/^nothing was changed: |;[^;]*$/g, "")];
    const override = () => send(method, target, { ...fields, [body.field]: true }, condition);
    throw new ConfirmationRequired({ ...body, warnings }, override, {
      verb: OVERRIDES.get(body.field),
    });
  }
  if (body.code === "precondition_failed" && condition["if-none-match"])
    throw new Refusal({ error: "this name already exists; to change it, edit it in the list" });
  throw new Refusal(body);
}

/** The condition that an object is still the version that the page shows. */
export const ifUnchanged = ({ etag }) => ({ "if-match": `"${etag}"` });

/**
 * Replaces `current`, or creates the object if that is null. Fails instead of overwriting another
 * version.
 */
export const save = (target, current, fields) =>
  send("PUT", target, fields, current ? ifUnchanged(current) : { "if-none-match": "*" });

/**
 * Deletes `current`. Fails instead of deleting another version, or another object with its name.
 */
export const remove = (target, current) => send("DELETE", target, undefined, ifUnchanged(current));

/** Fetches JSON, as `fetchFromNode` describes. */
export async function request(target, options) {
  const { text, error } = await fetchFromNode(target, options);
  const body = error ?? JSON.parse(text);
  const time = body.now_ms ?? body.time * 1000;
  // Ignore the jitter of the round trip, so that relative times do not jump back and forth.
  if (Math.abs(time - now()) > TIMEOUT_MS) clockOffset = time - Date.now();
  return { ok: !error, body };
}

/** Loads the data of one refresh, and collects what is missing from it. */
export class Loader {
  /** The name of the node that serves the page. */
  node = null;
  /** The reason for each node whose data is missing. */
  missing = new Map();
  errors = new Set();
  /** Why the data may be outdated. */
  warnings = new Set();

  /**
   * Returns the response body, or null if the node responds with an error. The error is reported
   * on the page unless its code is `expected`.
   */
  async get(path, parameters = {}, { maxAge = 0, expected = null } = {}) {
    const [target, token] = [path + queryString(parameters), storedToken()];
    for (const [key, entry] of cache) if (entry.until <= performance.now()) cache.delete(key);
    const { ok, body } = cache.get(target) ?? (await request(target));
    if (ok && maxAge && token === storedToken() && !cache.has(target))
      cache.set(target, { ok, body, until: performance.now() + maxAge });
    if (!parameters.node) this.node = body.node ?? this.node;
    for (const { node, reason, code } of body.missing ?? []) {
      if (reason || !this.missing.has(node)) this.missing.set(node, reason ?? code);
    }
    for (const [at, code] of (body.warning_codes ?? []).entries()) {
      if (CLUSTER_WARNINGS.includes(code)) this.warnings.add(body.warnings[at]);
    }
    // A feature that is turned off is not a failure.
    if (!ok && body.code !== expected && body.code !== "not_implemented") {
      this.errors.add(`Cannot load ${path}: ${body.error} (${body.code})`);
    }
    return ok ? body : null;
  }
}
