// Deploy barriers in progress, and recent ones.

/** @import { Polled } from "../data/polls.js" */
/** @import { BarrierList } from "../data/types.js" */
/** @import { Page } from "./parts.js" */
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { plural, toNumber } from "../format.js";
import { href } from "../router.js";
import { barrierTimeline, inProgress } from "./barrier.js";
import { filtered, paged, searchBox, searchTerms } from "./list.js";
import { card, clock, code, empty, heading, whenLoaded } from "./parts.js";

const PAGE_SIZE = 20;

/** @returns {Page} */
export function barriersPage() {
  /** @type {Polled<BarrierList>} */
  const polled = session.polls.get("barriers?limit=256", { everyMs: 500 });
  const { barriers = [], more, sinceMs } = polled.data ?? {};
  const terms = searchTerms();
  const found = barriers.filter(({ service, instanceId, by, why }) =>
    terms.every((term) => [service, instanceId, by, why].join(" ").toLowerCase().includes(term)));
  const running = found.filter(inProgress);
  const { shown, chips } = filtered(found.filter((barrier) => !inProgress(barrier)), {
    confirmed: ({ state }) => state === "CONFIRMED",
    "not confirmed": ({ state }) => state !== "CONFIRMED",
  });
  const facts = [
    "A barrier waits until every balancer has put an instance in rotation, or has finished its last request to it.",
    sinceMs && [" This list starts at the last election, ", clock(toNumber(sinceMs)), "."],
  ];
  return {
    title: "Barriers",
    content: [
      heading("Barriers", { trail: [h("a", { href: href("deploys") }, "Deploys")], facts, actions: barriers.length > 0 && searchBox("Search service, instance, reason") }),
      card("In progress", null, whenLoaded(polled, () => running.length > 0
        ? [barrierTimeline(running.slice(0, PAGE_SIZE)), running.length > PAGE_SIZE && empty(`${plural(running.length - PAGE_SIZE, "more barrier")} in progress. Search to find one.`)]
        : empty(terms.length > 0 ? "No matching barrier is in progress." : "No barrier is in progress."))),
      polled.data && card("Recent", barriers.length > 0 && chips,
        barriers.some((barrier) => !inProgress(barrier))
          ? paged(shown, "barrier", barrierTimeline, PAGE_SIZE)
          : empty("No barrier has ended yet. Drain an instance from its page, or run ", code("registryctl drain ID --wait"), "."),
        more && h("p", { key: "more", class: "empty" }, "Older barriers are not shown.")),
    ],
  };
}
