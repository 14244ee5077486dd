//! The `init` command, which makes a host the first of a cluster.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use flux_client::internal::TokenSource;
use flux_input::command;
use flux_session::host::layout::{self, Layout};
use flux_session::host::secret::{self, sha256};
use flux_session::output::{line, time, unix_ms};
use flux_session::{CliError, Session};
use flux_tls::issue::{Authority, CA_LIFETIME};
use flux_tls::rustls::pki_types::CertificateDer;
use flux_tls::rustls::pki_types::pem::PemObject;
use proto::registry::v1 as wire;
use serde_json::{Map, json};

use super::join::Join;
use crate::backup::key;
use crate::backup::restore::{self, Restore, RestoreFlags};
use crate::config::files::Files;
use crate::config::invitation::Invitation;
use crate::config::record::{BALANCER, Cluster, ConsulApi, HostFlags, NODE, Origin, Record, SERVICES};
use crate::config::shared::Shared;
use crate::firewall;
use crate::remote::setup::{self, SetupFlags};
use crate::servers::{checks, start};
use crate::system::changes::Changes;

pub(crate) const HELP: &str = "Examples:
  registryctl init --on root@a,root@b,root@c --package flux_*.deb --acme-email ops@example.com
  registryctl init --address 10.0.0.1 --acme-email ops@example.com
  registryctl init --address 10.0.0.1 --restore host.tar.age --backup-key backup.key

The command is safe to repeat. It refuses to overwrite an installation that was set up by hand.
Afterwards, root's registryctl on the hosts needs no flags or variables.
With --on, it checks every host before it changes one, and stores a context that --context names. Repeat it to add hosts.";

/// The first invitation completes a cluster of three.
const INVITATION_USES: u32 = 2;
const INVITATION_TTL_MS: u64 = 3_600_000;

#[derive(Debug, Args)]
pub struct Init {
    /// Set up these machines through `ssh`, instead of this one. Give destinations such as root@203.0.113.1, with commas.
    #[arg(id = "on", long = "on", value_name = "DESTINATIONS", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["address", "restore"])]
    _on: Vec<String>,
    #[command(flatten)]
    _setup: SetupFlags,
    #[command(flatten)]
    host: HostFlags,
    #[command(flatten)]
    backup: RestoreFlags,
    /// Turn on HTTPS with automatic certificates, and accept the certificate authority's terms of service. The
    /// authority gets this contact address.
    #[arg(long, value_name = "ADDRESS", value_parser = email, conflicts_with = "restore")]
    acme_email: Option<String>,
    /// The ACME directory of the certificate authority [default: Let's Encrypt].
    #[arg(long, value_name = "URL", requires = "acme_email", value_parser = directory)]
    acme_directory: Option<String>,
    /// CA certificates that verify the ACME directory. With --on, the file is read on this computer, or else on the first host
    /// [default: the system's].
    #[arg(long, value_name = "FILE", requires = "acme_email")]
    acme_ca_file: Option<PathBuf>,
    /// The certificates of `--acme-ca-file`, if `--on` has sent them.
    #[arg(skip)]
    sent_acme_ca: Option<String>,
    /// Serve Consul's API on this port of every node, and run its clients' health checks. Without a value, the port is 8500.
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "8500", value_parser = clap::value_parser!(u16).range(1..))]
    consul: Option<u16>,
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Init) -> Result<(), CliError> {
    checks::system(layout)?;
    checks::clock(session, layout).await?;
    let backup = flags.backup.open().await?;
    let mut changes = Changes::new(layout);
    changes.names_files = !flags.host.is_sent;
    let result = Box::pin(set_up(session, layout, &mut changes, flags, backup.as_ref())).await;
    let record = changes.end(session, result).await?;
    let has_tls = matches!(record.origin, Origin::Init { acme_email: Some(_), .. });
    flags.host.warn_about_ports(session, &record, has_tls);
    start::describe(session, layout, &record);
    if backup.is_none() && !flags.host.is_sent {
        key::remind(session, layout);
    }
    report(session, layout, &record).await?;
    let Some(backup) = backup else { return Ok(()) };
    // This follows the invitation, because a service may need one on another host.
    Box::pin(backup.install_services(session, layout)).await
}

