// Recent samples of the counters, and the tiles and chart that are computed from them.

import { byId, decimal, integer, plural, setText } from "./dom.js";

/** @typedef {import("./api.js").Overview} Overview */
/** @typedef {import("./api.js").Endpoint} Endpoint */
/** @typedef {{at: number, traffic: import("./api.js").Traffic, retries: number, endpoints: Map<string, Endpoint>}} Sample */

/** Two minutes, at one sample a second. */
const SAMPLES_MAX = 121;

/** The number of intervals over which rates, and latencies, are averaged. */
const RATE_WINDOW = 5;
export const LATENCY_WINDOW = 10;

/** @type {Sample[]} Oldest first. */
const samples = [];

/** @param {Record<string, number>} counts */
export const total = (counts) => Object.values(counts).reduce((sum, count) => sum + count, 0);

/** @param {{traffic: import("./api.js").Traffic}} sample */
const failures = (sample) => sample.traffic.by_class["5xx"] ?? 0;

/** @param {Overview} overview */
export function addSample(overview) {
  const endpoints = new Map(overview.endpoints.map((endpoint) => [endpoint.id, endpoint]));
  samples.push({ at: performance.now(), traffic: overview.traffic, retries: total(overview.retries), endpoints });
  if (samples.length > SAMPLES_MAX) samples.shift();
  // Only the latest samples need the endpoints.
  samples.at(-LATENCY_WINDOW - 2)?.endpoints.clear();
}

export function clearSamples() {
  samples.length = 0;
}

/**
 * Returns how much a counter has grown in the last `intervals`, and in how many seconds. Samples without the counter, or
 * from before it restarted, are skipped.
 * @param {(sample: Sample) => number | undefined} counter
 * @param {number} intervals
 */
export function increase(counter, intervals) {
  const last = samples[samples.length - 1];
  const end = counter(last) ?? 0;
  const first = samples.slice(-intervals - 1).find((sample) => (counter(sample) ?? Infinity) <= end) ?? last;
  return { amount: end - (counter(first) ?? 0), seconds: (last.at - first.at) / 1000 };
}

/** @param {(sample: Sample) => number | undefined} counter */
export function perSecond(counter) {
  const { amount, seconds } = increase(counter, RATE_WINDOW);
  return seconds > 0 ? amount / seconds : 0;
}

/**
 * Estimates a quantile of the recent request durations, in milliseconds, by interpolating within a bucket.
 * @param {number} fraction
 */
function quantile(fraction) {
  const before = samples[Math.max(0, samples.length - 1 - LATENCY_WINDOW)].traffic;
  const after = samples[samples.length - 1].traffic;
  const rank = fraction * (after.requests - before.requests);
  if (rank <= 0) return "–";
  let seconds = 0;
  let below = 0;
  for (const [i, bucket] of after.durations.entries()) {
    const count = bucket.count - (before.durations[i]?.count ?? 0);
    if (count >= rank) {
      seconds += ((bucket.le_seconds - seconds) * (rank - below)) / (count - below);
      break;
    }
    [seconds, below] = [bucket.le_seconds, count];
  }
  return milliseconds(seconds * 1000);
}

/** @param {number} ms */
export const milliseconds = (ms) => (ms >= 10 ? integer(ms) : ms.toFixed(1));

/** @param {Overview} overview */
export function showTraffic(overview) {
  const rate = perSecond((sample) => sample.traffic.requests);
  const failedShare = rate > 0 ? perSecond(failures) / rate : 0;
  const texts = {
    rate: decimal(rate),
    "rate-sub": `${integer(overview.traffic.requests)} since start`,
    failed: (100 * failedShare).toFixed(failedShare > 0 && failedShare < 0.1 ? 2 : 0),
    "failed-sub": `${integer(failures(overview))} since start`,
    p50: quantile(0.5),
    p99: `99 %: ${quantile(0.99)} ms`,
    flight: integer(overview.in_flight),
    "flight-sub": `on ${plural(overview.connections, "connection")}`,
    retries: decimal(perSecond((sample) => sample.retries)),
    "retries-sub": `${integer(total(overview.retries))} since start`,
    ejections: integer(overview.ejections),
    "ejections-sub": `${integer(overview.endpoints_by_state.ejected)} ejected now`,
  };
  for (const [id, text] of Object.entries(texts)) setText(byId(id), text);
  byId("failed").className = failedShare > 0 ? "is-bad" : "";
  drawChart();
}

function drawChart() {
  /** @param {(sample: Sample) => number} counter */
  const rates = (counter) =>
    samples.slice(1).map((sample, i) => (1000 * Math.max(0, counter(sample) - counter(samples[i]))) / Math.max(1, sample.at - samples[i].at));
  const all = rates((sample) => sample.traffic.requests);
  const failed = rates(failures);
  const highest = Math.max(1, ...all);
  const step = 10 ** Math.floor(Math.log10(highest)) / 2;
  const top = Math.ceil(highest / step) * step;
  const left = SAMPLES_MAX - all.length;
  /** @param {number[]} values */
  const line = (values) => values.map((value, i) => `${i ? "L" : "M"}${left + i} ${(100 - (100 * value) / top).toFixed(2)}`).join("");
  byId("all").setAttribute("d", line(all));
  byId("under").setAttribute("d", all.length ? `${line(all)}V100H${left}Z` : "");
  byId("bad").setAttribute("d", failed.some((value) => value > 0) ? line(failed) : "");
  setText(byId("top"), `top line: ${decimal(top)}/s`);
}
