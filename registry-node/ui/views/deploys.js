// The running and recent deploys of all services.

/** @import { Child } from "../dom.js" */
/** @import { Deploy } from "../data/deploys.js" */
/** @import { Page } from "./parts.js" */
import { beganAt, comparesVersions, isJudged, isRunning, pollDeploys } from "../data/deploys.js";
import { h } from "../dom.js";
import { duration, integer, toNumber, words } from "../format.js";
import { href } from "../router.js";
import { filtered, paged, searchBox, searchTerms } from "./list.js";
import { card, clock, code, empty, heading, note, pill, table, text, whenLoaded } from "./parts.js";

/** @returns {Page} */
export function deploysPage() {
  const polled = pollDeploys();
  const all = (polled.data?.services ?? []).flatMap(({ deploys = [] }) => deploys);
  const terms = searchTerms();
  const found = all
    .filter(({ service, fromVersion, toVersion, by, identity, why, reason, notes }) =>
      terms.every((term) => [service, fromVersion, toVersion, by, identity, why, reason, notes].join(" ").toLowerCase().includes(term)))
    .sort((a, b) => Number(isRunning(b)) - Number(isRunning(a)) || beganAt(b) - beganAt(a));
  const { shown, chips } = filtered(found, {
    running: isRunning,
    promoted: ({ outcome }) => outcome === "PROMOTED",
    "rolled back": ({ outcome }) => outcome === "ROLLED_BACK",
  });
  const facts = [
    "A deploy moves a service's requests to a new version step by step, and rolls back if that fails. Single drains and ready checks are under ",
    h("a", { href: `${href("deploys")}?view=barriers` }, "all barriers"), ".",
  ];
  return {
    title: "Deploys",
    content: [
      heading("Deploys", { facts, actions: all.length > 0 && searchBox("Search service, version, reason") }),
      card("All deploys", all.length > 0 && chips,
        whenLoaded(polled, () => (all.length > 0
          ? paged(shown, "deploy", deploysTable)
          : empty("No service has been deployed yet. Run ", code("registryctl deploy SERVICE VERSION"), "."))),
        polled.data?.more && h("p", { key: "more", class: "empty" }, "Older deploys are on the page of each service's deploy.")),
    ],
  };
}

/** @param {Deploy[]} deploys */
export function deploysTable(deploys) {
  return table(deploys, ({ service, id }) => `${id} ${service}`, [
    { title: "Deploy", kind: "id", cell: ({ service, id, fromVersion, toVersion, restart }) => [
      h("a", { href: `${href("deploys", service)}?id=${id}` }, text(service), " ", text(toVersion)),
      restart ? note("restart") : fromVersion && note("from ", text(fromVersion)),
    ] },
    { title: "State", cell: deployState },
    { title: "Result", kind: "wide", cell: verdict },
    { title: "Started", cell: (deploy) => [clock(beganAt(deploy)), deploy.by && note("by ", text(deploy.by), deploy.identity && [" with the token ", text(deploy.identity)])] },
  ]);
}

/** @param {Deploy} deploy */
export function deployState(deploy) {
  const { phase, share = 0, outcome, awaitsPromotion, judged, undoes, stages, restart, unchanged, workers } = deploy;
  if (unchanged) return pill("calm", "unchanged");
  if (restart && phase !== "DONE") return pill("busy", "restarting");
  if (restart) return outcome === "PROMOTED" ? pill("good", "restarted") : pill("bad", "restart failed");
  if (workers && phase === "STEPS") return awaitsPromotion ? pill("warn", "waiting") : pill("busy", "hold");
  if (awaitsPromotion) return pill("warn", `waiting at ${share}%`);
  if (phase === "TRIAL") return pill("busy", `trial at ${share}%`);
  if (phase === "STEPS") return pill("busy", `step at ${share}%`);
  if (phase !== "DONE") return pill(phase === "ROLLING_BACK" ? "bad" : "busy", words(phase));
  if (outcome === "ROLLED_BACK") return pill("bad", "rolled back");
  if (undoes || stages.length === 1) return pill("calm", undoes ? "returned" : "recorded");
  return judged || !comparesVersions(deploy) ? pill("good", "promoted") : pill("warn", "promoted, not judged");
}

/**
 * States the evidence for the result of a deploy, or what it is waiting for.
 * @param {Deploy} deploy
 * @returns {Child}
 */
export function verdict(deploy) {
  const { outcome, reason, undoes, waitingFor, holdLeftMs, awaitsPromotion, stages } = deploy;
  if (awaitsPromotion) return [counts(deploy), note("It waits because ", text(reason), ".")];
  if (reason) return text(reason);
  if (isRunning(deploy) && waitingFor) return ["Waiting for ", text(waitingFor)];
  if (deploy.unchanged) return "The hosts already run this version";
  if (deploy.restart && !undoes) return outcome && "The copies were replaced host by host";
  if (undoes) return `Undoes deploy ${undoes}`;
  if (stages.length === 1) return outcome && "Only the version was recorded";
  return [counts(deploy), holdLeftMs ? `; ${duration(holdLeftMs)} left in this hold` : ""];
}

/** @param {Deploy} deploy */
function counts({ fromVersion, toVersion, stages, workers }) {
  if (workers) return "Its workers have kept running";
  if (!fromVersion) return "The first version is ready";
  /** @param {"oldRequests" | "oldFailures" | "newRequests" | "newFailures"} key */
  const sum = (key) => integer(stages.filter(isJudged).reduce((total, stage) => total + toNumber(stage[key]), 0));
  return [text(toVersion), ` failed ${sum("newFailures")} of ${sum("newRequests")} requests, `, text(fromVersion), ` ${sum("oldFailures")} of ${sum("oldRequests")}`];
}