async fn set_up(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Init,
    backup: Option<&Restore>,
) -> Result<Record, CliError> {
    changes.lock(session).await?;
    restore::begin(layout, changes, backup)?;
    let mut record = match Record::read(layout)? {
        None => {
            checks::no_installation(layout)?;
            found(layout, changes, flags, backup)?
        }
        Some(old) => match flags.conflict(&old) {
            None => {
                changes.are_kept = true;
                session.log(match old.pending {
                    Some(_) => "continuing an interrupted `registryctl init`",
                    None => "this host is already initialised, and its files stay as they are",
                });
                if flags.acme_ca_file.is_some() {
                    session.log("warning: a repeated `init` does not read --acme-ca-file; to change it, edit acme.caFile in balancer.yaml");
                }
                old
            }
            // Nothing has used the files of the interrupted command.
            Some(_) if old.pending.is_some() && !layout.has(layout::NODE_DATA) => {
                found(layout, changes, flags, backup)?
            }
            Some(what) => {
                let hint = format!(
                    "change its settings in {}. {}",
                    layout.shown(layout::ETC),
                    checks::start_over(layout)
                );
                return Err(CliError::Refused { what, hint });
            }
        },
    };
    if let Some(pending) = &record.pending {
        let Some((cluster, _)) = &pending.founding else {
            return Err(CliError::Other(format!(
                "{} lacks the cluster's keys",
                layout.shown(layout::RECORD)
            )));
        };
        record.write(changes)?;
        restore::write_files(session, changes, &Files { layout, record: &record, pending, cluster }, backup)?;
    }
    if let Some(backup) = backup {
        Box::pin(backup.fill_registry(session, layout, changes, &record)).await?;
        // The user must be able to correct a saved setting that does not suit this host.
        changes.are_kept = true;
    }
    start::start(session, layout, changes, &record).await?;
    Box::pin(firewall::set_up(session, layout, changes, &record)).await?;
    if layout.is_system {
        changes.remove(layout::SEED)?;
    }
    record.pending = None;
    record.write(changes)?;
    Ok(record)
}

impl Init {
    /// Sets the address that `init --on` has chosen, and the certificates that it has read.
    pub(crate) fn take_place(
        &mut self,
        address: IpAddr,
        acme_ca_pem: Option<String>,
    ) -> Result<(), CliError> {
        self.host.is_sent = true;
        self.sent_acme_ca = acme_ca_pem;
        if self.host.address.replace(address).is_none() && self.backup.restore.is_none() {
            return Ok(());
        }
        Err(CliError::Usage {
            what: "--on cannot be used with --address or --restore".to_owned(),
            hint: "give --network in place of --address, and restore a backup on the host itself".to_owned(),
        })
    }

    /// Returns the certificates of `--acme-ca-file`.
    pub(crate) fn acme_ca(&self) -> Result<Option<String>, CliError> {
        match &self.sent_acme_ca {
            Some(pem) => Ok(Some(pem.clone())),
            None => self.acme_ca_file.as_deref().map(setup::acme_ca_pem).transpose(),
        }
    }

    /// Makes the checks of `init` or `join` for a host with these `roles`, and changes nothing. Returns the host's name.
    pub(crate) fn check(
        mut self,
        layout: &Layout,
        roles: Vec<String>,
        is_listed: bool,
    ) -> Result<String, CliError> {
        if !is_listed {
            self.host = HostFlags::default();
        }
        if let Some(old) = Record::read(layout)? {
            let conflict = match &old.origin {
                _ if old.pending.is_some() => None,
                Origin::Init { .. } => self.conflict(&old),
                Origin::Join { .. } => self.conflict_after_join(layout, &old)?,
            };
            let hint =
                format!("leave out that flag, or change the settings in {}", layout.shown(layout::ETC));
            return conflict.map_or(Ok(old.name), |what| Err(CliError::Refused { what, hint }));
        }
        checks::no_installation(layout)?;
        let address = self.host.address.map_or_else(checks::only_address, Ok)?;
        let mut record =
            self.host.record(layout, address, Origin::Join { invitation_id: String::new() }, None)?;
        record.roles = roles;
        record.consul = self.consul.map(|port| ConsulApi { port, run_checks: true });
        checks::disk(layout, &record)?;
        checks::ports(layout, &record, self.acme_email.is_some())?;
        Ok(record.name)
    }

    /// Describes how the flags contradict a host that has joined.
    fn conflict_after_join(&self, layout: &Layout, record: &Record) -> Result<Option<String>, CliError> {
        let lacks_acme =
            self.acme_email.is_some() && Shared::read(layout)?.is_some_and(|shared| shared.acme.is_none());
        let lacks_consul = self.consul.is_some() && record.has(NODE) && record.consul.is_none();
        let lacked = [(lacks_acme, "no --acme-email"), (lacks_consul, "no --consul")]
            .into_iter()
            .find(|(lacks, _)| *lacks);
        let flag = self.host.conflict(record).or(lacked.map(|(_, flag)| flag.to_owned()));
        Ok(flag.map(|flag| format!("this host has already joined, with {flag}")))
    }

