//! The commands that register, deregister and set the status of instances.

use std::time::Duration;

use clap::{Args, ValueEnum};
use http::Uri;
use tokio::time::sleep;

use super::{CliError, Session};
use crate::{
    Client, Code, Instance, RegistrationState, ShutdownOptions, Status, TTL_DEFAULT, WEIGHT_DEFAULT,
    WriteOptions,
};

/// The default TTL without --keep. It is longer than the SDK's default, because no heartbeats follow.
const TTL_ONCE: Duration = Duration::from_secs(30);

/// How often `register --keep` prints a warning until the first registration succeeds.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

pub(super) const REGISTER_HELP: &str = "Examples:
  registryctl register web --host 10.0.0.7 --port 8082 --keep
  registryctl register web --id web-7 --url http://10.0.0.7:8082 --ttl 1h --tag blue --meta rack=4 --why 'moved here'

Without --keep the lease is not renewed: the instance expires after --ttl unless it sends its own heartbeats.";

/// The `--why` option.
#[derive(Debug, Args)]
pub(super) struct Reason {
    /// Reason for the change, recorded in the history. At most 256 bytes.
    #[arg(long, default_value = "", hide_default_value = true)]
    why: String,
}

#[derive(Debug, Args)]
pub(super) struct Register {
    /// Service name.
    service: String,
    /// Instance id, unique across all services. An existing record with this id is replaced [default:
    /// SERVICE-HOST-PORT].
    #[arg(long)]
    id: Option<String>,
    /// Host name or IP address [default: from --url].
    #[arg(long)]
    host: Option<String>,
    /// Port [default: from --url].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Base URL for requests [default: http://HOST:PORT].
    #[arg(long)]
    url: Option<String>,
    /// Health check path [default: the balancer's setting].
    #[arg(long, default_value = "", hide_default_value = true)]
    health_path: String,
    /// Lease TTL, from 3s to 1h [default: 30s, or 10s with --keep].
    #[arg(long, value_parser = humantime::parse_duration)]
    ttl: Option<Duration>,
    /// Share of traffic relative to other instances, from 1 to 1000.
    #[arg(long, default_value_t = WEIGHT_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=1000))]
    weight: u32,
    /// Availability zone, for balancers that prefer their own zone.
    #[arg(long, default_value = "", hide_default_value = true)]
    zone: String,
    /// Software version of the instance.
    #[arg(long, default_value = "", hide_default_value = true)]
    version: String,
    /// Tag for selecting instances. May be repeated.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Metadata entry. May be repeated.
    #[arg(long = "meta", value_name = "KEY=VALUE", value_parser = key_value)]
    metadata: Vec<(String, String)>,
    /// Initial status.
    #[arg(long, value_enum, default_value = "up")]
    status: StatusName,
    /// Register only if the id is not registered. Otherwise exit with 6.
    #[arg(long, conflicts_with = "keep")]
    if_absent: bool,
    /// Renew the lease, and register again if it is lost, until interrupted. Then drain and deregister.
    #[arg(long)]
    keep: bool,
    /// With --keep, the time to drain before deregistering. At least 500ms.
    #[arg(long, default_value = "500ms", value_parser = humantime::parse_duration, requires = "keep")]
    drain: Duration,
    #[command(flatten)]
    reason: Reason,
}

#[derive(Debug, Args)]
pub(super) struct Deregister {
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub(super) struct SetStatus {
    #[command(flatten)]
    pub(super) target: Target,
    /// New status.
    #[arg(value_enum)]
    pub(super) status: StatusName,
}

/// Selects an instance, and optionally one registration of it.
#[derive(Debug, Args)]
pub(super) struct Target {
    /// Instance id.
    id: String,
    /// Act only on the registration created at this revision. Exits with 6 if it has been replaced.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    reg_rev: Option<u64>,
    #[command(flatten)]
    reason: Reason,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum StatusName {
    /// Receives requests.
    Up,
    /// Finishes requests in flight and receives no new ones.
    Draining,
    /// Stays registered but receives no requests.
    Maintenance,
}

impl From<StatusName> for Status {
    fn from(name: StatusName) -> Status {
        match name {
            StatusName::Up => Status::Up,
            StatusName::Draining => Status::Draining,
            StatusName::Maintenance => Status::Maintenance,
        }
    }
}

impl Register {
    /// Returns whether the command runs until it is interrupted.
    pub(super) fn keeps(&self) -> bool {
        self.keep
    }

