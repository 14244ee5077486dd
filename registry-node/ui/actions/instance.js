// Drain, maintenance, up and deregister. Each names the registration that the user saw, so it cannot affect a newer one.

/** @import { Child } from "../dom.js" */
/** @import { ServiceState } from "../data/states.js" */
/** @import { BarrierList, BarrierResult, Instance } from "../data/types.js" */
/** @import { Notice } from "./notices.js" */
import { call, path } from "../data/api.js";
import { allows } from "../data/grants.js";
import { foreign } from "../data/health.js";
import { isDrainedWithHost } from "../data/pauses.js";
import { rotation } from "../data/rotation.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { plural } from "../format.js";
import { barrierTimeline, inProgress } from "../views/barrier.js";
import { button, text } from "../views/parts.js";
import { reasonAt } from "../views/summary.js";
import { checkbox, confirmAction } from "./dialog.js";

/** The balancers end streams at the default deadline of 30 s, and confirm the drain only afterwards. */
const DRAIN_DEADLINE_MS = 40_000;
/** The node may extend the wait for `minReady` to an hour, and `minDrain` may be another. */
const DRAIN_TIMEOUT_MS = 2 * 3_600_000 + 2 * DRAIN_DEADLINE_MS;

/**
 * Returns the buttons for the actions that the instance's status and the user's grants allow.
 * @param {Instance} instance
 * @returns {Child}
 */
export function instanceActions(instance) {
  const { service, status } = instance;
  return [
    allows(session.identity, "status", service) && [
      status === "UP" || foreign(instance)?.isUnhealthy
        ? button("Drain", () => drain(instance))
        : !isDrainedWithHost(instance) && button("Set to up", () => setUp(instance)),
      status !== "MAINTENANCE" && button("Maintenance", () => startMaintenance(instance)),
    ],
    allows(session.identity, "deregister", service) && button("Deregister", () => deregister(instance), "is-bad"),
  ];
}

/** @param {Instance} instance */
function setUp({ id, regRev }) {
  confirmAction({
    title: ["Set ", text(id), " to up?"],
    effect: "The balancers send it requests again once it passes their health checks.",
    verb: "Set to up",
    async run(cause) {
      const { instance } = await call(path`instances/${id}/status`, { method: "PUT", body: { status: "UP", regRev, ...cause } });
      if (instance && isDrainedWithHost(instance)) return { tone: "warn", message: [text(id), " is set to up, but gets no requests while its host is drained."] };
      if (instance && foreign(instance)?.isUnhealthy) return { tone: "warn", message: [text(id), " is set to up, but takes no requests while one of its checks is critical."] };
      return { tone: "good", message: [text(id), " is up."] };
    },
  });
}

/** @param {Instance} instance */
function startMaintenance({ id, regRev }) {
  confirmAction({
    title: ["Put ", text(id), " in maintenance?"],
    effect: "It gets no new requests, even if it registers again, until it is set to up or deregistered. This does not wait for other instances to be ready.",
    verb: "Start maintenance",
    async run(cause) {
      await call(path`instances/${id}/status`, { method: "PUT", body: { status: "MAINTENANCE", regRev, ...cause } });
      return { tone: "good", message: [text(id), " is in maintenance."] };
    },
  });
}

/** @param {Instance} instance */
function deregister({ id, regRev }) {
  confirmAction({
    title: ["Deregister ", text(id), "?"],
    effect: "Its record is removed at once. If the program is still running, it will register again; use maintenance to keep it out of rotation.",
    verb: "Deregister",
    dangerous: true,
    async run(cause) {
      const { found } = await call(`${path`instances/${id}`}?${new URLSearchParams({ regRev, ...cause })}`, { method: "DELETE" });
      return found
        ? { tone: "good", message: [text(id), " was deregistered."] }
        : { tone: "warn", message: ["Nothing was changed, because this registration of ", text(id), " had already ended."] };
    },
  });
}

/** @param {Instance} instance */
function drain({ id, service, regRev }) {
  const { minReady = 0, minDrainMs = 0 } = session.settings.byService.get(service) ?? {};
  const group = session.watch.catalog?.services.get(service);
  const balancers = rotation(service);
  const isLast = !group?.instances.some((other) => other.id !== id && other.status === "UP" && !balancers?.isNotReady(other));
  let force = false;
  confirmAction({
    title: ["Drain ", text(id), "?"],
    effect: [
      isLast && [h("b", {}, "No other instance of ", text(service), " is ready, so its requests will fail."), " "],
      "The balancers send it no new requests, and confirm when its open requests have finished.",
      minReady > 0 && ` The drain first waits until ${plural(minReady, "other instance is", "other instances are")} ready.`,
      minDrainMs > 0 && ` It lasts at least ${minDrainMs / 1000} s.`,
    ],
    verb: "Drain",
    fields: () => minReady > 0 && checkbox("Drain even if too few instances remain", force, (checked) => (force = checked)),
    progress() {
      /** @type {BarrierList | undefined} */
      const list = session.polls.get(`barriers?${new URLSearchParams({ instanceId: id, limit: "1" })}`).data;
      return list?.barriers?.some(inProgress) && barrierTimeline(list.barriers);
    },
    async run(cause) {
      const body = { regRev, force, deadlineMs: DRAIN_DEADLINE_MS, ...cause };
      const notice = drained(id, await call(path`instances/${id}/drain`, { method: "POST", body, timeoutMs: DRAIN_TIMEOUT_MS }));
      const lack = notice.tone === "good" && (await findLack(service));
      return lack ? { tone: "warn", message: [text(id), " is drained, but ", text(lack.message), "."] } : notice;
    },
  });
}

/**
 * Returns the problem of a route of `service` that has no instance, if the leader knows of one.
 * @param {string} service
 */
async function findLack(service) {
  /** @type {{ services?: ServiceState[] }} */
  const { services } = await call(path`service-states?service=${service}`).catch(() => ({}));
  return services?.[0].problems?.find(({ cause }) => cause === "NO_INSTANCE");
}

/**
 * @param {string} id
 * @param {BarrierResult} result
 * @returns {Notice}
 */
function drained(id, { outcome, confirmed = 0, unconfirmed = [], lost = [], budget, warnings = [] }) {
  if (outcome === "BUDGET_NOT_MET") {
    const counts = `The service needs ${plural(budget?.minReady ?? 0, "other ready instance")} and has ${budget?.ready?.length ?? 0}.`;
    return { tone: "bad", message: [text(id), ` is still up. ${counts} Start another instance, or drain anyway.`] };
  }
  const missing = [...unconfirmed, ...lost];
  if (missing.length > 0) {
    return { tone: "warn", message: [text(id), ` is draining, but ${plural(missing.length, "balancer")} did not confirm and may still use it. `, reasonAt(missing[0]), "."] };
  }
  const readers = warnings.find((warning) => warning.includes("--min-drain"));
  if (readers) return { tone: "warn", message: [text(id), " is draining, but ", text(readers), "."] };
  if (confirmed === 0) return { tone: "warn", message: [text(id), " is draining. No balancer has joined, so none confirmed that its requests have finished."] };
  return { tone: "good", message: [text(id), ` is drained and safe to stop. ${plural(confirmed, "balancer")} confirmed.`] };
}
