// Restarts services, and promotes and rolls back deploys. The last two name their deploy, so they cannot affect a later one.

/** @import { Deploy } from "../data/deploys.js" */
import { call, path } from "../data/api.js";
import { h } from "../dom.js";
import { href } from "../router.js";
import { text } from "../views/parts.js";
import { confirmAction } from "./dialog.js";

/** @param {string} service */
export function restart(service) {
  confirmAction({
    title: ["Restart ", text(service), "?"],
    effect: "One host tries new copies, and then the others follow. If a new copy fails, all hosts keep their old ones.",
    verb: "Restart",
    async run(cause) {
      /** @type {{ deploy?: Deploy }} */
      const { deploy } = await call(path`services/${service}/restart`, { method: "POST", body: cause });
      if (!deploy) return { tone: "warn", message: [text(service), " was not restarted."] };
      const progress = h("a", { href: `${href("deploys", service)}?id=${deploy.id}` }, "See its progress");
      return { tone: "good", message: ["The restart of ", text(service), " has begun. ", progress, "."] };
    },
  });
}

/** @param {Deploy} deploy */
export function promote({ id, service, toVersion, fromVersion }) {
  confirmAction({
    title: ["Promote ", text(toVersion), " of ", text(service), "?"],
    effect: ["The remaining holds are skipped. ", text(toVersion), " gets all requests", fromVersion && [", and ", text(fromVersion), " stops"], "."],
    verb: "Promote",
    async run(cause) {
      await call(path`services/${service}/promote`, { method: "POST", body: { deployId: id, ...cause } });
      return { tone: "good", message: [text(toVersion), " is being promoted."] };
    },
  });
}

/** @param {Deploy} deploy */
export function rollBack({ id, service, toVersion, fromVersion, outcome }) {
  const old = fromVersion ? text(fromVersion) : "no version";
  confirmAction({
    title: ["Roll ", text(service), " back to ", old, "?"],
    effect: outcome
      ? [old, " starts again and gets all requests once it is ready. Then ", text(toVersion), " stops."]
      : [fromVersion && [old, " gets all requests at once, and "], text(toVersion), " stops."],
    verb: "Roll back",
    dangerous: true,
    async run(cause) {
      await call(path`services/${service}/rollback`, { method: "POST", body: { deployId: id, ...cause } });
      // A return to an earlier version is a new deploy, and this address shows the latest.
      if (location.hash.startsWith(`${href("deploys", service)}?`)) history.replaceState(null, "", href("deploys", service));
      return { tone: "good", message: [text(service), " is rolling back to ", old, "."] };
    },
  });
}