    /// Returns the `join` of a host with the same flags.
    pub(crate) fn into_join(self, invitation: String) -> Box<Join> {
        Box::new(Join::new(invitation, self.host))
    }

    /// Describes how the flags contradict `record`.
    fn conflict(&self, record: &Record) -> Option<String> {
        let Origin::Init { acme_email, acme_directory, .. } = &record.origin else {
            return Some(format!("this host has already joined a cluster, as {}", record.name));
        };
        let differs = |flag: &str, given: &Option<String>, own: &Option<String>| {
            let own_flag = own.as_ref().map_or_else(|| format!("no {flag}"), |own| format!("{flag} {own}"));
            (given.is_some() && given != own).then_some(own_flag)
        };
        let flag =
            self.host.conflict(record).or_else(|| differs("--acme-email", &self.acme_email, acme_email));
        let [given, own] = [self.consul, record.consul.map(|consul| consul.port)]
            .map(|port| port.map(|port| port.to_string()));
        let flag = flag.or_else(|| differs("--consul", &given, &own));
        let flag = flag.or_else(|| differs("--acme-directory", &self.acme_directory, acme_directory))?;
        Some(format!("this host is already initialised, with {flag}"))
    }

    fn shared(&self) -> Result<Shared, CliError> {
        let sealing_key = format!("{}\n", hex::encode(secret::random()?));
        let Some(email) = &self.acme_email else { return Ok(Shared { sealing_key, ..Shared::default() }) };
        let mut acme =
            Map::from_iter([("email".to_owned(), json!(email)), ("agreeToTerms".to_owned(), json!(true))]);
        acme.extend(self.acme_directory.iter().map(|url| ("directory".to_owned(), json!(url))));
        acme.extend(self.acme_ca()?.map(|pem| ("caFile".to_owned(), pem.into())));
        Ok(Shared { sealing_key, acme: Some(acme), ..Shared::default() })
    }
}

/// Checks the host, and generates everything that a new cluster starts with.
fn found(
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Init,
    backup: Option<&Restore>,
) -> Result<Record, CliError> {
    let address = flags.host.address.map_or_else(checks::only_address, Ok)?;
    let (shared, now_ms) =
        (backup.and_then(Restore::shared).map_or_else(|| flags.shared(), Ok)?, unix_ms(SystemTime::now()));
    shared.dns_hook().map_or(Ok(()), |program| restore::check_dns_hook(layout, backup, program))?;
    let (ca_pem, ca_key_pem) = match backup {
        Some(backup) => backup.authority()?,
        None => {
            let ca = Authority::generate(CA_LIFETIME).map_err(|error| CliError::Other(error.to_string()))?;
            (ca.cert_pem, ca.key_pem)
        }
    };
    let mut invitation = Invitation::generate()?;
    let mut record = flags.host.record(
        layout,
        address,
        Origin::Join { invitation_id: String::new() },
        backup.map(Restore::host),
    )?;
    invitation.ca_sha256 = sha256(
        CertificateDer::from_pem_slice(ca_pem.as_bytes())
            .map_err(|error| CliError::Other(format!("invalid CA: {error}")))?,
    );
    invitation.dns_hook = shared.dns_hook().map(str::to_owned);
    let acme = |key: &str| shared.acme.as_ref()?.get(key)?.as_str().map(str::to_owned);
    invitation.endpoints = vec![record.endpoint()];
    record.origin = Origin::Init {
        invitation: invitation.text(),
        expires_at_ms: now_ms + INVITATION_TTL_MS,
        acme_email: shared.acme.as_ref().map(|_| acme("email").unwrap_or_default()),
        acme_directory: acme("directory"),
    };
    (record.roles, record.node_id) = ([NODE, BALANCER, SERVICES].map(str::to_owned).into(), 1);
    record.consul =
        flags.consul.map(|port| ConsulApi { port, run_checks: true }).or_else(|| backup?.host().consul);
    checks::disk(layout, &record)?;
    checks::ports(layout, &record, shared.acme.is_some())?;

    let mut pending = record.pending.take().expect("a new record has secrets");
    let dated = Shared { rebuilt_from_ms: backup.map(Restore::created_at_ms), ..shared.clone() };
    let carried = if Invitation::can_carry(&dated) { &dated } else { &shared };
    let (mut seed, mut request) = (wire::HostSeed::default(), invitation.request(Some(carried))?);
    (request.uses, request.ttl_ms) = (INVITATION_USES, INVITATION_TTL_MS);
    (seed.host, seed.invitation) = (Some(pending.request(&record, now_ms)), Some(request));
    seed.backup_public_key = match backup {
        Some(backup) => backup.found_key(changes)?,
        None => key::found(layout, changes)?,
    };
    let cluster = Cluster {
        endpoints: invitation.endpoints,
        peer: None,
        ca_pem,
        ca_key_pem,
        root_token: secret::token()?,
        shared: Some(shared),
    };
    backup.map_or(Ok(()), |backup| backup.start_anew(changes))?;
    pending.founding = Some((cluster, seed));
    Ok(Record { pending: Some(pending), ..record })
}

