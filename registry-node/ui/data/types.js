// The API's JSON messages, for the type checker. The files in proto/proto/registry/v1 describe each field. A field
// with its default value is absent, and 64-bit integers are strings.

/** @typedef {"UP" | "DRAINING" | "MAINTENANCE"} Status */
/** @typedef {{ by?: string, why?: string, atMs?: string, identity?: string }} Provenance */
/** @typedef {{ id: string, name?: string, rest?: string, role?: string }} Member */
/** @typedef {{ clusterId?: string, nodeId?: string, term?: string, revision?: string, leader?: Member, ageMs?: string }} Header */
/** @typedef {{ authenticationEnabled?: boolean, name?: string, grants?: string[] }} Identity */
/** @typedef {{ newVersion: string, phase: string, trialShare?: number }} DeployRouting */
/**
 * @typedef {{
 *   service: string, minReady?: number, minDrainMs?: number, traffic?: Record<string, number>, deploy?: DeployRouting,
 *   internal?: boolean, maxRequests?: number, tcpPort?: number,
 * }} ServiceSettings
 */
/** @typedef {{ state: string, maxHoldMs?: number, message?: string }} Pause */

/**
 * @typedef {{
 *   id: string, service: string, url?: string, status: Status, host?: string, port?: number, healthPath?: string,
 *   ttlMs?: number, weight?: number, zone?: string, version?: string, tags?: string[],
 *   metadata?: Record<string, string>, regRev: string, modRev: string, changed?: Provenance,
 * }} Instance
 */
/** @typedef {{ revision: string, kind: "PUT" | "DELETE" | "EXPIRE", instance: Instance, cause?: Provenance }} CatalogEvent */
/** @typedef {{ event: CatalogEvent, previous?: Instance }} Change */
/** @typedef {{ changes?: Change[], more?: boolean }} History */
/**
 * @typedef {{
 *   header: Header, reset?: { instances?: Instance[], first?: boolean, more?: boolean },
 *   events?: { events?: CatalogEvent[] },
 * }} WatchMessage
 */

/** @typedef {{ id: string, name?: string, state: string, reason?: string }} Rotation */
/**
 * @typedef {{
 *   service: string, version?: string, instanceId?: string, inRotation?: number, total?: number, exception?: Rotation,
 * }} RotationSummary
 */
/** @typedef {{ header: Header, versions?: RotationSummary[], instances?: RotationSummary[], more?: boolean }} RotationList */

/** @typedef {{ id: string, name?: string, state: string, afterMs?: string, reason?: string }} Confirmation */
/**
 * @typedef {{
 *   id?: string, kind: "READY" | "DRAINED" | "SETTINGS", service?: string, instanceId?: string, revision?: string,
 *   by?: string, why?: string, startedAtMs?: string, durationMs?: string, budgetWaitMs?: string, state: string,
 *   detail?: string, confirmed?: number, waiting?: number, lost?: number, participants?: Confirmation[],
 * }} Barrier
 */
/** @typedef {{ barriers?: Barrier[], more?: boolean, sinceMs?: string }} BarrierList */
/**
 * @typedef {{
 *   outcome: string, confirmed?: number, unconfirmed?: Confirmation[], lost?: Confirmation[],
 *   budget?: { minReady?: number, ready?: string[] }, warnings?: string[],
 * }} BarrierResult
 */

/**
 * @typedef {{
 *   id: string, name?: string, service?: string, state: string, revision?: string, lag?: string, silentMs?: string,
 * }} Participant
 */
/**
 * @typedef {{
 *   role?: string, version?: string, term?: string, revision?: string, lag?: string, watchers?: string,
 *   ready?: boolean, notReadyReason?: string, alarm?: string, diskFreeBytes?: string, diskFull?: string,
 *   diskSlow?: string,
 * }} NodeReport
 */
/** @typedef {{ member: Member, status?: NodeReport, error?: string }} ClusterNode */

/** @typedef {{ id: string, name: string, state: string, reason?: string }} RouteState */
/**
 * @typedef {{
 *   service?: string, source: string, name: string, action?: string, definition?: string, urls?: string[],
 *   balancers?: RouteState[], state?: string, problem?: { message: string },
 * }} RouteEntry
 */
/** @typedef {{ routes?: RouteEntry[], nextPageToken?: string, warnings?: string[] }} RouteList */

export {};
