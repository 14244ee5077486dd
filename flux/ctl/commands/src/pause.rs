//! `service pause`, `service stop` and `service resume`.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_client::Error;
use flux_client::tables::{Table, TableOutcome};
use flux_session::flags::instance::Reason;
use flux_session::flags::values::duration;
use flux_session::output::console::printable;
use flux_session::output::line;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use proto::registry::v1 as wire;
use serde_json::{Value, json};

use crate::barriers;
use crate::names::require_known;

/// The registry's limit for `--max-hold`.
const MAX_HOLD_MAX: Duration = Duration::from_secs(3_600);

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Target {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    service: String,
    /// Wait until every balancer has applied the change and, for `pause` and `stop`, has no request in flight.
    #[arg(long)]
    wait: bool,
    /// With --wait, how long to wait before exiting with 4.
    #[arg(long, default_value = "30s", value_parser = duration, requires = "wait")]
    deadline: Duration,
    #[command(flatten)]
    reason: Reason,
}

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Pause {
    #[command(flatten)]
    target: Target,
    /// How long each request may be held before it gets 503, at most 1h. The service stays paused.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = max_hold)]
    max_hold: Duration,
}

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Stop {
    #[command(flatten)]
    target: Target,
    /// The text that clients get with the 503.
    #[arg(long, value_name = "TEXT")]
    message: Option<String>,
    /// An address or CIDR range whose requests still reach the service. Repeat it, or separate several with commas.
    #[arg(long, value_name = "RANGE", value_delimiter = ',')]
    allow: Vec<String>,
}

fn max_hold(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        time if time.as_millis() == 0 => {
            Err("must be longer than 0; to refuse requests, use `service stop`".to_owned())
        }
        time if time > MAX_HOLD_MAX => Err("the limit is 1h".to_owned()),
        time => Ok(time),
    }
}

pub(crate) async fn pause(session: &mut Session<'_>, what: &Pause) -> Result<(), CliError> {
    let request =
        wire::SetPauseRequest { max_hold_ms: Some(what.max_hold.as_millis() as u32), ..Default::default() };
    change(session, &what.target, ("pause", "paused"), request).await
}

pub(crate) async fn stop(session: &mut Session<'_>, what: &Stop) -> Result<(), CliError> {
    let request = wire::SetPauseRequest {
        message: what.message.clone().unwrap_or_default(),
        allow: what.allow.iter().map(|range| range.trim().to_owned()).collect(),
        ..Default::default()
    };
    change(session, &what.target, ("stop", "stopped"), request).await
}

pub(crate) async fn resume(session: &mut Session<'_>, target: &Target) -> Result<(), CliError> {
    change(session, target, ("resume", "running"), wire::SetPauseRequest::default()).await
}

/// Returns the pause of `service` as it is stored, or `None` if the service is running.
pub fn read<'a>(
    session: &'a Session<'_>,
    service: &'a str,
) -> LocalBoxFuture<'a, Result<Option<Value>, Error>> {
    Box::pin(async move {
        let mut table = session.client.read_table(Table::Pauses, service).await?;
        Ok(table.rows.remove(service).flatten().and_then(|row| serde_json::from_slice(&row.value).ok()))
    })
}

async fn change(
    session: &mut Session<'_>,
    Target { service, wait, deadline, reason }: &Target,
    (verb, state): (&str, &str),
    mut request: wire::SetPauseRequest,
) -> Result<(), CliError> {
    let failed = |error| CliError::call(format!("cannot {verb} {service:?}"), error);
    require_known(session, service).await?;
    (request.service, request.state) = (service.clone(), state.to_owned());
    let loss = read(session, service).await.map_err(failed)?.and_then(|old| describe_loss(&old, &request));
    let revision = reason.apply(&session.client).set_pause(request).await.map_err(failed)?;
    loss.iter().for_each(|loss| session.log(&format!("warning: {loss}")));
    let (mut value, name) = (json!({"service": service, "state": state}), printable(service));
    if !wait {
        let text = format!("{name} is {state}; add --wait to have the balancers confirm it\n");
        return session.print(&if session.output.json { line(&value) } else { text });
    }
    let mut barrier = session.client.table_barrier(Table::Pauses, revision).key(service).deadline(*deadline);
    if state != "running" {
        // The caller is about to rely on there being no requests, so a balancer that cannot say so is a failure.
        barrier = barrier.strict();
    }
    let outcome =
        barrier.wait_with_progress(|report| session.console.progress(&format!("{service}: {report}"))).await;
    session.console.end_progress();
    let failure = format!("{service} is recorded as {state}, but not every balancer has confirmed it");
    let outcome = outcome.map_err(|error| CliError::call(failure.clone(), error))?;
    let TableOutcome { report, failed } = &outcome;
    if session.output.json {
        (value["barrier"], value["failed"]) = (json!(report), json!(failed));
        session.print(&line(&value))?;
    } else if report.is_confirmed() {
        session.print(&format!("{name} is {state}: {report}\n"))?;
    }
    if failed.is_empty() {
        return barriers::require_confirmed(session, &failure, *deadline, report);
    }
    let hint = "that balancer may still send requests: upgrade it, reconnect it, or stop it and remove it with \
                `registryctl balancers remove`; `registryctl service resume` undoes the change";
    Err(CliError::Refused { what: format!("{failure}: {outcome}"), hint: hint.to_owned() })
}

/// Describes what `new` takes away from an `old` stop that it replaces.
fn describe_loss(old: &Value, new: &wire::SetPauseRequest) -> Option<String> {
    let service = &new.service;
    if old["state"] != "stopped" || new.state == "running" {
        return None;
    }
    if new.state == "paused" {
        return Some(format!(
            "the pause replaces the stop of {service}, so `service resume` will open it to everyone"
        ));
    }
    let omitted = [("allow", new.allow.is_empty()), ("message", new.message.is_empty())];
    let was_set = |key: &str| ![Value::Null, json!(""), json!([])].contains(&old[key]);
    let lost = omitted.into_iter().filter(|(key, is_omitted)| *is_omitted && was_set(key));
    let lost = Vec::from_iter(lost.map(|(key, _)| format!("--{key} {}", old[key])));
    (!lost.is_empty())
        .then(|| format!("this stop replaces the earlier one, which had {}", lost.join(" and ")))
}
