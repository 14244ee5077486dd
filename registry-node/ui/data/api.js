// Sends requests to the REST API of the node that served the page.

/** Longer than the 4 s that a node waits for a leader. */
const TIMEOUT_MS = 8000;

const BASE = new URL("../../v1/", import.meta.url).href;

/** An error response, or the code `UNREACHABLE` if there was no response. */
export class ApiError extends Error {
  /**
   * @param {string} code
   * @param {string} message
   * @param {{ status?: number, hadNoEffect?: boolean }} details
   */
  constructor(code, message, { status = 0, hadNoEffect = false } = {}) {
    super(message);
    this.code = code;
    this.status = status;
    this.hadNoEffect = hadNoEffect;
  }

  /** @param {unknown} error */
  static from(error) {
    return error instanceof ApiError ? error : new ApiError("UNREACHABLE", "the registry node did not respond");
  }
}

let token = "";
/** @type {(error: ApiError) => void} */
let onUnauthenticated = () => {};

/**
 * Sets the token of all later requests, and the function to call when the node rejects it.
 * @param {string} secret
 * @param {(error: ApiError) => void} onRejected
 */
export function useToken(secret, onRejected) {
  token = secret;
  onUnauthenticated = onRejected;
}

/**
 * A template tag that percent-encodes the values in a path.
 * @param {TemplateStringsArray} parts
 * @param {string[]} values
 */
export function path(parts, ...values) {
  return String.raw(parts, ...values.map(encodeURIComponent));
}

/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {object} [body]
 * @property {AbortSignal} [signal]
 * @property {string} [accept]
 * @property {number} [timeoutMs] Used by `call` only.
 */

/**
 * Sends a request and returns a successful response, whose body is unread.
 * @param {string} target The path after `/v1/`, and the query.
 * @param {Options} options
 */
export async function send(target, { method = "GET", body, signal, accept = "application/json" }) {
  // A browser resolves dot segments, even encoded ones, so the request would address something else.
  if (/\/\.\.?(\/|$)/.test(target.replace(/\?.*/s, ""))) {
    throw new ApiError("INVALID", 'a browser cannot address the names "." and ".."; use registryctl', { hadNoEffect: true });
  }
  const headers = new Headers({ accept });
  if (token) headers.set("authorization", `Bearer ${token}`);
  if (body) headers.set("content-type", "application/json");
  const rejected = onUnauthenticated;
  const response = await fetch(BASE + target, { method, headers, signal, cache: "no-store", body: JSON.stringify(body) });
  if (response.ok) return response;
  const { status } = response;
  const problem = await response.json().catch(() => null);
  // A response without a code comes from a proxy in front of the node.
  const error = problem?.code
    ? new ApiError(problem.code, problem.detail, { status, hadNoEffect: problem.had_no_effect })
    : new ApiError("UNREACHABLE", `the request failed with HTTP status ${status}`, { status });
  if (status === 401) rejected(error);
  throw error;
}

/**
 * Sends a request and returns its JSON response. Throws only `ApiError`.
 * @param {string} target
 * @param {Options} options
 * @returns {Promise<any>}
 */
export async function call(target, options = {}) {
  const timeout = AbortSignal.timeout(options.timeoutMs ?? TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, timeout]) : timeout;
  try {
    return await (await send(target, { ...options, signal })).json();
  } catch (error) {
    throw ApiError.from(error);
  }
}

/** Returns the node's metrics in Prometheus's text format. */
export async function readMetrics() {
  return (await send("../metrics", { signal: AbortSignal.timeout(TIMEOUT_MS), accept: "text/plain" })).text();
}

/** @param {number} ms */
export function sleep(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
