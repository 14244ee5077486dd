//! The `service` commands, which show and change the settings of a service.

pub mod declared;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::builder::{BoolishValueParser, NonEmptyStringValueParser};
use clap::{ArgGroup, Args, Subcommand};
use flux_client::tables::notices;
use flux_client::{BarrierReport, Code, Error, RouteInfo, ServiceSettings, Settings, SettingsChange, Status};
use flux_input::command;
use flux_records::wording::some_of;
use flux_records::{Notice, Topic};
use flux_session::flags::calls::{self, CallFlags};
use flux_session::flags::instance::Reason;
use flux_session::flags::values::duration;
use flux_session::output::{line, table};
use flux_session::registry::exposure;
use flux_session::{CliError, Session};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::routes::{self, ChangeFlags};
use crate::{barriers, certs, names, pause, tcp_ports};

/// The registry's limit for `--min-drain`.
const MIN_DRAIN_MAX: Duration = Duration::from_secs(3_600);

/// The default of `--deadline`.
const DEADLINE: &str = "30s";

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Show the settings of a service.
    Get {
        /// Service name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        service: String,
    },
    /// Change the given settings of a service and keep the others.
    ///
    /// --add keeps the other routes of the service, and --replace removes them. --routes-file replaces all routes unless you
    /// give --add, and `--route none` removes all.
    /// Exits with 6 if a host belongs to another service, or if with --wait a balancer cannot serve a route.
    Set(Box<Set>),
    /// Make the balancers hold the new requests of a service until it resumes.
    ///
    /// With --wait, it returns once no request is in flight. It exits with 6 if a balancer is lost.
    Pause(pause::Pause),
    /// Make the balancers answer the requests of a service with 503 and a message, until it resumes.
    Stop(pause::Stop),
    /// Make the balancers forward the requests of a paused or stopped service again.
    Resume(pause::Target),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("settings").args(["route", "routes_file"]).required(true).multiple(true)))]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Set {
    /// Service name. The service need not have instances yet.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    service: String,
    /// The number of instances that `run` and `drain --wait` leave ready. 0 turns this off.
    #[arg(long, value_name = "COUNT", group = "settings")]
    min_ready: Option<u32>,
    /// The shortest duration of every drain, for Consul, Eureka and DNS clients that cache the instances. At most 1h.
    /// 70s covers the defaults of Spring, and 0s turns this off.
    #[arg(long, value_name = "DURATION", group = "settings", value_parser = min_drain)]
    min_drain: Option<Duration>,
    /// The percentage of requests that each version gets, such as v1=90,v2=10. `none` removes the percentages. While
    /// none of these versions is healthy, the previous percentages apply.
    #[arg(long, value_name = "SHARES", group = "settings", value_parser = shares)]
    traffic: Option<BTreeMap<String, u32>>,
    /// Serve the service on internal listeners, and to the public only by a route that names it. `--internal=false`
    /// ends that.
    #[arg(long, value_name = "BOOL", group = "settings", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new(), hide_possible_values = true, require_equals = true)]
    internal: Option<bool>,
    /// The most requests that each balancer has in flight at each instance. Further ones wait in its queue, or get
    /// 503 if it has none. Open streams count. `none` or 0 turns this off.
    #[arg(long, value_name = "COUNT", group = "settings", value_parser = request_limit)]
    max_requests: Option<u32>,
    /// With `off`, a problem of this service is only a warning in `doctor`, stops no heartbeat and raises no alert.
    #[arg(long, value_name = "on|off", group = "settings", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    alerts: Option<bool>,
    #[command(flatten)]
    calls: CallFlags,
    #[command(flatten)]
    routes: ChangeFlags,
    /// Wait until every balancer has applied the change, and serves the automatic certificates of the routes.
    #[arg(long)]
    wait: bool,
    /// With --wait, how long to wait before exiting with 4.
    #[arg(long, default_value = DEADLINE, value_parser = duration, requires = "wait")]
    deadline: Duration,
    #[command(flatten)]
    reason: Reason,
    /// Whether it is a step of `apply`, which prints no table, waits for no certificate, and may precede the service's
    /// first instance.
    #[arg(skip)]
    is_step: bool,
}

fn min_drain(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        time if time <= MIN_DRAIN_MAX => Ok(time),
        _ => Err("the limit is 1h".to_owned()),
    }
}

