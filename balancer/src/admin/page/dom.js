// Helpers that build and update elements, and format numbers. All text is inserted as text.

/**
 * Returns the element with this id.
 * @param {string} id
 */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Escapes the characters that are invisible or reorder the text around them, as the command line does.
 * @param {string} text
 */
export function printable(text) {
  return text.replace(/(?![\t\n\r])[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, (c) => `\\u{${c.charCodeAt(0).toString(16)}}`);
}

/**
 * Creates an element.
 * @param {string} tag
 * @param {string} className
 * @param {(Node | string)[]} children
 */
export function element(tag, className = "", ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children.map((child) => (typeof child === "string" ? printable(child) : child)));
  return created;
}

/**
 * Sets the text of `node` if it differs, so that a selection survives an update.
 * @param {Node} node
 * @param {string} text
 */
export function setText(node, text) {
  const shown = printable(text);
  if (node.textContent !== shown) node.textContent = shown;
}

/**
 * Replaces the children of `parent` if they differ.
 * @param {Element} parent
 * @param {Element[]} children
 */
export function setChildren(parent, children) {
  const isSame = parent.children.length === children.length && children.every((child, i) => child.isEqualNode(parent.children[i]));
  if (!isSame) parent.replaceChildren(...children);
}

/**
 * Makes the children of `parent` correspond to `items`. An item keeps its element, and with it the focus.
 * @template T
 * @param {HTMLElement} parent
 * @param {T[]} items
 * @param {(item: T) => string} keyOf
 * @param {() => HTMLElement} create
 * @param {(child: HTMLElement, item: T) => void} update
 */
export function syncChildren(parent, items, keyOf, create, update) {
  const keys = new Set(items.map(keyOf));
  /** @type {Map<string, HTMLElement>} */
  const existing = new Map();
  for (const child of /** @type {HTMLElement[]} */ ([...parent.children])) {
    const key = child.dataset.key ?? "";
    if (keys.has(key)) existing.set(key, child);
    else child.remove();
  }
  let next = parent.firstElementChild;
  for (const item of items) {
    const child = existing.get(keyOf(item)) ?? create();
    child.dataset.key = keyOf(item);
    update(child, item);
    if (child === next) next = child.nextElementSibling;
    else parent.insertBefore(child, next);
  }
}

/**
 * Creates a table row with empty cells.
 * @param {[label: string, className: string][]} columns The label is shown at phone width.
 */
export function emptyRow(columns) {
  const cells = columns.map(([label, className]) => {
    const cell = element("td", className);
    if (label) cell.dataset.label = label;
    return cell;
  });
  return element("tr", "", ...cells);
}

/**
 * Sets the contents of each cell of `row`.
 * @param {HTMLElement} row
 * @param {Element[][]} cells
 */
export function fillRow(row, cells) {
  cells.forEach((children, i) => setChildren(row.children[i], children));
}

/**
 * @param {string} text
 * @param {string} [className]
 */
export const span = (text, className) => element("span", className, text);

/** @param {number} value */
export const integer = (value) => Math.round(value).toLocaleString("en");

/**
 * Formats a number with about three significant digits.
 * @param {number} value
 */
export function decimal(value) {
  if (value >= 100) return integer(value);
  if (value >= 10) return value.toFixed(1);
  return value > 0 ? value.toFixed(2).replace(/0$/, "") : "0";
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = ms / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/**
 * @param {number} count
 * @param {string} noun
 */
export const plural = (count, noun) => `${integer(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {Date} time */
export const timeOfDay = (time) => time.toLocaleTimeString("en-GB");
