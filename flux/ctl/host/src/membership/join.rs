//! The `join` command, which adds a host to a cluster.
//!
//! The host checks the cluster's CA, has the registry check the invitation, and checks its own ports and DNS hook. Only
//! then does it write anything, or use the invitation.

use std::path::Path;
use std::time::SystemTime;

use clap::Args;
use flux_client::internal::{Secret, TokenSource};
use flux_client::{Code, Error};
use flux_input::command;
use flux_input::file::{self, Streams};
use flux_session::host::layout::{self, Layout, connect, failed};
use flux_session::host::pin::{Pinned, fetch_ca};
use flux_session::host::secret::sha256;
use flux_session::output::{line, unix_ms};
use flux_session::registry::seal_keys::SealKeys;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;

use super::remove;
use crate::backup::restore::{self, Restore, RestoreFlags};
use crate::backup::{key, rights};
use crate::config::files::Files;
use crate::config::invitation::Invitation;
use crate::config::record::{BALANCER, Cluster, ConsulApi, HostFlags, Limits, NODE, Origin, Pending, Record};
use crate::firewall;
use crate::servers::{checks, start};
use crate::system::changes::Changes;

#[derive(Debug, Args)]
pub struct Join {
    /// The invitation, or - to read it from standard input. Other users can see an argument in the process list.
    #[arg(required = true, value_name = "INVITATION", value_parser = |text: &str| Ok::<_, String>(Secret(text.to_owned())))]
    invitation: Vec<Secret>,
    #[command(flatten)]
    host: HostFlags,
    #[command(flatten)]
    backup: RestoreFlags,
}

impl Join {
    pub(super) fn new(invitation: String, host: HostFlags) -> Join {
        Join { invitation: vec![Secret(invitation)], host, backup: RestoreFlags::default() }
    }
}

/// One run of the command.
struct Joining<'a> {
    layout: &'a Layout,
    flags: &'a HostFlags,
    invitation: Invitation,
    node: Pinned,
    backup: Option<&'a Restore>,
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Join) -> Result<(), CliError> {
    // A terminal may have broken it into several words.
    let mut text: String = flags.invitation.iter().map(|word| word.0.as_str()).collect();
    if text == "-" {
        let input = file::read(Path::new("-"), 1, Streams::AllowSlow);
        text = file::text_lossy(
            &input.map_err(|error| CliError::Other(format!("cannot read the invitation: {error}")))?,
        );
    }
    let invitation = Invitation::parse(&text)?;
    checks::system(layout)?;
    checks::clock(session, layout).await?;
    let backup = flags.backup.open().await?;
    let node = fetch_ca(&invitation.endpoints, invitation.ca_sha256, session.slow_timeout).await?;
    let (joining, mut changes) = (
        Joining { layout, flags: &flags.host, invitation, node, backup: backup.as_ref() },
        Changes::new(layout),
    );
    changes.names_files = !flags.host.is_sent;
    let result = Box::pin(joining.run(session, &mut changes)).await;
    let record = changes.end(session, result).await?;
    Box::pin(key::try_fetch(session, layout)).await;
    if let Some(backup) = &backup {
        backup.warn_about_key(session, &record);
        Box::pin(backup.install_services(session, layout)).await?;
    }
    start::describe(session, layout, &record);
    if session.output.json {
        let Record { name, address, roles, node_id, .. } = &record;
        return session.print(&line(&json!({
            "name": name,
            "address": address,
            "roles": roles,
            "node_id": (*node_id != 0).then_some(node_id),
            "endpoints": layout.endpoints()?,
            "invitation": joining.invitation.id(),
        })));
    }
    session.print(&format!(
        "{} ({}) is a host of the cluster, with the roles {}.\n",
        record.name,
        record.address,
        record.roles.join(", ")
    ))
}

