//! Keeps a host that restores a backup within the roles and limits of the host that made it.

use flux_input::command;
use proto::registry::v1 as pb;
use registry_catalog::Role;

use super::{
    refused,
    rows::{BALANCER, INTERNAL, NODE, SERVICES, has},
    tokens::grants_for,
};
use crate::registry::Error;

/// Reduces the roles and limits that an invitation gives `host` to those that `former` had too.
pub(super) fn narrow(host: &mut pb::Host, former: &pb::Host) -> Result<(), Error> {
    // The role `balancer` includes `internal`.
    let has_balancer = has(&former.roles, BALANCER) || has(&former.roles, INTERNAL);
    let common = |role: &String| match role.as_str() {
        role if has(&former.roles, role) => Some(role.to_owned()),
        BALANCER | INTERNAL if has_balancer => Some(INTERNAL.to_owned()),
        _ => None,
    };
    let roles: Vec<String> = host.roles.iter().filter_map(common).collect();
    if roles.is_empty() {
        return Err(refused(format!(
            "the invitation allows only the roles {}, and the backup's host had none of them: use `{invite}`",
            host.roles.join(", "),
            invite = command!("registryctl invite --roles {}", former.roles.join(",")),
        )));
    }
    host.roles = roles;
    // A node has the root token, so no limits apply to it.
    if has(&host.roles, SERVICES) && !has(&former.roles, NODE) {
        host.services = common_limits(Role::Register, "services", &host.services, &former.services)?;
        host.routes = common_limits(Role::Route, "routes", &host.routes, &former.routes)?;
    }
    Ok(())
}

/// Returns the names and patterns that both lists allow. An empty list allows all.
fn common_limits(
    role: Role,
    field: &'static str,
    invited: &[String],
    former: &[String],
) -> Result<Vec<String>, Error> {
    let invited_grants = grants_for(role, field, invited)?;
    let former_grants = grants_for(role, field, former)?;
    if invited.is_empty() || former.is_empty() {
        return Ok([invited, former].concat());
    }
    let mut common = Vec::new();
    for limit in invited.iter().chain(former) {
        let grants = grants_for(role, field, std::slice::from_ref(limit))?;
        let is_common =
            grants.iter().all(|grant| invited_grants.covers(grant) && former_grants.covers(grant));
        if is_common && !common.contains(limit) {
            common.push(limit.clone());
        }
    }
    if common.is_empty() {
        return Err(refused(format!(
            "the invitation allows only the {field} {}, and the backup's host was limited to {}: create an invitation \
             that allows those",
            invited.join(", "),
            former.join(", ")
        )));
    }
    Ok(common)
}
