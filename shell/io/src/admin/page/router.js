// The fragment of the URL holds the whole state of the page: #/section/name?parameters

/**
 * Builds a query string without the empty parameters. The status API does not read `+` as a space.
 */
export function queryString(parameters) {
  const pairs = Object.entries(parameters).filter(([, value]) => value);
  // The cursors of the tunnel list contain colons, and are not percent-decoded.
  const encode = (text) => encodeURIComponent(text).replaceAll("%3A", ":");
  return pairs
    .map(([name, value], at) => `${at ? "&" : "?"}${encode(name)}=${encode(value)}`)
    .join("");
}

/** Returns the link to a view. It always starts with `#`, whatever the name. */
export const href = (section, name = "", parameters = {}) =>
  `#/${section}${name && `/${encodeURIComponent(name)}`}${queryString(parameters)}`;

export function currentRoute() {
  const [, section = "", name = "", query = ""] =
    /^#\/([^/?]*)\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  // Unlike decodeURIComponent, URLSearchParams accepts malformed escapes.
  const decoded = new URLSearchParams(`name=${name.replace(/[+&]/g, encodeURIComponent)}`).get(
    "name",
  );
  return { section, name: decoded, query: Object.fromEntries(new URLSearchParams(query)) };
}

/** Returns the link to the current view with some parameters changed. */
export function hrefWith(changes) {
  const { section, name, query } = currentRoute();
  return href(section, name, { ...query, ...changes });
}

/** Goes to a view from the next refresh on. Unlike a link, this leaves a dialog open. */
export function navigate(link) {
  if (link !== location.hash) history.pushState(null, "", link);
}
