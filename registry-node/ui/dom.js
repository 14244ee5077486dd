// Describes elements and updates the document to match. Elements are reused, so focus and selections survive an
// update. Strings only ever become text nodes or attribute values, never markup.

/**
 * @typedef {object} View
 * @property {string} tag
 * @property {Props} props
 * @property {(View | string)[]} children
 */
/**
 * Attributes, and also: `key`, which identifies an element among its siblings; `on…` event handlers; the `value` and
 * `checked` of a control; and `--…` CSS variables. `false` and `undefined` omit an attribute.
 * @typedef {Record<string, string | number | boolean | undefined | ((event: any) => void)>} Props
 */
/** @typedef {View | string | false | null | undefined | Children} Child */
/** @typedef {Child[]} Children */

const SVG_TAGS = new Set(["svg", "g", "path"]);

/** @type {WeakMap<Node, View>} */
const rendered = new WeakMap();

/**
 * Escapes the characters that are invisible or reorder the text around them, as the command line does.
 * @param {string} text
 */
export function printable(text) {
  return text.replace(/(?![\t\n\r])[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, (c) => `\\u{${c.charCodeAt(0).toString(16)}}`);
}

/**
 * Describes an element. Empty children are left out.
 * @param {string} tag
 * @param {Props} props
 * @param {Children} children
 * @returns {View}
 */
export function h(tag, props = {}, ...children) {
  return { tag, props, children: flatten(children) };
}

/**
 * @param {Children} children
 * @returns {(View | string)[]}
 */
function flatten(children) {
  return children.flatMap((child) => (Array.isArray(child) ? flatten(child) : child ? [child] : []));
}

/**
 * Makes the children of `parent` match `children`.
 * @param {Element} parent
 * @param {Children} children
 */
export function render(parent, ...children) {
  patchChildren(parent, flatten(children));
}

/**
 * Returns a value that is equal for a view and the nodes that it may reuse.
 * @param {View | string} view
 */
function identity(view) {
  return typeof view === "string" ? "#text" : `${view.tag} ${view.props.key ?? ""}`;
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} views
 */
function patchChildren(parent, views) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) {
    const view = rendered.get(node);
    const id = view ? identity(view) : node.nodeName;
    if (!unused.get(id)?.push(node)) unused.set(id, [node]);
  }
  const nodes = views.map((view) => patch(unused.get(identity(view))?.shift(), view));
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {ChildNode | undefined} node
 * @param {View | string} view
 * @returns {ChildNode}
 */
function patch(node, view) {
  if (typeof view === "string") {
    const text = printable(view);
    if (node && node.nodeValue !== text) node.nodeValue = text;
    return node ?? document.createTextNode(text);
  }
  const element = node instanceof HTMLElement || node instanceof SVGElement ? node : create(view.tag);
  const before = rendered.get(element)?.props ?? {};
  rendered.set(element, view);
  // A select needs its options before its value.
  patchChildren(element, view.children);
  for (const name of Object.keys({ ...before, ...view.props })) {
    if (name !== "key" && before[name] !== view.props[name]) setProp(element, name, view.props[name]);
  }
  return element;
}

/** @param {string} tag */
function create(tag) {
  return SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
}

/**
 * @param {HTMLElement | SVGElement} element
 * @param {string} name
 * @param {Props[string]} value
 */
function setProp(element, name, value) {
  if (name.startsWith("on") || name === "checked") {
    Reflect.set(element, name, value ?? null);
  } else if (name === "value") {
    // Assigning the current value would move the caret.
    if (Reflect.get(element, name) !== value || element.localName === "option") Reflect.set(element, name, value ?? "");
  } else if (name.startsWith("--")) {
    element.style.setProperty(name, String(value ?? ""));
  } else if (value === undefined || value === false) {
    element.removeAttribute(name);
  } else if (name === "title" || name === "aria-label" || name === "placeholder") {
    element.setAttribute(name, printable(String(value)));
  } else {
    element.setAttribute(name, value === true ? "" : String(value));
  }
}
