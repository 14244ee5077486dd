//! Keeps a host that restores a backup within the roles and limits of the host that made it. The registry narrows them,
//! and this module refuses the cases in which it cannot.

use flux_input::command;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use crate::config::record::{BALANCER, INTERNAL, Limits, NODE, Record, SERVICES};

/// Returns the rights of the backup's host, for the request to join.
pub(crate) fn former(old: &Record) -> wire::Host {
    let limits = old.limits.clone().unwrap_or_default();
    let mut host = wire::Host::default();
    host.roles.clone_from(&old.roles);
    host.services = limits.services;
    host.routes = limits.routes;
    host
}

/// Fails if the replacement of `old` could get more than `old` had, and names any difference.
///
/// `offered` is what the invitation alone gives, and `response` is the result of a check with [`former`].
pub(crate) fn check(
    session: &Session<'_>,
    old: &Record,
    offered: &wire::Host,
    response: &wire::JoinHostResponse,
) -> Result<(), CliError> {
    let former = former(old);
    let granted = response.host.clone().unwrap_or_default();
    let has_unknown_limits = old.limits.is_none() && old.has(SERVICES) && !old.has(NODE);
    let may_lose_limits = has_unknown_limits && Limits::of(offered) == Limits::default();
    // An invitation with further roles was not made for this host, so it does not show a decision to lift its limits.
    if may_lose_limits && has_further_role(offered, old) {
        return Err(CliError::Refused {
            what: format!(
                "the backup of {} does not record its limits, and the invitation has none",
                old.name
            ),
            hint: format!(
                "use `registryctl invite {}`, with --service and --route if that host was limited",
                invite_flags(&former)
            ),
        });
    }
    if !response.is_narrowed && (has_further_role(&granted, old) || has_wider_limits(&granted, old)) {
        return Err(CliError::Refused {
            what: format!(
                "the invitation gives more rights than {} had: {}",
                old.name,
                invite_flags(&granted)
            ),
            hint: format!("use `registryctl invite {}`, or upgrade the nodes", invite_flags(&former)),
        });
    }
    if may_lose_limits {
        session.log(&format!(
            "warning: the backup of {} does not record its limits, so this host may install any service. If it was \
             limited, run `registryctl hosts remove`, and join with a limited invitation",
            old.name
        ));
    }
    if invite_flags(offered) != invite_flags(&former) {
        session.log(&format!(
            "warning: the invitation has `{}`, and {} had `{}`; this host gets only what both allow: `{}`",
            invite_flags(offered),
            old.name,
            invite_flags(&former),
            invite_flags(&granted)
        ));
    }
    Ok(())
}

fn has_further_role(host: &wire::Host, old: &Record) -> bool {
    host.roles.iter().any(|role| !(old.has(role) || (role == INTERNAL && old.has(BALANCER))))
}

fn has_wider_limits(host: &wire::Host, old: &Record) -> bool {
    let is_wider = |new: &[String], old: &[String]| {
        !old.is_empty() && (new.is_empty() || new.iter().any(|limit| !old.contains(limit)))
    };
    let limits =
        old.limits.as_ref().filter(|_| !old.has(NODE) && host.roles.iter().any(|role| role == SERVICES));
    limits.is_some_and(|old| is_wider(&host.services, &old.services) || is_wider(&host.routes, &old.routes))
}

/// Returns the flags of `invite` that give the rights of `host`.
fn invite_flags(host: &wire::Host) -> String {
    let mut roles = host.roles.clone();
    roles.sort();
    let mut flags = format!("--roles {}", roles.join(","));
    for (flag, limits) in [("service", &host.services), ("route", &host.routes)] {
        flags.extend(
            (!limits.is_empty()).then(|| format!(" {}", command!("--{} {}", flag, limits.join(",")))),
        );
    }
    flags
}
