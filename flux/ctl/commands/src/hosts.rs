//! The `hosts` commands that need only the registry. `hosts` itself lists the hosts and the unused invitations.

mod addresses;
mod drain;
mod resume;
mod safety;

use clap::Subcommand;
use flux_client::{Code, Error, Member, Role};
use flux_records::drain::HostDrain;
use flux_session::output::{line, table, time};
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use proto::registry::v1 as wire;
use proto::registry::v1::host_status::State;
use serde_json::{Value, json};

use crate::{cluster, drains};

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Take a host's instances, balancer, floating address and leadership out of service, and wait until it can be
    /// rebooted.
    #[command(after_help = drain::HELP)]
    Drain(drain::Drain),
    /// Put a drained host back in service, and wait until its services are ready.
    Resume(resume::Resume),
}

/// Runs a subcommand of `hosts`, or lists the hosts if there is none.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    command: Option<&'a Command>,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        match command {
            None => Box::pin(list(session)).await,
            Some(Command::Drain(flags)) => Box::pin(drain::run(session, flags)).await,
            Some(Command::Resume(flags)) => Box::pin(resume::run(session, flags)).await,
        }
    })
}

async fn list(session: &mut Session<'_>) -> Result<(), CliError> {
    let identity =
        session.client.whoami().await.map_err(|error| call_failed("cannot list the hosts", error))?;
    // Other callers learn neither the hosts' limits on routes, nor who has invited them.
    let is_admin = identity.value.grants.iter().any(|grant| grant == "admin");
    let answer = session.call(wire::ListHostsRequest { brief: !is_admin, ..Default::default() }).await;
    let wire::ListHostsResponse { mut hosts, invitations, .. } =
        answer.map_err(|error| call_failed("cannot list the hosts", error))?.value;
    let drained = Box::pin(drains::drained(&session.client)).await;
    let members = cluster::members(session).await?.value;
    for host in hosts.iter_mut().filter(|host| !is_admin && host_list::has_role(host, "node")) {
        host.node_id = members.iter().find(|member| member.name == host.name).map_or(0, |member| member.id);
    }
    let states = host_list::states(session).await;
    let status = |host: &wire::Host| states.iter().find(|status| status.name == host.name);
    let state = |host: &wire::Host| match status(host).map(wire::HostStatus::state).unwrap_or_default() {
        State::Up => "up",
        State::Degraded => "degraded",
        State::Down => "down",
        State::Off => "off",
        _ if drained.contains_key(&host.name) => "drained",
        _ => "unknown",
    };
    if session.output.json {
        let host = |host: &wire::Host| {
            json!({
                "name": host.name,
                "state": state(host),
                "silent": status(host).map_or("", |status| &status.silent),
                "address": host.address,
                "roles": host.roles,
                "node_id": (host.node_id != 0).then_some(host.node_id),
                "node_state": node_state(host, &members),
                "drained": drained.contains_key(&host.name),
                "drain": drained.get(&host.name).map(|it| json!({"by": it.by, "at_ms": it.at_ms, "why": it.why})),
                "installed": host.installed,
                "services": host.services,
                "routes": is_admin.then_some(&host.routes),
                "joined_at_ms": is_admin.then_some(host.joined_at_ms),
                "invited_by": host.invited_by,
            })
        };
        let hosts: Vec<Value> = hosts.iter().map(host).collect();
        let invitations = is_admin.then(|| Vec::from_iter(invitations.iter().map(invitation_json)));
        return session.print(&line(&json!({"hosts": hosts, "invitations": invitations})));
    }
    let host = |host: &wire::Host| {
        let node =
            node_state(host, &members).map(|state| format!("{} ({state})", host.node_id)).unwrap_or_default();
        let (roles, limits) = (host.roles.join(","), limits(&host.services, &host.routes));
        // Release 0.1.2 admitted nodes with limits.
        let limits = if host.node_id != 0 && !limits.is_empty() {
            "none (has the root token)".to_owned()
        } else {
            limits
        };
        vec![
            host.name.clone(),
            host.address.clone(),
            roles,
            node,
            host.installed.join(","),
            limits,
            match status(host).filter(|status| status.state() == State::Degraded) {
                Some(status) => format!("degraded: no contact with {}", status.silent),
                None => state(host).to_owned(),
            },
        ]
    };
    let header = ["NAME", "ADDRESS", "ROLES", "NODE", "INSTALLED", "LIMITS", "STATE"];
    let (mut header, mut rows) = (header.to_vec(), Vec::from_iter(hosts.iter().map(host)));
    if let Some(limits) = header.iter().position(|name| *name == "LIMITS").filter(|_| !is_admin) {
        header.remove(limits);
        rows.iter_mut().for_each(|row| drop(row.remove(limits)));
    }
    let mut text = table(&header, rows);
    if !drained.is_empty() {
        let row = |(name, drain): (String, HostDrain)| vec![name, time(drain.at_ms), drain.by, drain.why];
        text += "\n";
        text += &table(&["DRAINED", "SINCE", "BY", "WHY"], drained.into_iter().map(row).collect());
    }
    if !invitations.is_empty() {
        let row = |one: &wire::Invitation| {
            let (left, limits) =
                (one.uses.saturating_sub(one.used).to_string(), limits(&one.services, &one.routes));
            vec![one.id.clone(), roles(one), left, limits, time(one.expires_at_ms), one.created_by.clone()]
        };
        text += "\n";
        text += &table(
            &["INVITATION", "ROLES", "USES LEFT", "LIMITS", "EXPIRES", "BY"],
            invitations.iter().map(row).collect(),
        );
    }
    session.print(&text)
}

