//! The read-only commands: `services`, `instances`, `get`, `history` and `watch`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_client::{Code, Instance, ServiceSummary, Status, TrafficQuery, Update};
use flux_session::flags::instance::StatusName;
use flux_session::output::line;
use flux_session::{CliError, Session};
use proto::registry::v1::service_state::State;
use serde_json::{Value, json};

use crate::write::not_registered;
use crate::{availability, expired, states, traffic};

pub(crate) const SERVICES_HELP: &str = "Examples:
  registryctl services
  registryctl services -o json

To list the instances of one service, use `registryctl instances SERVICE`.";

/// How often a disconnected watch prints a warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct Instances {
    /// List only this service. Exits with 3 if it has no instances.
    // An empty value, as from an unset shell variable, must not select all services.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    service: Option<String>,
    /// List the instances as of this revision, if the node still has it.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    at: Option<u64>,
    /// List only instances with this tag. If repeated, they must have all the tags.
    #[arg(long = "tag", value_name = "TAG", value_parser = NonEmptyStringValueParser::new())]
    tags: Vec<String>,
    /// List only instances of this version.
    #[arg(long)]
    version: Option<String>,
    /// List only instances in this zone.
    #[arg(long)]
    zone: Option<String>,
    /// List only instances with this status. An unhealthy instance counts as draining.
    #[arg(long, value_enum, ignore_case = true)]
    status: Option<StatusName>,
}

impl Instances {
    fn selects(&self, instance: &Instance) -> bool {
        self.tags.iter().all(|tag| instance.tags.contains(tag))
            && self.version.as_ref().is_none_or(|version| *version == instance.version)
            && self.zone.as_ref().is_none_or(|zone| *zone == instance.zone)
            && self.status.is_none_or(|status| Status::from(status) == instance.status)
    }
}

#[derive(Debug, Args)]
pub struct History {
    /// Instance id. The instance need not be registered any more.
    instance: String,
    /// Maximum number of changes to show. The newest are kept.
    #[arg(long, default_value = "100", value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
}

pub(crate) async fn services(session: &mut Session<'_>) -> Result<(), CliError> {
    let answer = session.client.services().await;
    let mut answer = answer.map_err(|error| CliError::call("cannot list services", error))?;
    let expected = availability::read(session).await.unwrap_or_else(|error| {
        session.log(&format!("the copies are not shown: {error}"));
        availability::Services::new()
    });
    let states = states::read(session, "").await.unwrap_or_else(|error| {
        session.log(&format!("the states are unknown: {error}"));
        states::States::new()
    });
    let registered: BTreeSet<String> = answer.value.iter().map(|service| service.name.clone()).collect();
    let active = states.values().filter(|state| state.state() != State::Idle).map(|state| &state.service);
    let others =
        BTreeSet::from_iter(expected.keys().chain(active).filter(|name| !registered.contains(*name)));
    let empty =
        |name: &String| proto::registry::v1::ServiceSummary { name: name.clone(), ..Default::default() };
    answer.value.extend(others.into_iter().map(empty).map(ServiceSummary::from));
    answer.value.sort_by(|one, other| one.name.cmp(&other.name));
    let counted = traffic::read(session, TrafficQuery::default()).await;
    session.print(&traffic::services(&session.output, &answer, &counted, &expected, &states))
}

