//! The commands that register, deregister and set the status of instances.

use std::time::Duration;

use clap::Args;
use flux_client::internal::is_retiring;
use flux_client::{Code, Instance, RegistrationState, ShutdownOptions, Status, TTL_DEFAULT, WriteOptions};
use flux_input::command;
use flux_records::slot::{ORDER_KEY, SLOT_KEY};
use flux_session::flags::instance::{InstanceFlags, Reason, StatusName};
use flux_session::{CliError, Session};
use tokio::time::sleep;

/// The default TTL without --keep. It is longer than the SDK's default, because no heartbeats follow.
const TTL_ONCE: Duration = Duration::from_secs(30);

/// How often `register --keep` prints a warning until the first registration succeeds.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) const REGISTER_HELP: &str = "Examples:
  registryctl register web --host 10.0.0.7 --port 8082 --keep
  registryctl register web --id web-7 --url http://10.0.0.7:8082 --ttl 1h --tag blue --meta rack=4 --why 'moved here'

Without --keep the lease is not renewed: the instance expires after --ttl unless it sends its own heartbeats.";

#[derive(Debug, Args)]
pub struct Register {
    #[command(flatten)]
    instance: InstanceFlags,
    /// The instance's port [default: from --url].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Register only if the id is not registered. Otherwise exit with 6.
    #[arg(long, conflicts_with = "keep")]
    if_absent: bool,
    /// Keep the instance registered until the command is interrupted, and then drain and deregister it.
    #[arg(long)]
    keep: bool,
    /// With --keep, the least time to drain before deregistering. At least 500ms.
    #[arg(long, default_value = "500ms", value_parser = flux_input::duration::parse, requires = "keep")]
    drain: Duration,
}

#[derive(Debug, Args)]
pub struct Deregister {
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub struct SetStatus {
    #[command(flatten)]
    pub(crate) target: Target,
    /// The new status. Only an instance that is `up` receives new requests.
    #[arg(value_enum, ignore_case = true)]
    pub(crate) status: StatusName,
}

/// Selects an instance, and optionally one registration of it.
#[derive(Debug, Args)]
pub struct Target {
    /// Instance id.
    pub(crate) id: String,
    /// Act only on the registration created at this revision. Exits with 6 if it has been replaced.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) reg_rev: Option<u64>,
    #[command(flatten)]
    pub(crate) reason: Reason,
}

impl Register {
    /// Returns whether the command runs until it is interrupted.
    pub(crate) fn keeps(&self) -> bool {
        self.keep
    }