fn shares(text: &str) -> Result<BTreeMap<String, u32>, String> {
    let mut shares = BTreeMap::new();
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(shares);
    }
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let invalid = || format!("{part:?} is not VERSION=PERCENT with a whole number, as in v1=90,v2=10");
        let (version, share) =
            part.rsplit_once('=').filter(|(version, _)| !version.is_empty()).ok_or_else(invalid)?;
        let share: u32 = share.trim_end_matches('%').trim().parse().map_err(|_| invalid())?;
        if shares.insert(version.trim().to_owned(), share).is_some() {
            return Err(format!("version {:?} is given twice", version.trim()));
        }
    }
    match shares.values().copied().map(u64::from).sum::<u64>() {
        100 => Ok(shares),
        sum => Err(format!("the percentages add up to {sum}, not 100; use `none` to remove the shares")),
    }
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Get { service } => {
            let answer = session.client.service_settings(service).await;
            let answer = answer.map_err(|error| CliError::call(format!("cannot read {service:?}"), error))?;
            if answer.value.services.get(service).is_none_or(|own| *own == ServiceSettings::default()) {
                names::warn_if_unknown(session, service).await;
            }
            let stored = Some(routes::stored(session, service).await?).filter(|stored| !stored.is_empty());
            let pause = pause::read(session, service).await;
            let pause = pause.map_err(|error| CliError::call(format!("cannot read {service:?}"), error))?;
            print(session, service, &answer.value, stored.as_deref(), pause, None)
        }
        Command::Set(set) => self::set(session, set).await,
        Command::Pause(what) => pause::pause(session, what).await,
        Command::Stop(what) => pause::stop(session, what).await,
        Command::Resume(target) => pause::resume(session, target).await,
    }
}

async fn set(session: &mut Session<'_>, what: &Set) -> Result<(), CliError> {
    let Set { service, min_ready, min_drain, traffic, routes: route_flags, wait, deadline, reason, .. } =
        what;
    let change = SettingsChange {
        min_ready: *min_ready,
        min_drain: *min_drain,
        traffic: traffic.clone(),
        previous_traffic: None,
        internal: what.internal,
        max_requests: what.max_requests,
        alerts_off: what.alerts.map(|is_on| !is_on),
        calls: what.calls.change(),
    };
    let (client, has_settings) = (reason.apply(&session.client), change != SettingsChange::default());
    let new_routes = route_flags.read(session, service).await?;
    if !route_flags.allow_public {
        let routes = new_routes.as_ref().map_or(&[][..], |new| &new.routes);
        let replaces_routes = new_routes.is_some() && !route_flags.add;
        let plan = exposure::Plan { service, internal: what.internal, routes, replaces_routes };
        Box::pin(plan.require_private(&client)).await?;
    }
    match &new_routes {
        Some(new) if route_flags.dry_run => {
            if Ok(*deadline) != duration(DEADLINE) {
                session.log("warning: --deadline has no effect with --dry-run");
            }
            return new.dry_run(session).await;
        }
        // Routes that are refused must leave the settings unchanged too.
        Some(new) if has_settings => drop(new.check(&client).await?),
        _ => {}
    }
    if !has_settings && !what.is_step {
        names::warn_if_unknown(session, service).await;
    }
    let has_calls = !change.calls.is_empty();
    let answer = match has_settings {
        true => Box::pin(calls::store(&client, service, change)).await,
        false => client.service_settings(service).await,
    };
    let failed = |error: Error| match error.code() {
        // The registry's refusals name their own remedy.
        Code::Precondition => {
            CliError::Refused { what: format!("cannot change {service:?}: {error}"), hint: String::new() }
        }
        _ => CliError::call(format!("cannot change {service:?}"), error),
    };
    let settings = answer.map_err(failed)?.value;
    let (began, mut report, mut served, mut stored) = (Instant::now(), None, None, None);
    if let Some(new) = &new_routes {
        let revision = new.store(session, &client).await?;
        if *wait {
            served = Some((new, new.wait(session, revision, *deadline).await?));
        }
        stored = Some(routes::stored(session, service).await?);
    }
    if has_settings && !what.is_step {
        warn_about_instances(session, what, &settings.services.get(service).cloned().unwrap_or_default())
            .await;
    }
    let is_internal = settings.services.get(service).is_some_and(|of| of.internal);
    if has_calls && !is_internal && what.internal != Some(false) {
        session.log(&format!(
            "warning: {service} is not internal, and these settings apply only to internal calls"
        ));
        if what.calls.change().response_timeout_ms.is_some() {
            session.log("for a public route, give `--add --route HOST --route-timeout DURATION`");
        }
    }
    if *wait && has_settings {
        let barrier = client.settings_barrier(settings.revision).deadline(*deadline);
        report = Some(barriers::follow(session, service, barrier).await?);
    }
    let reports = served.iter().map(|(_, outcome)| &outcome.report).chain(&report);
    if !what.is_step {
        print(
            session,
            service,
            &settings,
            stored.as_deref(),
            None,
            reports.min_by_key(|report| report.is_confirmed()),
        )?;
    }
    if let Some(report) = &report {
        let failure = format!("the settings of {service} are stored, but not applied everywhere");
        barriers::require_confirmed(session, &failure, *deadline, report)?;
        if what.internal == Some(true) {
            require_none_lost(report, &format!("{service} is recorded as internal"))?;
        }
        if has_calls && settings.services.get(service).is_some_and(|of| of.calls.tcp_port > 0) {
            tcp_ports::require_open(session, service, "the settings are stored").await?;
        }
        if what.internal == Some(false) {
            let hint = format!(
                "run `{set}`, and then repeat this command",
                set = command!("registryctl service set {} --internal --wait", service),
            );
            require_none_keeps(
                &client,
                Notice::KeptInternal { service: service.clone() },
                service,
                "the setting `internal`",
                hint,
            )
            .await?;
        }
        session.log(&format!("the settings are applied: {report}"));
    }
    if let Some((new, outcome)) = &served {
        if new.has_policy && outcome.failed.is_empty() {
            require_none_lost(&outcome.report, &format!("the routes of {service} are stored"))?;
        }
        new.require_served(session, *deadline, outcome)?;
        let hint =
            "the balancers serve the registry's routes after their next change, so add the policy again"
                .to_owned();
        require_none_keeps(
            &client,
            Notice::KeptRoutes { service: service.clone() },
            service,
            "the protected routes",
            hint,
        )
        .await?;
        if !what.is_step {
            Box::pin(certs::await_hosts(session, &new.hosts, began, *deadline)).await?;
        }
    }
    Ok(())
}

