// Search, filters and paging for long lists. Their state is in the URL.

/** @import { Child } from "../dom.js" */
import { h } from "../dom.js";
import { integer } from "../format.js";
import { currentRoute, setQuery } from "../router.js";
import { button, empty } from "./parts.js";

/** Only one page is in the document, so the cost of a draw does not grow with the catalog. */
const PAGE_SIZE = 50;

/** Returns the lower-case words of the search. */
export function searchTerms() {
  return (currentRoute().query.get("q") ?? "").toLowerCase().split(/\s+/).filter(Boolean);
}

/** @param {string} label */
export function searchBox(label) {
  return h("input", {
    type: "search", class: "search", "aria-label": label, placeholder: label, "aria-keyshortcuts": "/",
    autocomplete: "off", spellcheck: "false", value: currentRoute().query.get("q") ?? "",
    oninput: (event) => setQuery({ q: event.target.value, page: "" }),
  });
}

/**
 * Applies the selected filter, and returns the remaining items and the buttons that select a filter.
 * @template T
 * @param {T[]} items
 * @param {Record<string, (item: T) => boolean>} filters By label.
 */
export function filtered(items, filters) {
  const wanted = currentRoute().query.get("state");
  const choices = Object.entries(filters).map(([label, test]) => ({ label, items: items.filter(test) }));
  const all = { label: "all", items };
  const selected = choices.find(({ label }) => label === wanted) ?? all;
  const chips = h("div", { key: "chips", class: "chips", role: "group", "aria-label": "Filter by state" },
    [all, ...choices].map((choice) => (choice.items.length > 0 || choice === selected || choice === all) && h("button", {
      key: choice.label, type: "button", "aria-pressed": String(choice === selected),
      onclick: () => setQuery({ state: choice === all ? "" : choice.label, page: "" }),
    }, choice.label, " ", h("span", { class: "dim num" }, integer(choice.items.length)))));
  return { shown: selected.items, chips };
}

/**
 * Shows the current page of `items`, and the buttons for the other pages.
 * @template T
 * @param {T[]} items
 * @param {string} noun
 * @param {(page: T[]) => Child} show
 * @returns {Child}
 */
export function paged(items, noun, show, size = PAGE_SIZE) {
  if (items.length === 0) {
    return empty(`No ${noun} matches. `, button("Clear search and filters", () => setQuery({ q: "", state: "", version: "", page: "" })));
  }
  const last = Math.ceil(items.length / size);
  const page = Math.min(last, Math.max(1, Math.floor(Number(currentRoute().query.get("page")) || 1)));
  const start = (page - 1) * size;
  const rows = items.slice(start, start + size);
  /** @type {(label: string, to: number) => Child} */
  const turn = (label, to) => {
    const exists = to >= 1 && to <= last;
    // A disabled button would lose the keyboard focus.
    return h("button", { type: "button", "aria-disabled": String(!exists), onclick: () => exists && setQuery({ page: to > 1 ? String(to) : "" }) }, label);
  };
  return [
    show(rows),
    last > 1 && h("div", { key: "pager", class: "pager" },
      h("span", { class: "dim num grow" }, `${integer(start + 1)}–${integer(start + rows.length)} of ${integer(items.length)}`),
      turn("Previous", page - 1),
      turn("Next", page + 1)),
  ];
}