    fn instance(&self, session: &Session<'_>) -> Result<Instance, CliError> {
        self.instance.warn_about_spaces(session);
        self.instance.build(None, self.port, if self.keep { TTL_DEFAULT } else { TTL_ONCE })
    }
}

pub(crate) async fn register(session: &mut Session<'_>, what: &Register) -> Result<(), CliError> {
    let instance = what.instance(session)?;
    let options = WriteOptions { expected_revision: what.if_absent.then_some(0), ..Default::default() };
    let answer =
        what.instance.reason.apply(&session.client).put(&instance, options).await.map_err(|error| {
            let failed = format!("cannot register {:?}", instance.id);
            let hint = match error.code() {
                Code::Precondition => format!(
                    "omit --if-absent to replace the existing instance; `{instances}` shows it",
                    instances = command!("registryctl instances {}", instance.service),
                ),
                _ => String::new(),
            };
            CliError::Call { what: failed, error, hint }
        })?;
    session.print(&session.output.instance(&answer))?;
    explain_readiness(session, &answer.value);
    let ttl = humantime::format_duration(answer.value.ttl);
    session.log(&format!(
        "{} expires in {ttl} unless it sends heartbeats; use --keep to send them",
        answer.value.id
    ));
    Ok(())
}

/// Points out that the status `up` does not mean that the instance takes requests yet.
fn explain_readiness(session: &Session<'_>, instance: &Instance) {
    if instance.status == Status::Up {
        let id = &instance.id;
        session.log(&format!(
            "{id} takes requests once its health check passes; `{wait}` waits for that",
            wait = command!("registryctl wait {}", id),
        ));
    }
}

/// Keeps an instance registered until the command is interrupted, then drains and deregisters it.
pub(crate) async fn keep(session: &mut Session<'_>, what: &Register) -> Result<(), CliError> {
    let instance = what.instance(session)?;
    let id = instance.id.clone();
    let stop = session.stop.clone();
    let client = what.instance.reason.apply(&session.client);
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
    explain_readiness(session, &registration.instance());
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
            _ => {}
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

pub(crate) async fn deregister(session: &mut Session<'_>, what: &Deregister) -> Result<(), CliError> {
    let Target { id, reg_rev, reason } = &what.target;
    let answer = reason.apply(&session.client).deregister(id, *reg_rev).await;
    let answer = answer.map_err(|error| failed(format!("cannot deregister {id:?}"), error))?;
    if !answer.value {
        return Err(not_registered(id));
    }
    session.print(&session.output.deregistered(id, &answer))
}

/// Gives the instance a status, and returns its record.
pub(crate) async fn order(
    session: &Session<'_>,
    target: &Target,
    status: Status,
) -> Result<flux_client::Answer<Instance>, CliError> {
    let Target { id, reg_rev, reason } = target;
    let answer = reason.apply(&session.client).set_status(id, status, *reg_rev).await;
    answer.map_err(|error| match error.code() {
        Code::NotFound => not_registered(id),
        _ => failed(format!("cannot set {id:?} to {}", status.as_str()), error),
    })
}

pub(crate) async fn set_status(
    session: &mut Session<'_>,
    target: &Target,
    status: Status,
) -> Result<(), CliError> {
    let id = &target.id;
    let answer = order(session, target, status).await?;
    if status == Status::Up {
        let (drained, instance) = (Box::pin(super::drains::drained(&session.client)).await, &answer.value);
        if let Some((host, _)) = drained.iter().find(|(_, drain)| super::drains::covers(drain, instance)) {
            let what = format!("{id} is set to up, but gets no requests, because its host is drained");
            return Err(CliError::Refused {
                what,
                hint: format!("run `{resume}`", resume = command!("registryctl hosts resume {}", host)),
            });
        }
    }
    session.print(&session.output.instance(&answer))?;
    if status != Status::Up {
        Box::pin(name_neighbours(session, &answer.value)).await;
    }
    if status == Status::Up && is_retiring(&answer.value) {
        session.log(&format!("{id} is being replaced or stopped, so it takes no more requests; any drain or maintenance of it has ended"));
    } else if answer.value.is_unhealthy() {
        session.log(&format!("{id} is set to up, but takes no requests while one of its checks is critical"));
    }
    Ok(())
}

/// Names the other copies that the drain or maintenance of `instance` keeps out of rotation.
pub(crate) async fn name_neighbours(session: &Session<'_>, instance: &Instance) {
    let Some(label) = instance.metadata.get(SLOT_KEY).filter(|_| !instance.metadata.contains_key(ORDER_KEY))
    else {
        return;
    };
    let Ok(all) = session.client.list(Some(&instance.service)).await else { return };
    let is_neighbour = |other: &&Instance| {
        other.id != instance.id && other.host == instance.host && other.metadata.get(SLOT_KEY) == Some(label)
    };
    for Instance { id, version, .. } in
        all.value.iter().filter(is_neighbour).filter(|other| !is_retiring(other))
    {
        session.log(&format!(
            "warning: this also applies to {id} ({version}), which can take the place of {}; `{up}` ends that",
            instance.id,
            up = command!("registryctl up {}", id),
        ));
    }
}

pub(crate) fn not_registered(id: &str) -> CliError {
    CliError::NoInstance { id: id.to_owned(), what: format!("{id:?} is not registered") }
}

fn failed(what: String, error: flux_client::Error) -> CliError {
    let hint = match error.code() {
        Code::Superseded => "omit --reg-rev to act on the current registration",
        _ => "",
    };
    CliError::Call { what, error, hint: hint.to_owned() }
}
