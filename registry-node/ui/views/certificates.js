// The automatic certificates, with the names that need attention first.

/** @import { Certificate } from "../data/certificates.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { Page, Tone } from "./parts.js" */
import { loadCertificates } from "../data/certificates.js";
import { session } from "../data/session.js";
import { compareNames } from "../format.js";
import { filtered, paged, searchBox, searchTerms } from "./list.js";
import { card, clock, code, empty, heading, pill, table, text, whenLoaded } from "./parts.js";

/** @type {Record<Certificate["state"], Tone>} In order of urgency. */
const TONES = { missing: "bad", failing: "warn", excluded: "warn", ordering: "busy", valid: "good", unused: "calm" };
const STATES = Object.keys(TONES);

/** @returns {Page} */
export function certificatesPage() {
  /** @type {Polled<Certificate[]>} */
  const polled = session.polls.get("certificates", { everyMs: 2000, load: loadCertificates });
  const [all, terms] = [polled.data ?? [], searchTerms()];
  const found = all
    .filter(({ name, lastError = "" }) => terms.every((term) => `${name} ${lastError}`.toLowerCase().includes(term)))
    .sort((a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state) || compareNames(a.name, b.name));
  const { shown, chips } = filtered(found, Object.fromEntries(STATES.map((state) => [state, (entry) => entry.state === state])));
  const facts = ["The balancers order a certificate for each host of a route. ", code("registryctl certs renew NAME"), " orders one at once."];
  return {
    title: "Certificates",
    content: [
      heading("Certificates", { facts, actions: all.length > 0 && searchBox("Search name, error") }),
      card("Names", all.length > 0 && chips, whenLoaded(polled, () => all.length > 0
        ? paged(shown, "name", rows)
        : empty("No name has an automatic certificate. Give the balancers ", code("acme"), " and a listener with ", code("tls: { auto: true }"), ", and add a route with a host."))),
    ],
  };
}

/** @param {Certificate[]} entries */
function rows(entries) {
  return table(entries, ({ key }) => key, [
    { title: "Name", kind: "id", cell: ({ name }) => text(name) },
    { title: "State", cell: ({ state }) => pill(TONES[state], state) },
    { title: "Expires", cell: ({ expiresMs }) => (expiresMs ? clock(expiresMs) : "–") },
    { title: "Next attempt", cell: ({ nextAttemptMs }) => (nextAttemptMs ? clock(nextAttemptMs) : "–") },
    { title: "Last error", kind: "wide", cell: ({ lastError }) => text(lastError) },
  ]);
}