/// Fails if a barrier has not waited for a balancer, which may therefore serve what the `stored` change protects.
fn require_none_lost(report: &BarrierReport, stored: &str) -> Result<(), CliError> {
    let names = Vec::from_iter(report.lost.iter().map(|it| it.name.as_str()));
    if names.is_empty() {
        return Ok(());
    }
    Err(CliError::TimedOut {
        what: format!("{stored}, but these balancers are lost, and may still let everyone in: {}", names.join(", ")),
        hint: "a balancer applies the change once it reaches the registry; if it is gone, run `registryctl balancers remove NAME`"
            .to_owned(),
    })
}

/// Fails if a balancer reports the notice `kept`, which says that it keeps `what` for the service.
async fn require_none_keeps(
    client: &flux_client::Client,
    kept: Notice,
    service: &str,
    what: &str,
    hint: String,
) -> Result<(), CliError> {
    let failed =
        |error| CliError::call("the change is stored, but the balancers' reports cannot be read", error);
    let mut reports = Box::pin(client.reports_on(Topic::Protection, None)).await.map_err(failed)?;
    reports.retain(|report| notices(report).any(|notice| notice == kept));
    let names: Vec<String> =
        reports.into_iter().filter_map(|report| Some(report.participant?.name)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let what = format!(
        "the change is stored, but these balancers keep {what} of {service}, which the registry had lost: {}",
        names.join(", ")
    );
    Err(CliError::TimedOut { what, hint })
}

/// Points out settings that do not fit the instances that are up, which usually means a misspelt name.
async fn warn_about_instances(session: &Session<'_>, what: &Set, stored: &ServiceSettings) {
    let Ok(mut instances) = session.client.list(Some(&what.service)).await.map(|answer| answer.value) else {
        return;
    };
    instances.retain(|instance| instance.status == Status::Up);
    if instances.is_empty() {
        return session.log(&format!("warning: no instance of {:?} is up", what.service));
    }
    let tag = &stored.calls.tcp_tag;
    if what.calls.change().tcp_tag.is_some()
        && !tag.is_empty()
        && !instances.iter().any(|it| it.tags.contains(tag))
    {
        session.log(&format!(
            "warning: no instance with the tag {tag:?} is up, so connections to the TCP port are closed"
        ));
    }
    if let Some(min_ready) = what.min_ready.filter(|min_ready| *min_ready as usize >= instances.len()) {
        let up = instances.len();
        session.log(&format!("warning: a drain will wait for a new instance, because minReady is {min_ready} and the number up is {up}"));
    }
    let is_up = |version: &String| instances.iter().any(|instance| instance.version == *version);
    let applies =
        |shares: &BTreeMap<String, u32>| shares.iter().any(|(version, share)| *share > 0 && is_up(version));
    let effect = match stored.previous_traffic.iter().find(|shares| applies(shares)) {
        _ if applies(&stored.traffic) => "the other versions with a share get its share".to_owned(),
        Some(previous) => format!(
            "the previous shares ({}) decide until a version with a share is healthy",
            format_shares(previous)
        ),
        None => "all versions get traffic until a version with a share is healthy".to_owned(),
    };
    for (version, _) in
        what.traffic.iter().flatten().filter(|(version, share)| **share > 0 && !is_up(version))
    {
        session.log(&format!("warning: no instance of version {version:?} is up, so {effect}"));
    }
}

fn format_shares(shares: &BTreeMap<String, u32>) -> String {
    shares.iter().map(|(version, share)| format!("{version}={share}")).collect::<Vec<_>>().join(",")
}

fn print(
    session: &mut Session<'_>,
    service: &str,
    settings: &Settings,
    stored: Option<&[RouteInfo]>,
    pause: Option<Value>,
    report: Option<&BarrierReport>,
) -> Result<(), CliError> {
    let ServiceSettings {
        min_ready,
        traffic,
        min_drain,
        previous_traffic,
        internal,
        max_requests,
        calls,
        alerts_off,
        ..
    } = settings.services.get(service).cloned().unwrap_or_default();
    if session.output.json {
        let mut value = json!({
            "service": service, "min_ready": min_ready, "traffic": traffic, "settings_revision": settings.revision,
            "min_drain_ms": min_drain.as_millis() as u64, "previous_traffic": previous_traffic,
            "internal": internal, "max_requests": max_requests, "response_timeout_ms": calls.response_timeout_ms,
            "retry": calls.retry.to_string(), "add_prefix": calls.add_prefix == Some(true), "tcp_port": calls.tcp_port,
            "tcp_tag": calls.tcp_tag, "alerts_off": alerts_off,
        });
        if let Some(stored) = stored {
            value["routes"] = routes::to_json(stored);
        }
        if let Some(pause) = pause {
            value["pause"] = pause;
        }
        if let Some(report) = report {
            value["barrier"] = json!(report);
        }
        return session.print(&line(&value));
    }
    let mut header = vec!["SERVICE", "MIN READY", "TRAFFIC"];
    let mut row = vec![service.to_owned(), min_ready.to_string(), format_shares(&traffic)];
    if !min_drain.is_zero() {
        header.push("MIN DRAIN");
        row.push(format!("{}s", min_drain.as_secs_f64()));
    }
    if internal {
        header.push("INTERNAL");
        row.push("yes".to_owned());
    }
    if max_requests > 0 {
        header.push("MAX REQUESTS");
        row.push(max_requests.to_string());
    }
    if alerts_off {
        header.push("ALERTS");
        row.push("off".to_owned());
    }
    for (name, value) in calls::describe(&calls) {
        header.push(name);
        row.push(value);
    }
    if let Some(stored) = stored {
        header.push("ROUTES");
        row.push(some_of(stored.iter().map(|route| &route.name)));
    }
    if let Some(state) = pause.as_ref().and_then(|pause| pause["state"].as_str()) {
        header.push("STATE");
        row.push(state.to_owned());
    }
    session.print(&table(&header, vec![row]))
}

fn request_limit(text: &str) -> Result<u32, &'static str> {
    if text == "none" { Ok(0) } else { text.parse().map_err(|_| "expected a number of requests, or none") }
}
