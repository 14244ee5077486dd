// The frame around every view: navigation, the state of the connection, and the footer.

/** @import { Child, Children } from "../dom.js" */
/** @import { Member } from "../data/types.js" */
/** @import { Route } from "../router.js" */
/** @import { Page, Tone } from "./parts.js" */
import { managesCertificates, monitorsCluster, readsKeys, readsServices } from "../data/grants.js";
import { session, signIn } from "../data/session.js";
import { h } from "../dom.js";
import { duration, integer, nodeName, time, toNumber } from "../format.js";
import { href } from "../router.js";
import { outageBanners } from "./outages.js";
import { button, explain, pill, text } from "./parts.js";

const SECTIONS = { services: "Services", instances: "Instances", routes: "Routes", deploys: "Deploys", keys: "Keys", certificates: "Certificates", cluster: "Cluster" };

/** A node that has had no contact with a leader for this long may be missing changes. */
const LEADER_SILENCE_MS = 2000;

/**
 * @param {Route} route
 * @param {Page} page
 * @returns {Children}
 */
export function shell(route, page) {
  const active = session.phase === "active";
  const hasCatalog = readsServices(session.identity);
  const { tone, label, problem } = connection();
  const { header } = session.watch;
  /** @type {Member[]} */
  const members = (active && hasCatalog && session.polls.get("members", { everyMs: 30_000 }).data?.members) || [];
  const own = members.find(({ id }) => id === header?.nodeId);
  const sections = Object.entries(SECTIONS).filter(([section]) => section !== "cluster" || monitorsCluster(session.identity))
    .filter(([section]) => section !== "certificates" || managesCertificates(session.identity))
    .filter(([section]) => (section === "keys" ? readsKeys(session.identity) : hasCatalog || section === "certificates"));
  return [
    h("button", { type: "button", class: "skip", onclick: () => document.querySelector("h1")?.focus() }, "Skip to content"),
    h("header", { class: "top" }, h("div", { class: "wrap" },
      h("a", { class: "brand", href: href("services") }, h("img", { src: "icon.svg", alt: "", width: 26, height: 26 }), "flux"),
      active && h("nav", { "aria-label": "Main" }, sections.map(([section, name]) =>
        h("a", { href: href(section), "aria-current": section === route.section && (route.name ? "true" : "page") }, name))),
      h("div", { class: "session" }, session.phase !== "signed-out" && hasCatalog && h("span", { key: "state", role: "status" }, pill(tone, label)), active && account()))),
    h("main", { class: "wrap" },
      problem && session.watch.catalog && banner(tone, problem, members.filter((member) => member !== own)),
      active && outageBanners(),
      h("div", { key: `${route.section}/${route.name}` }, page.content)),
    header && h("footer", { class: "wrap num" },
      h("span", {}, "served by ", text(own ? nodeName(own) : `node ${header.nodeId}`)),
      h("span", {}, `catalog revision ${integer(header.revision)}`),
      h("a", { href: "../openapi.json" }, "API description")),
  ];
}

/** @returns {{ tone: Tone, label: string, problem?: string }} */
function connection() {
  const { header, error = session.error } = session.watch;
  if (error?.code === "UNREACHABLE") return { tone: "bad", label: "unreachable", problem: "The registry node that serves this page is unreachable." };
  if (error) return { tone: "warn", label: "not updating", problem: explain(error) };
  if (!header) return { tone: "calm", label: "connecting" };
  if (!header.leader || toNumber(header.ageMs) > LEADER_SILENCE_MS) {
    return { tone: "warn", label: "no leader", problem: "This node has no leader, so changes wait. If this lasts, check that a majority of the nodes is running and connected." };
  }
  return { tone: "good", label: "live" };
}

/**
 * @param {Tone} tone
 * @param {string} problem
 * @param {Member[]} others The page may call only its own node, so it offers links to the others.
 */
function banner(tone, problem, others) {
  const { currentAt } = session.watch;
  const links = others.filter(({ rest = "" }) => /^https?:\/\//.test(rest)).map((member, index) =>
    [index > 0 && ", ", h("a", { href: `${member.rest?.replace(/\/$/, "")}/ui/${location.hash}` }, text(nodeName(member)))]);
  return h("p", { class: `banner ${tone}` },
    h("b", {}, problem),
    ` The list of instances is from ${time(currentAt)}, ${duration(Date.now() - currentAt)} ago. Retrying.`,
    links.length > 0 && [" Open this view on another node: ", links, "."]);
}

/** @returns {Child} */
function account() {
  const { authenticationEnabled, name, grants = [] } = session.identity;
  if (!authenticationEnabled) return undefined;
  return [
    h("span", { class: "who dim", title: `Grants: ${grants.join(", ")}` }, text(name)),
    session.hasToken ? button("Sign out", () => signIn("")) : h("a", { href: href("sign-in") }, "Sign in"),
  ];
}