    /// Builds the instance, deriving the host and port from the URL or the URL from them.
    fn instance(&self) -> Result<Instance, CliError> {
        let usage = |what: String, hint: &str| CliError::Usage { what, hint: hint.to_owned() };
        let url = self.url.as_deref().map(|url| {
            let parsed = url.parse::<Uri>().ok().filter(|uri| uri.scheme().is_some());
            parsed.ok_or_else(|| {
                usage(format!("--url {url:?} is not a valid URL"), "use a URL such as http://10.0.0.7:8082")
            })
        });
        let url = url.transpose()?;
        let host = self.host.as_deref().or_else(|| url.as_ref()?.host());
        // The host field holds an IPv6 address without brackets.
        let host = host.map(|host| host.trim_matches(['[', ']']).to_owned());
        let port = self.port.or_else(|| port_of(url.as_ref()?));
        let (Some(host), Some(port)) = (host, port) else {
            return Err(usage(
                "the instance has no address".to_owned(),
                "give --host and --port, or --url http://HOST:PORT",
            ));
        };
        let mut instance = Instance::new(&self.service, host, port);
        instance.id = self.id.clone().unwrap_or(instance.id);
        instance.url = self.url.clone().unwrap_or(instance.url);
        instance.health_path.clone_from(&self.health_path);
        instance.ttl = self.ttl.unwrap_or(if self.keep { TTL_DEFAULT } else { TTL_ONCE });
        instance.weight = self.weight;
        instance.zone.clone_from(&self.zone);
        instance.version.clone_from(&self.version);
        instance.tags.clone_from(&self.tags);
        instance.metadata = self.metadata.iter().cloned().collect();
        instance.status = self.status.into();
        Ok(instance)
    }
}

fn port_of(url: &Uri) -> Option<u16> {
    url.port_u16().or_else(|| match url.scheme_str() {
        Some("http") => Some(80),
        Some("https") => Some(443),
        _ => None,
    })
}

fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

fn because(client: &Client, reason: &Reason) -> Client {
    client.because(reason.why.as_str())
}

pub(super) async fn register(session: &mut Session<'_>, what: &Register) -> Result<(), CliError> {
    let instance = what.instance()?;
    let options = WriteOptions { expected_revision: what.if_absent.then_some(0), ..Default::default() };
    let answer = because(&session.client, &what.reason).put(&instance, options).await.map_err(|error| {
        let failed = format!("cannot register {:?}", instance.id);
        let hint = match error.code() {
            Code::Precondition => format!(
                "omit --if-absent to replace the existing instance; `registryctl instances {}` shows it",
                instance.service
            ),
            _ => String::new(),
        };
        CliError::Call { what: failed, error, hint }
    })?;
    session.print(&session.output.instance(&answer))?;
    let ttl = humantime::format_duration(answer.value.ttl);
    session.log(&format!(
        "{} expires in {ttl} unless it sends heartbeats; use --keep to send them",
        answer.value.id
    ));
    Ok(())
}

/// Keeps an instance registered until the command is interrupted, then drains and deregisters it.
pub(super) async fn keep(session: &mut Session<'_>, what: &Register) -> Result<(), CliError> {
    let instance = what.instance()?;
    let id = instance.id.clone();
    let stop = session.stop.clone();
    let client = because(&session.client, &what.reason);
    let registering = client.register(instance);
    tokio::pin!(registering);
    let registration = loop {
        tokio::select! {
            registered = &mut registering => {
                break registered.map_err(|error| CliError::call(format!("cannot register {id:?}"), error))?;
            }
            () = sleep(WARNING_INTERVAL) => {
                session.log(&format!("{id} is not registered yet, retrying at {}", session.endpoints.join(", ")));
            }
            () = stop.cancelled() => return Err(CliError::Interrupted),
        }
    };
    session.print(&session.output.kept(&registration.instance()))?;
    let mut states = registration.state();
    loop {
        let state = states.borrow_and_update().clone();
        match state {
            RegistrationState::Registered { reg_rev } => {
                session.log(&format!("{id} is registered at revision {reg_rev}"))
            }
            RegistrationState::Lost { reason } => {
                session.log(&format!("{id} is not acknowledged by the registry, retrying: {reason}"))
            }
            RegistrationState::Draining | RegistrationState::Stopped => {}
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { break },
            () = stop.cancelled() => break,
        }
    }
    session.log(&format!("{id} is draining for {}", humantime::format_duration(what.drain)));
    registration.shutdown(ShutdownOptions { drain: what.drain }).await.map_err(|error| CliError::Call {
        what: format!("cannot deregister {id:?}"),
        error,
        hint: "the instance will be removed when its lease expires".to_owned(),
    })?;
    session.log(&format!("{id} is deregistered"));
    Ok(())
}

pub(super) async fn deregister(session: &mut Session<'_>, what: &Deregister) -> Result<(), CliError> {
    let Target { id, reg_rev, reason } = &what.target;
    let answer = because(&session.client, reason).deregister(id, *reg_rev).await;
    let answer = answer.map_err(|error| failed(format!("cannot deregister {id:?}"), error))?;
    if !answer.value {
        return Err(not_registered(id));
    }
    session.print(&session.output.deregistered(id, &answer))
}

pub(super) async fn set_status(
    session: &mut Session<'_>,
    target: &Target,
    status: Status,
) -> Result<(), CliError> {
    let Target { id, reg_rev, reason } = target;
    let answer = because(&session.client, reason).set_status(id, status, *reg_rev).await;
    let answer = answer.map_err(|error| match error.code() {
        Code::NotFound => not_registered(id),
        _ => failed(format!("cannot set {id:?} to {}", status.as_str()), error),
    })?;
    session.print(&session.output.instance(&answer))
}

fn not_registered(id: &str) -> CliError {
    let hint = "list the registered instances with `registryctl instances`".to_owned();
    CliError::NotFound { what: format!("{id:?} is not registered"), hint }
}

fn failed(what: String, error: crate::Error) -> CliError {
    let hint = match error.code() {
        Code::Superseded => "omit --reg-rev to act on the current registration",
        _ => "",
    };
    CliError::Call { what, error, hint: hint.to_owned() }
}
