// One service: its hosts, output, versions, traffic shares and instances.

/** @import { Catalog } from "../data/catalog.js" */
/** @import { Page } from "./parts.js" */
import { restart } from "../actions/deploy.js";
import { changeShares } from "../actions/traffic.js";
import { areWorkers, pollPlacements } from "../data/availability.js";
import { Group } from "../data/catalog.js";
import { allows } from "../data/grants.js";
import { session } from "../data/session.js";
import { pollStates, stateIn } from "../data/states.js";
import { h } from "../dom.js";
import { integer, plural } from "../format.js";
import { href } from "../router.js";
import { trafficCharts } from "./charts.js";
import { instancesCard } from "./instances.js";
import { outputCard } from "./output.js";
import { button, card, code, empty, explain, heading, joined, messagePage, note, statePill, table, text, whenLoaded } from "./parts.js";
import { copiesReady, placementsCard, runsOf } from "./placements.js";
import { problemsCard } from "./problems.js";
import { routesOf, serviceRoutesCard } from "./routes.js";
import { runningDeploy, versionsOf } from "./summary.js";

const VERSIONS_SHOWN = 50;

/**
 * @param {Catalog} catalog
 * @param {string} name
 * @returns {Page}
 */
export function servicePage(catalog, name) {
  const settings = session.settings.byService.get(name);
  const back = h("a", { href: href("services") }, "Services");
  const routes = routesOf(name);
  const expected = pollPlacements(name);
  const placements = expected.data?.get(name) ?? [];
  const states = pollStates(name);
  const hasProblem = Boolean(states.data?.get(name)?.problems);
  if (!catalog.services.has(name) && placements.length === 0 && !hasProblem && !routes.data?.routes && !settings) {
    return messagePage("No such service", "No instance of ", h("b", {}, text(name)), " is registered",
      session.identity.authenticationEnabled && ", or your token may not read it", ". This page updates when one registers. See all ", back, ".");
  }
  const group = catalog.services.get(name) ?? new Group();
  const state = stateIn(states, name);
  const isWorker = areWorkers(placements) && group.counts.total === 0;
  const facts = joined(
    state.job && ["schedule ", code(state.job.schedule ?? "")],
    state.job ? runsOf(state.job) : isWorker && copiesReady(placements),
    !isWorker && `${integer(group.counts.UP)} of ${plural(group.counts.total, "instance")} up`,
    settings?.internal ? "internal" : "",
    settings?.tcpPort ? `TCP port ${settings.tcpPort}` : "",
    settings?.maxRequests ? `each balancer sends an instance at most ${plural(settings.maxRequests, "request")} at once` : "",
    settings?.minReady ? `a drain keeps at least ${integer(settings.minReady)} ready` : "",
    settings?.minDrainMs ? `a drain lasts at least ${settings.minDrainMs / 1000} s` : "",
    runningDeploy(name) ?? h("a", { href: href("deploys", name) }, "deploys of this service"));
  const actions = placements.length > 0 && allows(session.identity, "deploy", name) && button("Restart", () => restart(name));
  const versions = versionsCard(name, group);
  const instances = instancesCard(group, name, empty("No instance is registered. The service's settings stay until they are reset."));
  return {
    title: name,
    content: [
      heading(name, { trail: [back], state: statePill(state.state), facts, actions }),
      problemsCard(state),
      placements.length > 0 && [whenLoaded(expected, () => placementsCard(placements, group.instances)), outputCard(name, placements)],
      serviceRoutesCard(name, routes),
      !isWorker && card("Requests", h("span", { class: "dim hint push" }, "at all balancers, for up to 15 minutes"), trafficCharts(name)),
      !isWorker && (versionsOf(name, group).some(({ version }) => version) ? [versions, instances] : [instances, versions]),
    ],
  };
}

/**
 * @param {string} service
 * @param {Group} group
 */
function versionsCard(service, group) {
  const title = "Versions and traffic";
  const versions = versionsOf(service, group);
  const named = versions.filter(({ version }) => version !== "");
  if (named.length === 0) return card(title, null, empty("No instance has a version. Register instances with a version to split traffic between them."));
  const { loaded, error } = session.settings;
  const anyShareIsUp = versions.some(({ share = 0, counts }) => share > 0 && counts.UP > 0);
  const deploy = session.settings.byService.get(service)?.deploy;
  const change = deploy
    ? h("span", { class: "dim hint push" }, "the deploy sets the shares")
    : loaded && allows(session.identity, "traffic", service) && button("Change traffic shares", () => changeShares(service, named), "push");
  return card(title, change,
    !loaded && error && h("p", { key: "stale", class: "stale" }, "The traffic shares are unknown. ", explain(error)),
    table(versions.slice(0, VERSIONS_SHOWN), ({ version }) => version, [
      { title: "Version", kind: "id", cell: ({ version }) => (version ? text(version) : h("span", { class: "dim" }, "no version")) },
      { title: "Share of traffic", kind: "wide", cell: ({ version, share, counts }) => share === undefined
        ? h("span", { class: "dim" }, loaded ? "not split by version" : "unknown")
        : [
          h("span", { class: "share num" }, h("b", {}, `${share}%`), h("span", { class: "bar", "aria-hidden": "true" }, h("i", { "--size": `${share}%` }))),
          deploy?.phase === "TRIAL" && version === deploy.newVersion && note(`In its trial, it gets ${deploy.trialShare}% of the GET and HEAD requests.`),
          share > 0 && counts.UP === 0 && note(anyShareIsUp
            ? "No instance is up, so the other versions get this share."
            : "No instance is up, so the previous shares decide, or else all versions get traffic."),
        ] },
      { title: "Up", kind: "n", cell: ({ counts }) => [integer(counts.UP), counts.UNHEALTHY > 0 && note(`${integer(counts.UNHEALTHY)} unhealthy`)] },
      { title: "Draining", kind: "n", cell: ({ counts }) => integer(counts.DRAINING) },
      { title: "Maintenance", kind: "n", cell: ({ counts }) => integer(counts.MAINTENANCE) },
    ]),
    versions.length > VERSIONS_SHOWN && empty(`${plural(versions.length - VERSIONS_SHOWN, "more version is", "more versions are")} not shown.`));
}