pub(crate) async fn instances(session: &mut Session<'_>, what: &Instances) -> Result<(), CliError> {
    let service = what.service.as_deref();
    let answer = match what.at {
        None => session.client.list(service).await,
        Some(revision) => session.client.list_at(service, revision).await,
    };
    let mut answer = answer.map_err(|error| CliError::call("cannot list instances", error))?;
    // The balancers report only the version of an expired instance.
    let shows_expired =
        what.at.is_none() && what.tags.is_empty() && what.zone.is_none() && what.status.is_none();
    let mut expired = if shows_expired { expired::read(&session.client, service).await } else { Vec::new() };
    expired.retain(|it| answer.value.iter().all(|registered| registered.id != it.instance.id));
    if let (Some(service), true) = (&what.service, answer.value.is_empty() && expired.is_empty()) {
        let when =
            what.at.map_or("is registered".to_owned(), |at| format!("was registered at revision {at}"));
        let what = format!("no instance of service {service:?} {when}");
        return Err(CliError::NoService { service: service.clone(), what });
    }
    answer.value.retain(|instance| what.selects(instance));
    expired.retain(|it| what.version.as_ref().is_none_or(|version| *version == it.instance.version));
    let query = TrafficQuery::default().service(service.unwrap_or_default()).instances();
    let counted = if what.at.is_none() { traffic::read(session, query).await } else { Vec::new() };
    let notes = match counted.is_empty() {
        true => traffic::Notes::new(),
        false => traffic::notes(session, service.unwrap_or_default()).await,
    };
    let registered = traffic::instances(&session.output, &answer, &counted, &notes);
    session.print(&if expired.is_empty() {
        registered
    } else if session.output.json {
        let mut all: Value = serde_json::from_str(&registered).expect("the list is a JSON object");
        all["expired"] = json!(expired);
        line(&all)
    } else if answer.value.is_empty() {
        expired::to_table(&expired)
    } else {
        format!("{registered}\n{}", expired::to_table(&expired))
    })
}

pub(crate) async fn get(session: &mut Session<'_>, id: &str) -> Result<(), CliError> {
    let answer = session.client.get(id).await.map_err(|error| match error.code() {
        Code::NotFound => not_registered(id),
        _ => CliError::call(format!("cannot get {id:?}"), error),
    })?;
    session.print(&session.output.details(&answer))
}

pub(crate) async fn history(session: &mut Session<'_>, what: &History) -> Result<(), CliError> {
    let History { instance, limit } = what;
    let answer = session.client.history(instance, *limit).await;
    let answer =
        answer.map_err(|error| CliError::call(format!("cannot show the history of {instance:?}"), error))?;
    let flux_client::History { instance: now, changes, more, compact_revision, .. } = &answer.value;
    if now.is_none() && changes.is_empty() {
        let what =
            format!("{instance:?} is not registered and has no history since revision {compact_revision}");
        return Err(CliError::NoInstance { id: instance.clone(), what });
    }
    session.print(&session.output.history(&answer))?;
    match now {
        _ if *more => session.log(&format!("older changes are omitted; raise --limit (currently {limit}) to see them")),
        Some(now) if changes.is_empty() => session.log(&format!(
            "the last change, at revision {}, predates this node's history, which starts after revision {compact_revision}",
            now.mod_rev
        )),
        _ => {}
    }
    Ok(())
}

pub(crate) async fn watch(session: &mut Session<'_>, service: &str) -> Result<(), CliError> {
    let mut watch = session.client.watch(Some(service));
    let (status, mut access_error) = (watch.status(), watch.access_error());
    let stop = session.stop.clone();
    let mut first = true;
    loop {
        let has_access = access_error.borrow().is_none();
        tokio::select! {
            update = watch.next() => {
                session.print_while_read(&session.output.update(&update, first))?;
                first &= matches!(update, Update::Progress { .. });
            }
            Ok(()) = access_error.changed() => {
                let Some(error) = access_error.borrow_and_update().clone() else { continue };
                // The watch has tried one node. A call tries all, so it shows whether the watch can ever start.
                if first
                    && let Err(error) = session.client.list_stale(Some(service)).await
                    && error.is_access_error()
                {
                    return Err(CliError::call(format!("cannot watch {service:?}"), error));
                }
                session.log(&format!("no access, retrying: {error}"));
            }
            () = tokio::time::sleep(WARNING_INTERVAL), if has_access => {
                let endpoint = status.borrow().endpoint.clone();
                session.log(&format!("no node is responding, retrying (last tried {endpoint})"));
            }
            () = stop.cancelled() => return Ok(()),
        }
    }
}
