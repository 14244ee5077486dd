// Maps views to URLs. The route is in the fragment, where a browser keeps names such as ".." unchanged.

import { redraw } from "./redraw.js";

/**
 * @typedef {object} Route
 * @property {string} section The first path segment, or "" if the URL is malformed.
 * @property {string | undefined} name The service or instance.
 * @property {URLSearchParams} query The search text, filters and page number.
 */

/** @returns {Route} */
export function currentRoute() {
  const [, path = "", search] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  const [section, ...rest] = path.split("/");
  const query = new URLSearchParams(search);
  try {
    return { section: section || "services", name: decodeURIComponent(rest.join("/")) || undefined, query };
  } catch {
    return { section: "", name: undefined, query };
  }
}

/**
 * @param {string} section
 * @param {string} [name]
 */
export function href(section, name) {
  return name === undefined ? `#/${section}` : `#/${section}/${encodeURIComponent(name)}`;
}

/**
 * Changes query parameters without a new history entry. An empty value removes a parameter.
 * @param {Record<string, string>} changes
 */
export function setQuery(changes) {
  const { section, name, query } = currentRoute();
  for (const [key, value] of Object.entries(changes)) {
    if (value) query.set(key, value);
    else query.delete(key);
  }
  history.replaceState(null, "", href(section, name) + (query.size ? `?${query}` : ""));
  redraw();
}
