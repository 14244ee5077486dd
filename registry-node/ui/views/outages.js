// The banners above every view, for hosts that are down, floating addresses without a single holder, and failing services.

/** @import { FloatingAddress } from "../data/floating.js" */
/** @import { ServiceState } from "../data/states.js" */
import { pollFloatingAddresses } from "../data/floating.js";
import { monitorsCluster, readsAllServices, readsServices } from "../data/grants.js";
import { pollHosts } from "../data/hosts.js";
import { session } from "../data/session.js";
import { pollStates } from "../data/states.js";
import { h } from "../dom.js";
import { duration, plural } from "../format.js";
import { href } from "../router.js";
import { code, link, text } from "./parts.js";

const SERVICES_SHOWN = 3;
const HOSTS_SHOWN = 5;

/** Trouble stays visible while there is no news, with its age. */
export function outageBanners() {
  const floating = readsAllServices(session.identity) ? pollFloatingAddresses() : undefined;
  const states = readsServices(session.identity) ? pollStates() : undefined;
  const known = pollHosts();
  const hosts = (known.data ?? []).filter(({ state }) => state === "DOWN").map(({ name }) => name);
  const failing = [...(states?.data?.values() ?? [])].filter(({ state, alertsOff }) => state === "FAILING" && !alertsOff);
  const { true: unbalanced, false: services } = Object.groupBy(failing, ({ problems }) => String(problems?.[0].cause === "NO_BALANCER"));
  const banners = [
    hosts.length > 0 && hostsBanner(hosts),
    ...(floating?.data ?? []).filter(({ isFailing }) => isFailing).map(addressBanner),
    unbalanced && h("p", { key: "balancers", class: "banner bad" }, h("b", {}, "No balancer is connected, so no request is served."), advice()),
    services && servicesBanner(services),
  ].filter(Boolean);
  const oldest = Math.min(...[known, floating, states].map((polled) => (polled?.isOld ? polled.at : Infinity)));
  return banners.length > 0 && h("section", { key: "outages", class: "outages", "aria-label": "Outages" }, banners,
    oldest < Infinity && h("p", { key: "age", class: "stale" }, `This is the last known state, from ${duration(Date.now() - oldest)} ago.`));
}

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

/** @param {ServiceState[]} services */
function servicesBanner(services) {
  const more = services.length - SERVICES_SHOWN;
  return h("div", { key: "services", class: "banner bad" },
    services.slice(0, SERVICES_SHOWN).map(({ service, problems }) => h("p", { key: service },
      h("b", {}, link("services", service), " is failing:"), " ", text(problems?.[0].message), ".")),
    more > 0 && h("p", {}, h("a", { href: `${href("services")}?${new URLSearchParams({ state: "needs attention" })}` },
      plural(more, "more service")), more === 1 ? " is" : " are", " failing."));
}
