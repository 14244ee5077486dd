//! The commands that wait for the balancers: `wait` and `drain --wait`.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use clap::Args;
use flux_client::{Barrier, BarrierOutcome, BarrierReport, Code, Status};
use flux_records::deadline::{DEADLINE_KEY, DrainDeadline};
use flux_records::{Cause, LostBalancers};
use flux_session::flags::values::duration;
use flux_session::output::console::printable;
use flux_session::output::{self, caveats};
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use serde_json::json;
use tokio::time::Instant;

use crate::write::{self, Target};

/// A barrier reports twice a second, so both the start of a drain and its last request can be missed by half of this.
const PROGRESS_LAG: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Wait {
    /// Instance id.
    id: String,
    /// Wait only for the registration created at this revision. Exits with 6 if it has been replaced.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    reg_rev: Option<u64>,
    /// How long to wait before exiting with 4.
    #[arg(long, default_value = "30s", value_parser = duration)]
    deadline: Duration,
    /// Exit with 0 although all balancers are lost.
    #[arg(long)]
    ignore_lost_balancers: bool,
}

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Drain {
    #[command(flatten)]
    target: Target,
    /// Wait until it is safe to stop the instance. The drain starts once the service's --min-ready allows it, and
    /// ends once no balancer has a request for the instance and the service's --min-drain has passed.
    #[arg(long)]
    wait: bool,
    /// With --wait, how long to wait before exiting with 4. The limit applies once to --min-ready and again to the
    /// balancers. The wait for --min-drain continues beyond it. The default outlasts that of `run --deadline`.
    #[arg(long, default_value = "40s", value_parser = duration, requires = "wait")]
    deadline: Duration,
    /// With --wait, drain even if that leaves fewer ready instances than the service's --min-ready.
    #[arg(long, requires = "wait")]
    force: bool,
    /// With --wait, exit with 0 although a lost balancer may still send requests to the instance.
    #[arg(long, requires = "wait")]
    ignore_lost_balancers: bool,
}

pub(crate) async fn wait(session: &mut Session<'_>, what: &Wait) -> Result<(), CliError> {
    let Wait { id, reg_rev, deadline, ignore_lost_balancers } = what;
    let barrier = session.client.ready_barrier(id).reg_rev(reg_rev.unwrap_or(0)).deadline(*deadline);
    let report = follow(session, id, barrier).await?;
    let has_lost =
        !ignore_lost_balancers && report.confirmed == 0 && has_lost_balancer(session, &report).await;
    conclude(session, id, "ready", *deadline, &report, has_lost)
}

pub(crate) async fn drain(session: &mut Session<'_>, what: &Drain) -> Result<(), CliError> {
    let Drain { target, wait, deadline, force, ignore_lost_balancers } = what;
    if !wait {
        return write::set_status(session, target, Status::Draining).await;
    }
    let client = target.reason.apply(&session.client);
    let mut reg_rev = target.reg_rev.unwrap_or(0);
    // On a drained host, a forced barrier only waits, and gives no order.
    if *force {
        reg_rev = Box::pin(write::order(session, target, Status::Draining)).await?.value.reg_rev;
    }
    let barrier = client.drain(&target.id).reg_rev(reg_rev).deadline(*deadline);
    let report =
        Box::pin(follow_drain(session, &target.id, if *force { barrier.force() } else { barrier }, None))
            .await?;
    if report.outcome != BarrierOutcome::BudgetNotMet
        && let Ok(record) = Box::pin(client.get(&target.id)).await
    {
        Box::pin(write::name_neighbours(session, &record.value)).await;
    }
    let has_lost = !ignore_lost_balancers && has_lost_balancer(session, &report).await;
    conclude(session, &target.id, "drained", *deadline, &report, has_lost)
}

/// Returns whether a barrier holds only because it has passed over a balancer. A client that balances for one service only causes a warning,
/// because nothing removes its entry when its process is killed.
async fn has_lost_balancer(session: &Session<'_>, report: &BarrierReport) -> bool {
    if !report.is_confirmed() || report.lost.is_empty() {
        return false;
    }
    let roster = Box::pin(session.client.participants()).await.map(|answer| answer.value).unwrap_or_default();
    let is_client = |id: &str| roster.iter().any(|it| it.id == id && !it.service.is_empty());
    !report.lost.iter().all(|lost| is_client(&lost.id))
}

/// Waits for a barrier and shows its progress. `subject` is an instance id or a service name.
pub fn follow<'a>(
    session: &'a Session<'_>,
    subject: &'a str,
    barrier: Barrier,
) -> LocalBoxFuture<'a, Result<BarrierReport, CliError>> {
    Box::pin(follow_with(session, subject, barrier, &|_| {}))
}

