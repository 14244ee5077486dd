// Calls to the admin API, the token for them, and the fields of the responses that the page uses.

/**
 * @typedef {object} Endpoint
 * @property {string} id
 * @property {string} service
 * @property {string} address
 * @property {string} base_path
 * @property {string} state
 * @property {string} why
 * @property {boolean} in_rotation
 * @property {number} weight
 * @property {number} in_flight
 * @property {number} served
 * @property {number} errors
 * @property {number} responses
 * @property {number} response_time_ms
 */

/** @typedef {{instances: string, percent: number, is_mirror: boolean, endpoints: number, in_rotation: number}} Target */

/** @typedef {{name: string, source: string, owner?: string, problem?: string, conditions: string[], takes: string, options: string[], paused?: string[], targets: Target[]}} Route */

/**
 * @typedef {object} Traffic
 * @property {number} requests
 * @property {Record<string, number>} by_class
 * @property {Record<string, {requests: number, errors: number}>} by_route
 * @property {{le_seconds: number, count: number}[]} durations
 */

/**
 * @typedef {object} Overview
 * @property {string} name
 * @property {string} version
 * @property {string} strategy
 * @property {number} uptime_ms
 * @property {boolean} ready
 * @property {boolean} draining
 * @property {number} revision
 * @property {number | null} age_ms
 * @property {{connected: boolean, endpoint: string, transport: string, access_error: string | null}} registry
 * @property {Traffic} traffic
 * @property {number} connections
 * @property {number} in_flight
 * @property {number} in_rotation
 * @property {Record<string, number>} retries
 * @property {number} ejections
 * @property {Record<string, number>} endpoints_by_state
 * @property {Endpoint[]} endpoints
 * @property {number} endpoints_left_out
 * @property {Route[]} routes
 * @property {number} routes_left_out
 */

/**
 * @typedef {object} Explanation
 * @property {string} outcome
 * @property {string} why
 * @property {{name: string, source: string, owner?: string, why: string}} [route]
 * @property {{name: string, source: string, why: string}[]} routes_passed_over
 * @property {string} [picked]
 * @property {{id: string, service: string, verdict: string, why: string}[]} endpoints
 */

const TIMEOUT_MS = 5000;
const TOKEN_KEY = "balancer-admin-token";

/** A response with an error status. The message is the problem's detail. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} detail
   */
  constructor(status, detail) {
    super(detail);
    this.status = status;
  }
}

/** The token, or empty. Session storage keeps it across reloads of this tab, unless the browser blocks storage. */
let token = "";
try {
  token = sessionStorage.getItem(TOKEN_KEY) ?? "";
} catch {
  // The user signs in after each reload.
}

export const hasToken = () => token !== "";

/** @param {string} value The token, or empty to forget it. */
export function setToken(value) {
  token = value;
  try {
    if (value) sessionStorage.setItem(TOKEN_KEY, value);
    else sessionStorage.removeItem(TOKEN_KEY);
  } catch {
    // The token lasts until the next reload.
  }
}

/** @param {string} path */
async function get(path) {
  const headers = new Headers(token ? { authorization: `Bearer ${token}` } : {});
  const response = await fetch(path, { headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.ok) return response.json();
  const problem = await response.json().catch(() => ({}));
  throw new ApiError(response.status, problem.detail ?? `the balancer responded with ${response.status}`);
}

/** @returns {Promise<Overview>} */
export const fetchOverview = () => get("/v1/overview");

/**
 * @param {[string, string][]} parameters
 * @returns {Promise<Explanation>}
 */
export function fetchExplanation(parameters) {
  // URLSearchParams would write a space as "+", which the API reads literally.
  return get(`/v1/explain?${parameters.map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join("&")}`);
}
