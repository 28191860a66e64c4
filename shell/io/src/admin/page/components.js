// The building blocks of the views.

import { now } from "./api.js";
import { empty, h, soft } from "./dom.js";
import { count, dateAndTime, duration, NONE, words } from "./format.js";
import { currentRoute, href, hrefWith } from "./router.js";

// The color of each state and event. All others are neutral.
const TONES = {
  good: [
    "ok",
    "online",
    "alive",
    "available",
    "connected",
    "healthy",
    "resumed",
    "valid",
    "ready",
    "active",
  ],
  warn: [
    "slow",
    "paused",
    "suspect",
    "leaving",
    "flapping",
    "ejected",
    "rejected",
    "pending",
    "draining",
    "not_ready",
  ],
  bad: [
    "failing",
    "failed",
    "offline",
    "unhealthy",
    "dead",
    "disconnected",
    "refused",
    "expired",
    "revoked",
    "suspended",
  ],
};

export const tone = (state) =>
  Object.keys(TONES).find((name) => TONES[name].includes(state)) ?? "soft";

export const badge = (state, color = tone(state)) =>
  h("span", { class: `badge ${color}` }, words(state));

/** A second line in a table cell. */
export const detail = (text) => text && h("span", { class: "detail" }, text);

export const heading = (title, ...rest) =>
  h("div", { class: "heading" }, h("h1", { tabindex: -1 }, title), rest);

export const card = (title, aside, ...content) =>
  h(
    "section",
    { class: "card", "aria-label": title },
    h("header", {}, h("h2", {}, title), aside),
    content,
  );

export const endpointLink = (name, protocol) =>
  h(
    "a",
    { class: "name", href: href("endpoints", name, { protocol: protocol !== "http" && protocol }) },
    name,
    protocol && protocol !== "http" && soft(` (${protocol})`),
  );

export const nodeLink = (name) => h("a", { class: "name", href: href("nodes", name) }, name);

/** Joins `items` with commas, and mentions how many of `total` are left out. */
export function commaList(items, total = items.length, more = null) {
  const rest = total > items.length && `${count(total - items.length)} more`;
  const tail = rest && [" and ", more ? h("a", { href: more }, rest) : rest];
  return items.length > 0 ? [items.map((item, at) => [at > 0 && ", ", item]), tail] : NONE;
}

/** Shows a time relative to now, with the exact time as a tooltip. */
export function relativeTime(ms) {
  if (!ms) return NONE;
  const seconds = (ms - now()) / 1000;
  return h(
    "time",
    { title: dateAndTime(ms) },
    seconds > 2 ? `in ${duration(seconds)}` : `${duration(-seconds)} ago`,
  );
}

/** A key figure. It is a link if `link` is set. */
export const tile = ({ label, value, note, link }) =>
  h(
    link ? "a" : "div",
    { class: "card tile", href: link },
    h("span", { class: "soft" }, label),
    h("strong", {}, value),
    h("span", { class: "soft" }, note),
  );

/** A list of labeled values. */
export const facts = (entries) =>
  h(
    "dl",
    { class: "facts" },
    Object.entries(entries).map(([label, value]) =>
      h("div", {}, h("dt", {}, label), h("dd", {}, value ?? NONE)),
    ),
  );

/**
 * A table, or `nothing` if there are no rows. Each column has a `label` and a `cell` function, and
 * optionally a `kind` (CSS classes such as number, prose or fluid) and a `sort` key. The roles are
 * explicit, because the phone layout would otherwise hide the structure from screen readers.
 */
export function table(columns, rows, nothing, sorting = null) {
  if (!rows) return empty("Not available.");
  if (rows.length === 0) return empty(nothing);
  const cell = (column, row) =>
    h(
      "td",
      { role: "cell", class: column.kind, "data-label": column.label },
      h("div", {}, column.cell(row) ?? NONE),
    );
  return h(
    "div",
    { class: "scroll" },
    h(
      "table",
      { role: "table" },
      h(
        "thead",
        {},
        h(
          "tr",
          { role: "row" },
          columns.map((column) => columnHeader(column, sorting)),
        ),
      ),
      h(
        "tbody",
        {},
        rows.map((row) =>
          h(
            "tr",
            { role: "row" },
            columns.map((column) => cell(column, row)),
          ),
        ),
      ),
    ),
  );
}

function columnHeader({ label, kind, sort }, sorting) {
  const attributes = { role: "columnheader", scope: "col", class: kind };
  if (!sort || !sorting) return h("th", attributes, label);
  const isActive = sorting.sort === sort;
  const isAscending = sorting.order === "asc";
  const link = hrefWith({ sort, order: isActive && (isAscending ? "desc" : "asc"), offset: null });
  const order = isActive && (isAscending ? "ascending" : "descending");
  return h("th", { ...attributes, "aria-sort": order }, h("a", { href: link }, label));
}

/**
 * The footer of a paged list. `links` maps a label to the parameters that it changes, or to false.
 */
export function pager(summary, links) {
  const link = ([label, changes]) => changes && h("a", { href: hrefWith(changes) }, label);
  return (
    Object.values(links).some(Boolean) &&
    h(
      "nav",
      { class: "pager", "aria-label": "Pages" },
      soft(summary),
      Object.entries(links).map(link),
    )
  );
}

/** The footer of a list with a cursor, which the parameter `name` holds. */
export const cursorPager = (list, name = "after") =>
  list &&
  pager(list.total && `${count(list.total)} in total`, {
    "First page": currentRoute().query[name] && { [name]: null },
    "Next page": list.next && { [name]: list.next },
  });

/** A form whose fields are parameters of the current view. */
export const filters = (...fields) =>
  h("form", { class: "filters", "data-action": "filter" }, fields);

export const searchField = (name, label) =>
  h("input", {
    type: "search",
    name,
    value: currentRoute().query[name] ?? "",
    placeholder: label,
    "aria-label": label,
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    maxlength: 128,
  });

/** A menu. `options` is a list of values and their labels, and starts with the default. */
export const selectField = (name, label, options) =>
  h(
    "select",
    { name, "aria-label": label },
    options.map(([value, text]) =>
      h("option", { value, selected: currentRoute().query[name] === value }, text),
    ),
  );