impl Joining<'_> {
    async fn run(&self, session: &mut Session<'_>, changes: &mut Changes<'_>) -> Result<Record, CliError> {
        changes.lock(session).await?;
        restore::begin(self.layout, changes, self.backup)?;
        let Some(old) = Record::read(self.layout)? else {
            checks::no_installation(self.layout)?;
            return self.join_anew(session, changes, None).await;
        };
        let is_same =
            matches!(&old.origin, Origin::Join { invitation_id } if *invitation_id == self.invitation.id());
        let is_current = match old.pending {
            Some(_) if is_same => true,
            // Nothing has used the files of the interrupted command.
            Some(_) if !self.layout.has(layout::NODE_DATA) => false,
            _ => self.is_member(session, &old).await?,
        };
        if !is_current || (old.pending.is_some() && !is_same) {
            return self.join_anew(session, changes, Some(&old)).await;
        }
        if let Some(flag) = self.flags.conflict(&old) {
            let hint = format!(
                "to change that, run `{remove}`, and join with a new invitation",
                remove = command!("registryctl hosts remove {}", old.name),
            );
            return Err(CliError::Refused {
                what: format!("this host has already joined, with {flag}"),
                hint,
            });
        }
        changes.are_kept = true;
        if old.pending.is_some() {
            session.log("continuing an interrupted `registryctl join`");
            return self.enter(session, changes, old).await;
        }
        session.log("this host has already joined, and its files stay as they are");
        if !is_same {
            session.log(&format!(
                "warning: the invitation is not used. To take its roles and limits, or to become a node again after a \
                 recovery, first run `{remove}`",
                remove = command!("registryctl hosts remove {}", old.name),
            ));
        }
        start::start(session, self.layout, changes, &old).await?;
        Box::pin(firewall::set_up(session, self.layout, changes, &old)).await?;
        Ok(old)
    }

    /// Returns whether the cluster still accepts this host's token. Fails if the host belongs to another cluster.
    async fn is_member(&self, session: &mut Session<'_>, old: &Record) -> Result<bool, CliError> {
        let own = flux_tls::pem::certificates(&self.layout.path(layout::CA)).unwrap_or_default();
        if !own.is_empty() && own.iter().all(|ca| sha256(ca) != self.invitation.ca_sha256) {
            let what = format!("this host already belongs to another cluster, as {}", old.name);
            return Err(CliError::Refused { what, hint: checks::start_over(self.layout) });
        }
        self.connect(session, Some(TokenSource::File(self.layout.path(layout::HOST_TOKEN))))?;
        match session.client.whoami().await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Code::Unauthenticated => Ok(false),
            Err(error) => Err(failed("cannot ask the cluster about this host", &error)),
        }
    }

    /// Joins with new secrets. `old` is what the host was before.
    async fn join_anew(
        &self,
        session: &mut Session<'_>,
        changes: &mut Changes<'_>,
        old: Option<&Record>,
    ) -> Result<Record, CliError> {
        if let Some(old) = old.filter(|old| old.pending.is_none() && self.backup.is_some()) {
            return Err(restore::not_empty(self.layout, old));
        }
        let origin = Origin::Join { invitation_id: self.invitation.id() };
        let mut record = self.flags.record(
            self.layout,
            self.flags.address.unwrap_or(self.node.local),
            origin,
            self.backup.map(Restore::host),
        )?;
        let checked = Box::pin(self.check(session, &record)).await?;
        record.roles = checked.host.unwrap_or_default().roles;
        let consul_port = u16::try_from(checked.consul_port).ok().filter(|port| *port != 0);
        record.consul = consul_port.map(|port| ConsulApi { port, run_checks: checked.run_checks });
        self.backup.map_or(Ok(()), |backup| backup.check_roles(&record))?;
        if old.is_none_or(|old| old.pending.is_some()) {
            // It would be another cluster's.
            changes.remove(layout::BACKUP_RECIPIENTS)?;
        }
        if record.has(BALANCER)
            && let Some(program) = &self.invitation.dns_hook
        {
            restore::check_dns_hook(self.layout, self.backup, program)?;
        }
        checks::disk(self.layout, &record)?;
        if old.is_some() {
            start::stop(self.layout, changes).await?;
        }
        checks::ports(self.layout, &record, checked.automatic_certificates)?;
        self.flags.warn_about_ports(session, &record, checked.automatic_certificates);
        if self.layout.has(layout::NODE_DATA) {
            let aside = format!("{}.removed-{}", layout::NODE_DATA, unix_ms(SystemTime::now()));
            changes.rename(layout::NODE_DATA, &aside)?;
            session.log(&format!("moving the data of the former node to {}", self.layout.shown(&aside)));
        }
        self.backup.map_or(Ok(()), |backup| backup.start_anew(changes))?;
        record.write(changes)?;
        let record = self.enter(session, changes, record).await?;
        if old.is_some_and(|old| old.pending.is_none()) {
            session
                .log("the tokens of this host's services are revoked; repeat `registryctl install` for each");
        }
        Ok(record)
    }

    /// Asks the registry what this host would get, without using the invitation.
    async fn check(
        &self,
        session: &mut Session<'_>,
        record: &Record,
    ) -> Result<wire::JoinHostResponse, CliError> {
        let refused = |error: Error| failed("cannot join", &error);
        let offer = self.call(session, record, None, true).await?.map_err(refused)?;
        let Some(old) = self.backup.map(Restore::host) else { return Ok(offer) };
        let narrowed = self.call(session, record, Some(old), true).await?.map_err(refused)?;
        rights::check(session, old, &offer.host.unwrap_or_default(), &narrowed)?;
        Ok(narrowed)
    }

    /// Uses the invitation for a pending record, writes the files and starts the units.
    async fn enter(
        &self,
        session: &mut Session<'_>,
        changes: &mut Changes<'_>,
        mut record: Record,
    ) -> Result<Record, CliError> {
        let former = self.backup.map(Restore::host);
        let response = self.call(session, &record, former, false).await?.map_err(|error| {
            // The registry may have stored the host and not yet its tokens.
            changes.are_kept |= error.is_retryable() || !error.had_no_effect();
            failed("cannot join", &error)
        })?;
        let host = response.host.clone().unwrap_or_default();
        (record.roles, record.node_id) = (host.roles.clone(), host.node_id);
        record.limits = Some(Limits::of(&host));
        for old in &response.replaced {
            session.log(&format!(
                "removed the lost host {} at {}, which this one replaces",
                old.name, old.address
            ));
            remove::name_secrets(session, old);
        }
        let result = self.set_up(session, changes, &record, &response).await;
        if result.is_err() && !changes.are_kept {
            changes.are_kept =
                !self.leave(session, &host, &response.root_token, &pending(&record).host_token).await;
        }
        result?;
        record.pending = None;
        changes.are_kept = true;
        record.write(changes)?;
        Ok(record)
    }

    async fn set_up(
        &self,
        session: &mut Session<'_>,
        changes: &mut Changes<'_>,
        record: &Record,
        response: &wire::JoinHostResponse,
    ) -> Result<(), CliError> {
        let mut endpoints = response.endpoints.clone();
        if record.has(NODE) && !endpoints.contains(&record.endpoint()) {
            endpoints.push(record.endpoint());
        }
        let damaged =
            || CliError::Other("the balancers' settings in the invitation cannot be decrypted".to_owned());
        let shared =
            (!response.sealed.is_empty()).then(|| self.invitation.open(&response.sealed).ok_or_else(damaged));
        let cluster = Cluster {
            endpoints,
            peer: response.peer.rsplit("://").next().map(str::to_owned),
            ca_pem: response.ca_pem.clone(),
            ca_key_pem: response.ca_key_pem.clone(),
            root_token: response.root_token.clone(),
            shared: shared.transpose()?,
        };
        if let Some(shared) = cluster.shared.as_ref().filter(|shared| shared.acme.is_some()) {
            Box::pin(self.check_sealing_key(session, &shared.sealing_key, pending(record))).await?;
        }
        let files = Files { layout: self.layout, record, pending: pending(record), cluster: &cluster };
        restore::write_files(session, changes, &files, self.backup)?;
        // The user must be able to correct a saved setting that does not suit this host.
        changes.are_kept |= self.backup.is_some();
        Box::pin(firewall::set_up(session, self.layout, changes, record)).await?;
        start::start(session, self.layout, changes, record).await
    }

    /// Fails if the key has changed since the invitation was made, as after a restore or a rotation.
    async fn check_sealing_key(
        &self,
        session: &mut Session<'_>,
        text: &str,
        pending: &Pending,
    ) -> Result<(), CliError> {
        self.connect(session, Some(TokenSource::Value(Secret(pending.balancer_token.clone()))))?;
        let keys = SealKeys::read(&session.client).await;
        let keys = keys.map_err(|error| failed("cannot check the sealing key", &error))?;
        let flaw = match flux_tls::seal_keys::ids(text) {
            Ok(ids) => keys.flaw(&ids),
            Err(why) => Some(format!("has an invalid sealing key: {why}")),
        };
        let Some(flaw) = flaw else { return Ok(()) };
        Err(CliError::Refused {
            what: format!("HTTPS would fail on this host, because the invitation {flaw}"),
            hint: "run `registryctl invite` on a host whose seal.key is current, and join with that invitation. If the \
                   key is lost, run `registryctl certs renew --all` first"
                .to_owned(),
        })
    }

    /// Takes a host that has failed to start out of the cluster, and returns whether that worked.
    async fn leave(
        &self,
        session: &mut Session<'_>,
        host: &wire::Host,
        root_token: &str,
        host_token: &str,
    ) -> bool {
        // Removing a node needs the root token, which only such a host has.
        let root_token = root_token
            .split(['\n', '\r'])
            .filter_map(|line| line.split_whitespace().next())
            .find(|word| !word.starts_with('#'));
        let token = root_token.unwrap_or(host_token);
        let has_left = self.connect(session, Some(TokenSource::Value(Secret(token.to_owned())))).is_ok()
            && Box::pin(remove::remove(session, host, "its join failed", true)).await.is_ok();
        if has_left {
            session.log("this host has left the cluster again; its use of the invitation still counts");
        }
        has_left
    }

    /// The outer error is this host's, and the inner one the registry's.
    async fn call(
        &self,
        session: &mut Session<'_>,
        record: &Record,
        former: Option<&Record>,
        check_only: bool,
    ) -> Result<Result<wire::JoinHostResponse, Error>, CliError> {
        self.connect(session, None)?;
        let mut request = pending(record).request(record, unix_ms(SystemTime::now()));
        (request.secret, request.check_only) = (self.invitation.secret(), check_only);
        request.former = former.map(rights::former);
        Ok(session.call(request).await.map(|answer| answer.value))
    }

    fn connect(&self, session: &mut Session<'_>, token: Option<TokenSource>) -> Result<(), CliError> {
        connect(session, std::slice::from_ref(&self.node.endpoint), self.node.ca.path(), token)
    }
}

fn pending(record: &Record) -> &Pending {
    record.pending.as_ref().expect("the host has not finished joining")
}
