// Decides which actions to offer. The node makes the same decision again for each request.

/** @import { Identity } from "./types.js" */

/** The roles that allow each action, besides `admin`. */
const ROLES = { status: ["operate", "register"], deregister: ["register"], traffic: ["operate"], deploy: ["deploy"], logs: ["logs"] };

/**
 * @param {Identity} identity
 * @param {keyof typeof ROLES} action
 * @param {string} service
 */
export function allows({ grants = [] }, action, service) {
  return grants.some((grant) => {
    const [, role = "", scope = "*"] = /^([a-z]+)(?::(.*))?$/s.exec(grant) ?? [];
    const inScope = scope.endsWith("*") ? service.startsWith(scope.slice(0, -1)) : service === scope;
    return inScope && (role === "admin" || ROLES[action].includes(role));
  });
}

/** @param {Identity} identity */
export const administersCluster = ({ grants = [] }) => grants.some((grant) => grant === "admin" || grant === "admin:*");

/** @param {Identity} identity */
export const monitorsCluster = ({ grants = [] }) => grants.some((grant) => !/^(register|kv-)/.test(grant));

/** Matches a grant that includes `read`, and captures its scope. */
const SERVICE_GRANT = /^(?:read|register|balance|operate|deploy|logs|admin)(?::(.*))?$/s;

/** @param {Identity} identity */
export const readsServices = ({ grants = [] }) => grants.some((grant) => SERVICE_GRANT.test(grant));

/** @param {Identity} identity */
export const readsAllServices = ({ grants = [] }) => grants.some((grant) => {
  const [role, scope = "*"] = SERVICE_GRANT.exec(grant) ?? [];
  return role && scope === "*";
});

/** @param {Identity} identity */
export const readsKeys = (identity) => administersCluster(identity) || Boolean(identity.grants?.some((grant) => grant.startsWith("kv-")));

/**
 * @param {Identity} identity
 * @param {string | undefined} owner The token that created the session, if authentication was on.
 */
export const endsSession = (identity, owner) =>
  administersCluster(identity) || ((!owner || owner === identity.name) && Boolean(identity.grants?.some((grant) => grant.startsWith("kv-write"))));

/** @param {Identity} identity */
export const managesCertificates = (identity) => administersCluster(identity) || Boolean(identity.grants?.includes("certificates"));
