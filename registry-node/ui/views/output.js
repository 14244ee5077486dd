// The last lines that a service's copies have printed on one host.

/** @import { Placement } from "../data/availability.js" */
/** @import { Output } from "../data/output.js" */
import { allows } from "../data/grants.js";
import { LINES_MAX, pollOutput } from "../data/output.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { compareNames, shellWord, time } from "../format.js";
import { currentRoute, setQuery } from "../router.js";
import { card, code, empty, text, whenLoaded } from "./parts.js";

/**
 * Shows the host in the URL, or else the first one with a problem.
 * @param {string} service
 * @param {Placement[]} placements At least one.
 */
export function outputCard(service, placements) {
  if (!allows(session.identity, "logs", service)) {
    return card("Output", null, empty("To see the output, sign in with a token that has the grant ", code(`logs:${service}`), "."));
  }
  const hosts = [...new Set(placements.map(({ host = "" }) => host))].sort(compareNames);
  const wanted = currentRoute().query.get("host");
  const host = hosts.find((one) => one === wanted) ?? placements.find(({ problem }) => problem)?.host ?? hosts[0];
  // The view must not move to another host while someone reads it.
  if (host !== wanted && hosts.length > 1) queueMicrotask(() => setQuery({ host }));
  const isInstalled = placements.some((placement) => placement.host === host && placement.installed);
  const tools = [
    h("span", { class: "dim hint push" }, `the last ${LINES_MAX} lines on`, hosts.length === 1 && [" ", text(host)]),
    hosts.length > 1 && h("select", { "aria-label": "Host of the output", value: host, onchange: (event) => setQuery({ host: event.target.value }) },
      hosts.map((value) => h("option", { key: value, value }, value))),
  ];
  return card("Output", tools, whenLoaded(pollOutput(service, host), (output) => linesOf(service, output, isInstalled)));
}

/**
 * @param {string} service
 * @param {Output} output
 * @param {boolean} isInstalled
 */
function linesOf(service, { lines, responded }, isInstalled) {
  return [
    !responded && h("p", { key: "silent", class: "stale" }, "The supervisor on this host does not respond.",
      isInstalled && [" The output is also in ", code(`journalctl -u ${shellWord(`flux-run@${service}`)}`), " on the host."]),
    lines.length === 0
      ? responded && empty("The copies on this host have printed nothing.")
      : h("div", { key: "lines", class: "body" },
        h("div", { class: "output", role: "group", "aria-label": "Lines of output", tabindex: 0 },
          h("pre", {}, lines.map((line) => h("span", { class: "line" }, h("span", { class: "dim" }, time(line.atMs), " ", text(line.copy), " | "), text(line.text)))))),
  ];
}
