// Builds and updates elements. Strings only ever become text nodes or attribute values.
// The inspector also serves this module, so it must not import another.

/** Control characters, line separators and bidirectional controls, which could disguise a text. */
export const INVISIBLE = /[\p{Cc}\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;

/** Replaces each invisible character with its escape sequence. */
export const visible = (value) =>
  String(value).replace(
    INVISIBLE,
    (sign) => `\\u${sign.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );

const isPresent = (value) => value !== null && value !== undefined && value !== false;

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (isPresent(value)) element.setAttribute(name, value === true ? "" : value);
  }
  // A highlighted body can have more children than one call accepts as arguments.
  for (const child of children.flat(Infinity)) {
    if (isPresent(child)) element.append(child instanceof Node ? child : visible(child));
  }
  return element;
}

/**
 * Creates an HTML element. Attributes and children that are null or false are left out. A string
 * has its invisible characters escaped, so pass a `Text` node to keep line breaks.
 */
export const h = (tag, attributes, ...children) =>
  fill(document.createElement(tag), attributes, children);

/** Creates an SVG element. */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

export const soft = (...text) => h("span", { class: "soft" }, text);

export const empty = (...text) => h("p", { class: "empty" }, text);

export const notice = (color, text) => h("p", { class: `notice ${color}` }, text);

export const byId = (id) => document.getElementById(id);

/**
 * Makes the content of `target` equal to that of `source`. Existing nodes are reused, so that a
 * refresh keeps the focus, the selection and the scroll position.
 */
export function patch(target, source) {
  const focused = document.activeElement;
  const unused = Map.groupBy(target.childNodes, nodeKey);
  const wanted = [...source.childNodes].map((node) => [node, unused.get(nodeKey(node))?.shift()]);
  for (const old of [...unused.values()].flat()) old.remove();
  wanted.forEach(([node, old], at) => {
    const occupant = target.childNodes[at] ?? null;
    if (old !== occupant) target.insertBefore(old ?? node, occupant);
    if (old instanceof Element) patchElement(old, node);
    else if (old && old.data !== node.data) old.data = node.data;
  });
  // Moving an element takes the focus from it.
  if (focused !== document.activeElement) focused?.focus({ preventScroll: true });
}

/** Identifies a node among its siblings, so that no link or button is reused for another object. */
function nodeKey(node) {
  if (node.nodeName === "A" && node.matches(".name")) return node.href;
  if (!node.matches?.("tbody > tr, li")) return node.nodeName;
  const [link, button] = [node.querySelector("a"), node.querySelector("button")];
  return `${node.nodeName} ${link?.href} ${button?.ariaLabel}`;
}

function patchElement(old, element) {
  // A field is overwritten only when the view changes its value, and never while it is being
  // edited.
  const isReset = old instanceof HTMLInputElement && old.defaultValue !== element.defaultValue;
  const { value } = element;
  for (const name of old.getAttributeNames()) {
    if (!element.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const attribute of element.attributes) {
    if (old.getAttribute(attribute.name) !== attribute.value)
      old.setAttribute(attribute.name, attribute.value);
  }
  old.redraw = element.redraw;
  old.onclick = element.onclick;
  patch(old, element);
  if ((isReset || old instanceof HTMLSelectElement) && old !== document.activeElement)
    old.value = value;
}
