// The banners above every view, for hosts that are down, floating addresses without a single holder, and routes that nothing serves.

/** @import { UnservedRoutes } from "../data/availability.js" */
/** @import { FloatingAddress } from "../data/floating.js" */
/** @import { Polled } from "../data/polls.js" */
import { pollUnservedRoutes } from "../data/availability.js";
import { pollFloatingAddresses } from "../data/floating.js";
import { monitorsCluster, readsAllServices, readsServices } from "../data/grants.js";
import { pollHosts } from "../data/hosts.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { plural } from "../format.js";
import { href } from "../router.js";
import { code, link, text } from "./parts.js";

const SERVICES_SHOWN = 3;
const HOSTS_SHOWN = 5;

export function outageBanners() {
  const addresses = readsAllServices(session.identity) ? current(pollFloatingAddresses()).filter(({ isFailing }) => isFailing) : [];
  const services = readsServices(session.identity) ? current(pollUnservedRoutes()) : [];
  const hosts = current(pollHosts()).filter(({ state }) => state === "DOWN").map(({ name }) => name);
  return hosts.length + addresses.length + services.length > 0 && h("section", { key: "outages", class: "outages", "aria-label": "Outages" },
    hosts.length > 0 && hostsBanner(hosts),
    addresses.map(addressBanner),
    services.length > 0 && routesBanner(services));
}

/**
 * Old data stays only while the page as a whole is marked as old.
 * @template T
 * @param {Polled<T[]>} polled
 */
const current = ({ data = [], error }) => (error && !session.watch.error ? [] : data);

const advice = () =>
  monitorsCluster(session.identity) && [" See the ", h("a", { href: href("cluster") }, "hosts"), ", or run ", code("registryctl doctor"), "."];

/** @param {string[]} names */
function hostsBanner(names) {
  const more = names.length - HOSTS_SHOWN;
  return h("p", { key: "hosts", class: "banner bad" },
    names.length === 1
      ? h("b", {}, "The host ", text(names[0]), " is down.")
      : [h("b", {}, `${names.length} hosts are down:`), " ", text(names.slice(0, HOSTS_SHOWN).join(", ")), more > 0 && ` and ${more} more`, "."],
    advice());
}

/** @param {FloatingAddress} floating */
function addressBanner({ address, holders, candidates }) {
  const isSilent = candidates.some(({ isConnected }) => !isConnected);
  return h("p", { key: address, class: "banner bad" },
    holders.length === 0
      ? h("b", {}, isSilent ? "No host that the registry hears from" : "No host", " holds the floating address ", text(address), ".")
      : [h("b", {}, "Several hosts hold the floating address ", text(address), ":"), " ", text(holders.join(", ")), "."],
    advice());
}

/** @param {UnservedRoutes[]} services */
function routesBanner(services) {
  const more = services.length - SERVICES_SHOWN;
  return h("div", { key: "routes", class: "banner bad" },
    services.slice(0, SERVICES_SHOWN).map(({ service, count = 1, problem }) => h("p", { key: service },
      h("b", {}, `Nothing serves ${count === 1 ? "a route" : plural(count, "route")} of `, link("services", service), ":"), " ", text(problem), ".")),
    more > 0 && h("p", {}, h("a", { href: `${href("services")}?${new URLSearchParams({ state: "needs attention" })}` },
      plural(more, "more service")), more === 1 ? " has" : " have", " such a route."));
}
