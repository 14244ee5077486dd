//! The `hosts remove` command. Each step is skipped if it is complete, so a repetition resumes.

use std::time::Duration;

use clap::Args;
use flux_client::Role;
use flux_commands::cluster;
use flux_commands::hosts::{self, call_failed};
use flux_session::flags::instance::Reason;
use flux_session::output::{line, table};
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;

use crate::config::record::{BALANCER, NODE, SERVICES};

/// How long a learner may take to catch up before it takes over from the only voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The role that gives a host a secret that cannot be revoked, the secret, and its section of the reference.
const SECRETS: [(&str, &str, &str); 7] = [
    (NODE, "the root token", "hosts.md#rotate-the-root-token"),
    (NODE, "the CA's key", "hosts.md#rotate-the-ca"),
    (
        NODE,
        "the private backup key, if `init` or a rotation wrote it there",
        "backups.md#rotate-the-backup-key",
    ),
    (NODE, "the values in the key-value store", APPLICATION_SECRETS),
    (BALANCER, "the sealing key and the certificates' private keys", "hosts.md#rotate-the-sealing-key"),
    (BALANCER, "the password hashes of the policies", APPLICATION_SECRETS),
    (SERVICES, "the variables of its services", APPLICATION_SECRETS),
];
const APPLICATION_SECRETS: &str = "hosts.md#rotate-your-applications-secrets";

#[derive(Debug, Args)]
pub struct Remove {
    /// The host's name or address.
    name: String,
    /// Do not revoke the invitation that the host has used, or those that were made on it.
    #[arg(long)]
    keep_invitations: bool,
    #[command(flatten)]
    reason: Reason,
}

pub(crate) async fn run(session: &mut Session<'_>, flags: &Remove) -> Result<(), CliError> {
    let Remove { name, keep_invitations, reason } = flags;
    let wire::ListHostsResponse { hosts, invitations, .. } = hosts::fetch(session).await?;
    let host = host_list::find(&hosts, name)?;
    let wire::RemoveHostResponse { revoked, revoked_invitations, .. } =
        Box::pin(remove(session, host, &reason.why, *keep_invitations)).await?;
    if session.output.json {
        let secrets: Vec<_> =
            known_secrets(host).map(|(secret, docs)| json!({"secret": secret, "rotation": docs})).collect();
        session.print(&line(&json!({
            "name": host.name,
            "found": true,
            "revoked": revoked,
            "revoked_invitations": revoked_invitations,
            "known_secrets": secrets,
        })))?;
    } else {
        let row = vec![host.name.clone(), "removed".to_owned(), revoked.join(",")];
        session.print(&table(&["NAME", "STATE", "REVOKED TOKENS"], vec![row]))?;
    }
    if !revoked_invitations.is_empty() {
        session.log(&format!("revoked the invitations that it knew: {}", revoked_invitations.join(", ")));
    }
    name_secrets(session, host);
    let open = invitations.iter().filter(|one| !revoked_invitations.contains(&one.id));
    Box::pin(name_remains(session, host, open.collect())).await;
    let members = session.client.members().await.map(|answer| answer.value).unwrap_or_default();
    if host.node_id != 0 && members.len() == 2 && members.iter().all(|node| node.role != Role::Learner) {
        session
            .log("warning: the registry now needs both of its voters; add a host with `registryctl invite`");
    }
    session.log(&format!("if {} is running, take it out of DNS and stop its flux units", host.name));
    Ok(())
}

/// Returns the secrets of a host that cannot be revoked, each with the place that describes its rotation.
fn known_secrets(host: &wire::Host) -> impl Iterator<Item = (String, String)> {
    let known = SECRETS.into_iter().filter(|(role, ..)| host.roles.iter().any(|own| own == role));
    known.map(|(role, secret, section)| {
        let mut secret = secret.to_owned();
        if role == SERVICES && !host.installed.is_empty() {
            secret += &format!(" ({})", host.installed.join(", "));
        }
        (secret, format!("/usr/share/doc/flux/docs/reference/{section}"))
    })
}

pub(crate) fn name_secrets(session: &Session<'_>, host: &wire::Host) {
    for (secret, docs) in known_secrets(host) {
        session.log(&format!("{} knew {secret}. Unless its disk is erased, rotate that: {docs}", host.name));
    }
}

/// Names the `open` invitations, the tokens and the routes that a removed host may have used or created.
pub(crate) async fn name_remains(session: &Session<'_>, host: &wire::Host, mut open: Vec<&wire::Invitation>) {
    let name = |what: &str, names: Vec<String>, command: &str| {
        if !names.is_empty() {
            session.log(&format!("{what}: {}; see `registryctl {command}`", names.join(", ")));
        }
    };
    let is_node = host.node_id != 0;
    open.retain(|one| is_node || one.id == host.invitation);
    let ids = open.iter().map(|one| one.id.clone()).collect();
    name("warning: it may know these invitations, which stay valid", ids, "hosts revoke");
    if is_node && let Ok(tokens) = session.client.tokens().await {
        let made = tokens
            .value
            .into_iter()
            .filter(|token| token.created_by == "root" && token.created_at_ms >= host.joined_at_ms);
        let names = made.map(|token| token.name).collect();
        name(
            "warning: root may have created these tokens on it, and they stay valid",
            names,
            "token revoke --cascade",
        );
    }
    name("the routes and settings of its services stay", host.installed.clone(), "routes");
}

/// Removes a host's node and then the host.
pub(crate) async fn remove(
    session: &mut Session<'_>,
    host: &wire::Host,
    why: &str,
    keeps_invitations: bool,
) -> Result<wire::RemoveHostResponse, CliError> {
    let members = cluster::members(session).await?.value;
    if let Some(node) = hosts::member(host, &members) {
        let others = || members.iter().filter(|other| other.id != node.id);
        if others().all(|other| other.role == Role::Learner) {
            let successor = others().next().ok_or_else(|| CliError::Refused {
                what: format!("{} has the cluster's only node", host.name),
                hint: "first add another host, with `registryctl invite`".to_owned(),
            })?;
            cluster::promote(session, successor.id, PROMOTION_TIMEOUT).await?;
        }
        cluster::remove(session, node, false).await?;
        // The removed node no longer serves calls.
        let endpoints: Vec<String> = others().map(|other| other.rest.clone()).collect();
        session.client = flux_session::client(&endpoints, &session.credentials, session.timeouts())
            .map_err(|error| CliError::call("cannot load the credentials", error))?;
        session.log(&format!("removed node {}", node.id));
    }
    let mut request = wire::RemoveHostRequest::default();
    (request.name, request.by, request.why) = (host.name.clone(), session.actor(), why.to_owned());
    request.keep_invitations = keeps_invitations;
    let answer = session.call(request).await;
    Ok(answer.map_err(|error| call_failed(&format!("cannot remove the host {}", host.name), error))?.value)
}