/// Returns the hosts and the invitations.
pub fn fetch<'a>(session: &'a Session<'_>) -> LocalBoxFuture<'a, Result<wire::ListHostsResponse, CliError>> {
    Box::pin(async move {
        let answer = session.call(wire::ListHostsRequest::default()).await;
        Ok(answer.map_err(|error| call_failed("cannot list the hosts", error))?.value)
    })
}

/// Returns the host's node. The name tells it from a node with the same id in a cluster that a backup was restored to.
pub fn member<'a>(host: &wire::Host, members: &'a [Member]) -> Option<&'a Member> {
    members.iter().find(|member| member.id == host.node_id && member.name == host.name)
}

fn node_state(host: &wire::Host, members: &[Member]) -> Option<&'static str> {
    (host.node_id != 0).then(|| match member(host, members).map(|member| member.role) {
        None => "not a member",
        Some(Role::Learner) => "learner",
        Some(_) => "voter",
    })
}

/// Describes the roles that an invitation allows.
pub fn roles(invitation: &wire::Invitation) -> String {
    match invitation.roles.is_empty() {
        true => "node (up to three),balancer,services".to_owned(),
        false => invitation.roles.join(","),
    }
}

fn limits(services: &[String], routes: &[String]) -> String {
    let services = services.iter().map(|service| format!("register:{service}"));
    services.chain(routes.iter().map(|host| format!("route:{host}"))).collect::<Vec<_>>().join(",")
}

/// Returns an invitation as `--output json` shows it.
pub fn invitation_json(invitation: &wire::Invitation) -> Value {
    let wire::Invitation { id, roles, services, routes, uses, used, expires_at_ms, created_by, .. } =
        invitation;
    json!({
        "id": id,
        "roles": roles,
        "services": services,
        "routes": routes,
        "uses": uses,
        "used": used,
        "expires_at_ms": expires_at_ms,
        "created_by": created_by,
    })
}

/// The registry's refusals of these calls name their own remedy.
pub fn call_failed(what: &str, error: Error) -> CliError {
    match error.code() {
        Code::Precondition => CliError::Refused { what: format!("{what}: {error}"), hint: String::new() },
        _ => CliError::call(what, error),
    }
}
