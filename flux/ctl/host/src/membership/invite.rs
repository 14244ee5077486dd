//! The `invite` and `hosts revoke` commands.

use std::time::Duration;

use clap::Args;
use flux_commands::hosts::{self, call_failed};
use flux_session::flags::credentials::have_same_ca;
use flux_session::flags::values::duration;
use flux_session::host::layout::{self, Layout};
use flux_session::host::pin::parse_hash;
use flux_session::output::{line, table, time};
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;

use crate::config::differences::left_behind;
use crate::config::invitation::Invitation;
use crate::config::record::{BALANCER, INTERNAL, NODE, Record, SERVICES};
use crate::config::shared::Shared;

pub(crate) const HELP: &str = "Examples:
  registryctl invite
  registryctl invite --roles services --max-uses 10 --service 'shop-*' --route '*.shop.example.com'

A host with the role node gets the root token and the CA's key, so its invitation gives full control of the cluster.";

#[derive(Debug, Args)]
pub struct Invite {
    /// The roles that each host takes, separated by commas. `internal` is a balancer with only the internal listener.
    /// With --service or --route, the default is `services`. Otherwise it is `balancer` and `services`, and also
    /// `node` until the cluster has three nodes.
    #[arg(long, value_delimiter = ',', ignore_case = true, value_parser = [NODE, BALANCER, SERVICES, INTERNAL])]
    roles: Vec<String>,
    /// The number of hosts that may join.
    #[arg(long = "max-uses", alias = "uses", value_name = "N", default_value = "1")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    uses: u32,
    /// How long the invitation is valid, up to 24h.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    expires: Duration,
    /// A service that the hosts may install, or a prefix such as shop-*. May be repeated [default: all].
    #[arg(long = "service", value_name = "SERVICE", value_delimiter = ',')]
    services: Vec<String>,
    /// A host name that their services may route, or a wildcard such as *.example.com. May be repeated [default: all].
    #[arg(long = "route", value_name = "HOST", value_delimiter = ',')]
    routes: Vec<String>,
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Invite) -> Result<(), CliError> {
    let mut roles: Vec<String> = flags.roles.iter().map(|role| role.to_ascii_lowercase()).collect();
    let has_limits = !(flags.services.is_empty() && flags.routes.is_empty());
    if has_limits && roles.is_empty() {
        roles.push(SERVICES.to_owned());
    }
    let allows = |role: &str| roles.is_empty() || roles.iter().any(|own| own == role);
    if has_limits && (allows(NODE) || !allows(SERVICES)) {
        return Err(CliError::Usage {
            what: format!("--service and --route cannot limit a host with --roles {}", roles.join(",")),
            hint: "they apply to the role services, and a node has the root token: remove --roles, or the limits".to_owned(),
        });
    }
    if flags.expires < Duration::from_secs(1) {
        return Err(CliError::Usage {
            what: "--expires is too short".to_owned(),
            hint: "give 1s to 24h".to_owned(),
        });
    }
    let mut shared =
        if allows(BALANCER) && is_own_cluster(session, layout) { Shared::read(layout)? } else { None };
    let mut lost = if shared.is_some() { left_behind(layout) } else { Vec::new() };
    if let Some(shared) = &mut shared
        && !Invitation::make_room(shared)
    {
        lost.push("policies (with their files, the settings exceed 24 KiB)".to_owned());
    }
    let mut invitation = Invitation::generate()?;
    invitation.dns_hook = shared.as_ref().and_then(Shared::dns_hook).map(str::to_owned);
    let mut request = invitation.request(shared.as_ref())?;
    (request.roles, request.services, request.routes) =
        (roles.clone(), flags.services.clone(), flags.routes.clone());
    (request.uses, request.ttl_ms) = (flags.uses, flags.expires.as_millis() as u64);
    request.by = session.actor();
    // Only root can read the record.
    let record = Record::read(layout).ok().flatten().filter(|_| is_own_cluster(session, layout));
    request.made_on = record.map(|record| record.name);
    let answer = session.call(request).await;
    let response = answer.map_err(|error| call_failed("cannot create the invitation", error))?.value;
    invitation.ca_sha256 =
        parse_hash(&response.ca_sha256).map_err(|why| CliError::Other(format!("invalid response: {why}")))?;
    invitation.endpoints = response.endpoints;

    let stored = response.invitation.unwrap_or_default();
    let mut value = hosts::invitation_json(&stored);
    value["invitation"] = invitation.text().into();
    let text =
        if session.output.json { line(&value) } else { format!("registryctl join {}\n", invitation.text()) };
    session.write(text.as_bytes()).map_err(|error| {
        CliError::Other(format!(
            "invitation {} was created, but writing to stdout failed: {error}",
            stored.id
        ))
    })?;
    let (hosts, roles) = (if stored.uses == 1 { "host" } else { "hosts" }, hosts::roles(&stored));
    session.log(&format!(
        "invitation {} admits {} {hosts} until {}, as {roles}",
        stored.id,
        stored.uses,
        time(stored.expires_at_ms)
    ));
    if !lost.is_empty() {
        session.log(&format!(
            "warning: copy these parts of balancer.yaml to a new balancer, because the invitation lacks them: {}",
            lost.join(", ")
        ));
    }
    if allows(BALANCER) && shared.is_none() {
        let is_elsewhere = layout.has(layout::RECORD) && !is_own_cluster(session, layout);
        let place = if is_elsewhere { " in that cluster, which is not this host's" } else { "" };
        session.log(&format!(
            "warning: a new balancer gets none of the others' settings, such as policies and trustedProxies; to pass them \
             on, run `registryctl invite` as root on a host with a balancer{place}",
        ));
    }
    if has_limits && allows(BALANCER) {
        session.log("warning: a balancer serves all routes and holds all certificates; --service and --route limit only `install`");
    } else if has_limits && allows(INTERNAL) {
        session.log("warning: a host with the role internal reads all services; --service and --route limit only `install`");
    }
    Ok(())
}

/// Returns whether the session talks to this host's cluster, so that this host's keys are the ones to pass on.
fn is_own_cluster(session: &Session<'_>, layout: &Layout) -> bool {
    let used = session.credentials.ca_file.as_deref();
    layout.has(layout::RECORD) && used.is_some_and(|used| have_same_ca(used, &layout.path(layout::CA)))
}

pub(crate) async fn revoke(session: &mut Session<'_>, given: &str) -> Result<(), CliError> {
    // A long text may be a secret, which must not reach a message or a log.
    let id =
        if given.len() > 16 { Invitation::parse(given)?.id() } else { given.trim().to_ascii_lowercase() };
    let mut request = wire::RevokeInvitationRequest::default();
    (request.id, request.by) = (id.clone(), session.actor());
    let answer = session.call(request).await;
    if !answer.map_err(|error| call_failed("cannot revoke the invitation", error))?.value.found {
        let hint = "`registryctl hosts` lists the invitations".to_owned();
        return Err(CliError::NotFound { what: format!("there is no invitation {id:?}"), hint });
    }
    if session.output.json {
        return session.print(&line(&json!({"id": id, "found": true})));
    }
    session.print(&table(&["INVITATION", "STATE"], vec![vec![id, "revoked".to_owned()]]))
}
