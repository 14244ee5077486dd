// Reads the replicated tables whose rows are JSON.

import { call } from "./api.js";

/**
 * Returns the rows whose keys start with `prefix`. A value that is not JSON becomes an empty object.
 * @param {string} table
 */
export async function loadRows(table, prefix = "") {
  /** @type {Map<string, any>} */
  const rows = new Map();
  let page = { more: true, cursor: "", resetRows: false, rows: /** @type {any[]} */ ([]) };
  while (page.more) {
    page = await call(`tables/${table}/rows?${new URLSearchParams({ prefix, cursor: page.cursor })}`);
    if (page.resetRows) rows.clear();
    for (const { key, value = "", deleted } of page.rows ?? []) {
      if (deleted) rows.delete(key);
      else rows.set(key, decode(value));
    }
  }
  return rows;
}

/** @param {string} base64 */
function decode(base64) {
  try {
    return JSON.parse(new TextDecoder().decode(Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0)))) ?? {};
  } catch {
    return {};
  }
}
