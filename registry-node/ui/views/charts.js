// Charts of a service's rate, failures and latency, with one line for each version.

/** @import { Child } from "../dom.js" */
/** @import { TrafficList, TrafficPoint, TrafficSummary } from "../data/traffic.js" */
import { pollTraffic } from "../data/traffic.js";
import { h } from "../dom.js";
import { compareNames, latency, percent, perSecond, plural, time, toNumber } from "../format.js";
import { empty, joined, text, whenLoaded } from "./parts.js";

const HISTORY_MS = 15 * 60_000;
/** A shorter history fills only the right part of a chart. */
const SPAN_MIN_MS = 2 * 60_000;
/** The number of line styles in the stylesheet. */
const LINES_MAX = 5;

/** @typedef {{ fromMs?: number, toMs?: number, versions?: string[] }} Options */
/** @typedef {{ name: string, summary: TrafficSummary, points: Map<number, TrafficPoint> }} Line */
/** @typedef {{ from: number, to: number, step: number, now: number }} Period */

/**
 * @typedef {object} Measure
 * @property {string} title
 * @property {number} least The lowest top of the vertical axis.
 * @property {(value: number) => string} format
 * @property {(line: Line, at: number, period: Period) => number | undefined} value Undefined leaves a gap.
 */

/** @type {Measure[]} */
const MEASURES = [
  {
    title: "Rate", least: 1, format: perSecond,
    value: ({ points }, at, { step, now }) => {
      // The last counts of a step arrive up to a second after its end.
      const isKnown = at + step + 1000 <= now && [at - step, at, at + step].some((near) => points.has(near));
      return isKnown ? toNumber(points.get(at)?.attempts) / (step / 1000) : undefined;
    },
  },
  {
    title: "Failed", least: 0.1, format: percent,
    value: ({ points }, at) => {
      const point = points.get(at);
      return point && toNumber(point.failures) / Math.max(1, toNumber(point.attempts));
    },
  },
  { title: "Latency, 95th percentile", least: 1, format: latency, value: ({ points }, at) => points.get(at)?.p95Ms },
];

/**
 * Shows the charts of `service`, by default for all its versions and the last 15 minutes. Times are in Unix milliseconds.
 * @param {string} service
 * @param {Options} options
 * @returns {Child}
 */
export function trafficCharts(service, options = {}) {
  const polled = pollTraffic(service);
  return whenLoaded(polled, (list) => charts(list, options));
}

/**
 * @param {TrafficList} list
 * @param {Options} options
 * @returns {Child}
 */
function charts({ services = [], sinceMs, nowMs, stepMs: step }, { fromMs, toMs, versions }) {
  const now = toNumber(nowMs);
  const to = Math.min(toMs ?? now, now);
  const earliest = Math.max(fromMs ?? 0, now - HISTORY_MS);
  const all = (services[0]?.versions ?? []).map(({ version = "", summary, history = [] }) => {
    const within = history.filter(({ atMs }) => toNumber(atMs) + step > earliest && toNumber(atMs) <= to);
    return { name: version, summary, points: new Map(within.map((point) => [toNumber(point.atMs), point])) };
  }).filter(({ name, points }) => points.size > 0 && (versions?.includes(name) ?? true));
  if (all.length === 0) {
    const since = Math.max(toNumber(sinceMs), now - HISTORY_MS);
    return empty(to < since
      ? "The traffic of this period is no longer known. The leader keeps it for 15 minutes."
      : `No balancer has reported a request since ${time(Math.max(since, earliest))}.`);
  }
  /** @type {(line: Line) => number} */
  const lastSeen = ({ points }) => Math.max(...points.keys());
  const lines = all.toSorted((a, b) => lastSeen(b) - lastSeen(a)).slice(0, LINES_MAX).sort((a, b) => compareNames(a.name, b.name));
  const first = Math.min(...lines.flatMap(({ points }) => [...points.keys()]));
  const from = fromMs === undefined ? Math.min(first, to - SPAN_MIN_MS) : Math.min(first, earliest);
  const steps = Array.from({ length: Math.floor((to - first) / step) + 1 }, (_, index) => first + index * step);
  return h("div", { key: "charts", class: "body" },
    h("div", { class: "charts" }, MEASURES.map((measure) => chart(measure, lines, steps, { from, to, step, now }))),
    h("ul", { class: "versions num", "aria-label": "Versions" },
      lines.map(({ name, summary }, index) => h("li", { key: name, class: `line-${index}` },
        h("svg", { viewBox: "0 0 24 8", "aria-hidden": "true" }, h("path", { d: "M2 4H22" })),
        h("b", {}, name ? text(name) : "no version"),
        to === now && h("span", { class: summary.failing ? "is-bad" : "dim" }, summary.attempts ? figures(summary) : "no requests"))),
      to === now && h("li", { class: "dim push" }, "figures for the last minute"),
      all.length > lines.length && h("li", { class: "dim" }, `${plural(all.length - lines.length, "earlier version is", "earlier versions are")} not shown`)));
}

/**
 * Describes the last minute.
 * @param {TrafficSummary} summary
 */
export function figures({ rate = 0, failureShare = 0, p95Ms }) {
  const parts = [perSecond(rate), `${percent(failureShare)} failed`, p95Ms !== undefined && `p95 ${latency(p95Ms)}`];
  return joined(...parts.map((part) => part && h("span", { class: "figure" }, part)));
}

/**
 * @param {Measure} measure
 * @param {Line[]} lines
 * @param {number[]} steps The start of each step to draw.
 * @param {Period} period
 */
function chart({ title, least, format, value }, lines, steps, period) {
  const { from, to, step } = period;
  const series = lines.map((line) => steps.map((at) => value(line, at, period)));
  const peaks = series.map((values) => Math.max(0, ...values.map((number) => number ?? 0)));
  const top = roundUp(Math.max(least, ...peaks));
  /** @type {(values: (number | undefined)[], asDots: boolean) => string} The dots are the points without neighbours. */
  const path = (values, asDots) => values.map((number, index) => {
    if (number === undefined || asDots !== (values[index - 1] === undefined && values[index + 1] === undefined)) return "";
    const x = (Math.min(steps[index] + step / 2, to) - from) / Math.max(1, to - from);
    const place = `${(x * 100).toFixed(2)} ${(100 - (number / top) * 100).toFixed(2)}`;
    return values[index - 1] === undefined ? `M${place}h0` : `L${place}`;
  }).join("");
  const description = `${title}. Highest values: ${lines.map(({ name }, index) => `${name || "no version"} ${format(peaks[index])}`).join(", ")}`;
  return h("figure", {},
    h("figcaption", {}, title),
    h("div", { class: "scale num", "aria-hidden": "true" }, [top, top / 2, 0].map((tick) => h("span", {}, format(tick)))),
    h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": description },
      h("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }),
      series.map((values, index) => h("g", { class: `line-${index}` },
        h("path", { d: path(values, false) }),
        h("path", { class: "dots", d: path(values, true) })))),
    h("div", { class: "axis num" }, h("span", {}, time(from)), h("span", {}, time(to))));
}

/**
 * Returns the next number whose half is also round.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 3, 4, 6, 8].find((factor) => factor * power >= value) ?? 10);
}