async fn report(session: &mut Session<'_>, layout: &Layout, record: &Record) -> Result<(), CliError> {
    let Origin::Init { invitation: text, expires_at_ms, acme_email, acme_directory } = &record.origin else {
        return Ok(());
    };
    let invitation = Invitation::parse(text)?;
    let mut is_usable = unix_ms(SystemTime::now()) < *expires_at_ms;
    if layout.is_system && is_usable {
        let token = TokenSource::File(layout.path(layout::ROOT_TOKEN));
        layout::connect(session, &layout.endpoints()?, &layout.path(layout::CA), Some(token))?;
        let list = session.call(wire::ListHostsRequest::default()).await;
        is_usable =
            list.map_or(true, |list| list.value.invitations.iter().any(|one| one.id == invitation.id()));
    }
    session.log(&match (acme_email, acme_directory.as_deref().unwrap_or("Let's Encrypt")) {
        (Some(_), authority) => {
            format!("certificates come from {authority}; --acme-email accepts its terms of service")
        }
        (None, _) => "the balancer serves only plain HTTP, because there is no --acme-email".to_owned(),
    });
    if let Some(consul) = record.consul {
        session.log(&format!(
            "Consul's clients need CONSUL_HTTP_ADDR=https://{}, CONSUL_CACERT={} and a token in CONSUL_HTTP_TOKEN",
            record.at(consul.port),
            layout.shown(layout::CA)
        ));
    }
    if layout.is_system && record.address.is_loopback() {
        session.log(&format!(
            "warning: no other machine can reach {}, so this cluster cannot grow",
            record.address
        ));
    }
    let (endpoint, ca_hash) = (record.endpoint(), hex::encode(invitation.ca_sha256));
    let url = format!("{endpoint}/ui/");
    if session.output.json {
        return session.print(&line(&json!({
            "name": record.name,
            "address": record.address,
            "roles": record.roles,
            "node_id": record.node_id,
            "endpoints": [endpoint],
            "ca_hash": ca_hash,
            "web_interface": url,
            "invitation": is_usable.then_some(text),
            "invitation_expires_at_ms": is_usable.then_some(expires_at_ms),
        })));
    }
    let join = match is_usable {
        true => format!(
            "To add two more hosts, run this on each before {}:\n\n  registryctl join {text}",
            time(*expires_at_ms)
        ),
        false => "To add a host, run `registryctl invite`.".to_owned(),
    };
    let login =
        command!("registryctl login --endpoints {} --ca-hash {} --token-file FILE", endpoint, ca_hash);
    session.print(&format!(
        "{} is the first host of the cluster. To work from another machine, create a token with\n\
         `registryctl token create NAME --grant admin`, save it in a file there, and run:\n\n  \
         {login}\n\n\
         The web interface takes the same token: {url}\n\n{join}\n",
        record.name
    ))
}

fn email(text: &str) -> Result<String, &'static str> {
    let text = text.trim().trim_start_matches("mailto:");
    let is_plain = text.chars().all(|c| c.is_ascii_graphic() && !",<>\"".contains(c));
    match text.split_once('@') {
        Some((user, domain))
            if is_plain && !user.is_empty() && domain.contains('.') && !domain.contains('@') =>
        {
            Ok(text.to_owned())
        }
        _ => Err("expected one address, such as ops@example.com"),
    }
}

fn directory(text: &str) -> Result<String, &'static str> {
    let is_valid = text.trim().parse::<http::Uri>().is_ok_and(|uri| uri.scheme_str() == Some("https"));
    is_valid.then(|| text.trim().to_owned()).ok_or("expected a URL that starts with https://")
}