/// Like [`follow`], and warns of the requests that the instance still had at its own deadline. `since` is the start of
/// the drain, if the barrier does not start it.
pub(crate) async fn follow_drain(
    session: &Session<'_>,
    id: &str,
    barrier: Barrier,
    since: Option<Instant>,
) -> Result<BarrierReport, CliError> {
    let since = Cell::new(since);
    // For each change of the open requests, when they were last seen.
    let seen = RefCell::new(Vec::<(Duration, String)>::new());
    let observe = |report: &BarrierReport| {
        if report.outcome == BarrierOutcome::BudgetNotMet || report.unconfirmed.is_empty() {
            return;
        }
        let began = since.get().unwrap_or_else(Instant::now);
        since.set(Some(began));
        let open = Vec::from_iter(report.unconfirmed.iter().map(ToString::to_string)).join(", ");
        let mut seen = seen.borrow_mut();
        seen.pop_if(|(_, last)| *last == open);
        seen.push((began.elapsed(), open));
    };
    let report = follow_with(session, id, barrier, &observe).await?;
    let seen = seen.into_inner();
    if report.is_confirmed()
        && !seen.is_empty()
        && let Ok(found) = Box::pin(session.client.get(id)).await
    {
        let label = found.value.metadata.get(DEADLINE_KEY).map(String::as_str);
        let deadline = DrainDeadline::from_label(label).duration();
        if let Some((_, open)) = seen.iter().find(|(at, _)| *at + PROGRESS_LAG >= deadline) {
            session.log(&format!(
                "warning: {id} was still in use at its deadline of {}, when the balancers cut streams: {open}; raise \
                 --deadline of `run` or `install` to avoid that",
                humantime::format_duration(deadline)
            ));
        }
    }
    Ok(report)
}

async fn follow_with(
    session: &Session<'_>,
    subject: &str,
    barrier: Barrier,
    observe: &dyn Fn(&BarrierReport),
) -> Result<BarrierReport, CliError> {
    let progress = |report: &BarrierReport| {
        observe(report);
        session.console.progress(&format!("{subject}: {report}"));
    };
    let result = barrier.wait_with_progress(progress).await;
    session.console.end_progress();
    result.map_err(|error| match error.code() {
        Code::NotFound => write::not_registered(subject),
        _ => CliError::call(format!("cannot wait for {subject:?}"), error),
    })
}

/// Prints the result of a barrier, and fails unless it is confirmed. With `has_lost`, it is not.
fn conclude(
    session: &mut Session<'_>,
    id: &str,
    goal: &str,
    deadline: Duration,
    report: &BarrierReport,
    has_lost: bool,
) -> Result<(), CliError> {
    let lost = || Vec::from_iter(report.lost.iter().map(ToString::to_string)).join(", ");
    if session.output.json {
        let mut value = json!(report);
        value["id"] = json!(id);
        if has_lost {
            value["outcome"] = json!(BarrierOutcome::TimedOut);
        }
        session.print(&output::line(&value))?;
    } else if report.is_confirmed() && !has_lost {
        let but = if report.lost.is_empty() { String::new() } else { format!(", but not by {}", lost()) };
        session.print(&format!("{}\n", printable(&format!("{id} is {goal}: {report}{but}"))))?;
    }
    if has_lost {
        let what = format!("{id} is not {goal}, because the registry has lost {}", lost());
        return Err(CliError::TimedOut { what, hint: LostBalancers::REMEDY.to_owned() });
    }
    require_confirmed(session, &format!("{id} is not {goal}"), deadline, report)
}

/// Logs what weakens a barrier's result, and turns an unconfirmed one into an error that starts with `failure`.
pub fn require_confirmed(
    session: &Session<'_>,
    failure: &str,
    deadline: Duration,
    report: &BarrierReport,
) -> Result<(), CliError> {
    caveats(report).for_each(|caveat| session.console.log(&caveat));
    let has_bad_status = report.unconfirmed.iter().any(|it| it.cause == Cause::BadStatus);
    let hint = match report.outcome {
        BarrierOutcome::Confirmed => return Ok(()),
        BarrierOutcome::BudgetNotMet => {
            "the instance is still up; start another instance first, or drain it with --force"
        }
        _ if has_bad_status => {
            "if the instance is healthy, register it with the right --health-path or --health-statuses; otherwise run the \
             command again to keep waiting"
        }
        _ => "run the command again to keep waiting; `registryctl balancers` shows each balancer's state",
    };
    let what = format!("{failure} after {}: {report}", humantime::format_duration(deadline));
    Err(CliError::TimedOut { what, hint: hint.to_owned() })
}
