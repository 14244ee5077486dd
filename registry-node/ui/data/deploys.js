// The deploys of all services, or of one.

/** @import { Polled } from "./polls.js" */
import { toNumber } from "../format.js";
import { path } from "./api.js";
import { session } from "./session.js";

/**
 * @typedef {{
 *   phase: string, share?: number, beganAtMs?: string,
 *   oldRequests?: string, oldFailures?: string, newRequests?: string, newFailures?: string,
 * }} Stage
 */
/** @typedef {{ name: string, follows?: boolean, state: string, detail?: string }} Host */
/**
 * @typedef {{
 *   id: string, service: string, fromVersion?: string, toVersion?: string, phase: string, share?: number, outcome?: string,
 *   awaitsPromotion?: boolean, reason?: string, judged?: boolean, undoes?: string, waitingFor?: string, holdLeftMs?: number,
 *   stages: Stage[], hosts?: Host[], notes?: string[], toStop?: string[], by?: string, why?: string, steps?: number[],
 *   restart?: boolean, unchanged?: boolean, workers?: boolean, output?: string, outputHost?: string, identity?: string,
 * }} Deploy
 */
/** @typedef {{ service: string, currentVersion?: string, previousVersion?: string, deploys?: Deploy[] }} ServiceDeploys */
/** @typedef {{ services?: ServiceDeploys[], more?: boolean }} DeployList */

/**
 * @param {string} [service]
 * @returns {Polled<DeployList>}
 */
export const pollDeploys = (service) =>
  (service ? session.polls.get(path`deploys?service=${service}`, { everyMs: 500 }) : session.polls.get("deploys"));

/** @param {Deploy} deploy */
export const isRunning = ({ phase }) => phase !== "DONE";

/** @param {Deploy} deploy */
export const beganAt = ({ stages }) => toNumber(stages[0].beganAtMs);

/**
 * Returns undefined for a running deploy.
 * @param {Deploy} deploy
 */
export const endedAt = ({ stages }) => {
  const end = stages.find(({ phase }) => phase === "DONE");
  return end && toNumber(end.beganAtMs);
};

/**
 * Returns whether requests can judge the deploy.
 * @param {Deploy} deploy
 */
export const comparesVersions = ({ restart, workers, fromVersion }) => Boolean(fromVersion) && !restart && !workers;

/** @param {Stage} stage */
export const isJudged = ({ phase }) => phase === "TRIAL" || phase === "STEPS";
