//! The life of a job's copy. It is ready without a process, and starts the program for each run that the registry gives it.

use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use flux_session::CliError;
use flux_session::files::dotenv::Variable;
use flux_session::output::time;
use futures_util::future::join;
use proto::registry::v1::JobRun;
use proto::registry::v1::claim_run_request::Step;
use proto::registry::v1::job_run::State;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::CopyTask;
use super::claim::Claim;
use crate::container::Container;
use crate::copy::context::{Event, Identity};
use crate::copy::machine::{Program, Purpose, Startable};
use crate::copy::running::Running;
use crate::process::child::describe;
use crate::release::Release;
use crate::settings::job::{RUN_VARIABLE, TIME_VARIABLE};

/// How long a copy that stops keeps trying to report its last step. Otherwise the run counts as lost.
const REPORT_WAIT: Duration = Duration::from_secs(10);

/// How a claim has ended.
enum Outcome {
    NotStarted,
    Succeeded,
    /// It has the evidence for the registry, which names neither the command nor its output.
    Failed(String),
}

/// Takes runs until `order` completes and the last run has ended. Returns the copy's exit code.
pub(super) async fn serve(task: &CopyTask<'_, '_>, order: impl Future) -> u8 {
    let CopyTask { context, release, .. } = task;
    let launch = &release.launch;
    if let Err(error) = Box::pin(prepare(task)).await {
        return context.fail(error, String::new());
    }
    let name = launch.flags.instance.service.clone();
    if let Some(schedule) = &launch.flags.schedule {
        context.session.log(&format!("{name}: ready: it waits for the times of '{schedule}'"));
    }
    let running: Weak<dyn Program> = Weak::<Running>::new();
    context.send(Event::Healthy(Rc::new(Identity {
        name,
        address: None,
        check: None,
        record: None,
        running,
    })));
    context.send(Event::Ready(None));
    let stop = CancellationToken::new();
    let pass_on_order = async {
        order.await;
        stop.cancel();
    };
    let take_runs = async {
        while !stop.is_cancelled() {
            Box::pin(take_run(task, &stop)).await;
        }
    };
    join(pass_on_order, take_runs).await;
    0
}

/// Fails if no run could start.
async fn prepare(CopyTask { context, release, .. }: &CopyTask<'_, '_>) -> Result<(), CliError> {
    // The container of a lost run must not continue beside the next run, which may be on another host.
    if let Some(image) = &release.image {
        Container::remove_leftovers(context.session, image).await?;
    }
    release.launch.next_version()?;
    release.launch.require_program()
}

async fn take_run(task: &CopyTask<'_, '_>, stop: &CancellationToken) {
    let claim = Claim::new(&task.context, &task.release, &task.duty);
    let outcome = match stop.run_until_cancelled(Box::pin(claim.ask())).await.flatten() {
        Some(run) if run.state() == State::Running && claim.is_fresh() => {
            Box::pin(perform(task, &claim, &run, stop)).await
        }
        _ if task.duty.has_claim.get() => Outcome::NotStarted,
        _ => return,
    };
    let (step, detail) = match &outcome {
        Outcome::NotStarted => (Step::Withdraw, ""),
        Outcome::Succeeded => (Step::Succeeded, ""),
        Outcome::Failed(detail) => (Step::Failed, detail.as_str()),
    };
    let give_up = async {
        stop.cancelled().await;
        sleep(REPORT_WAIT).await;
    };
    tokio::select! {
        biased;
        () = Box::pin(claim.end(step, detail)) => {}
        () = give_up => {}
    }
}

/// Runs the program once, and returns when none of its processes is left.
async fn perform(
    task: &CopyTask<'_, '_>,
    claim: &Claim<'_, '_>,
    run: &JobRun,
    stop: &CancellationToken,
) -> Outcome {
    let CopyTask { context, release, .. } = task;
    let (session, name) = (context.session, format!("run-{}", run.id));
    let mut lease = pin!(claim.keep());
    let started = tokio::select! {
        biased;
        _ = &mut lease => return Outcome::NotStarted,
        () = stop.cancelled() => return Outcome::NotStarted,
        started = Box::pin(start(task, run, &name)) => started,
    };
    let running = match started {
        Ok(running) => running,
        Err(error) => {
            session.log_error(error);
            return Outcome::Failed("could not be started".to_owned());
        }
    };
    session.log(&format!("{name}: started process {} for {}", running.pid(), time(run.due_ms)));
    let grace = release.launch.flags.run_times().grace;
    let end_of_grace = async {
        stop.cancelled().await;
        let is_by_hand = session.stop.is_cancelled() && !release.launch.is_installed();
        let hint = if is_by_hand { "; a second Ctrl-C stops it" } else { "" };
        let limit = humantime::format_duration(grace);
        session.log(&format!("{name}: waiting up to {limit} (--grace) for its end{hint}"));
        context.family.hurry.run_until_cancelled(sleep(grace)).await;
    };
    let outcome = tokio::select! {
        biased;
        status = running.wait() => {
            holding(lease, running.clean_up()).await;
            if status.success() { Outcome::Succeeded } else { Outcome::Failed(describe(status)) }
        }
        why = &mut lease => {
            running.stop(None, false).await;
            Outcome::Failed(why.to_owned())
        }
        () = end_of_grace => {
            holding(lease, running.stop(None, false)).await;
            let service = &release.launch.flags.instance.service;
            context.send(Event::Cut(format!("stopped run {} of {service}, which had not ended (--grace)", run.id)));
            Outcome::Failed("was stopped by a deploy, a restart or a stop, after its --grace".to_owned())
        }
    };
    session.log(&match &outcome {
        Outcome::Failed(detail) => format!("{name}: warning: failed: {detail}"),
        _ => format!("{name}: succeeded"),
    });
    outcome
}

/// Completes `work`, and renews the claim meanwhile.
async fn holding(lease: impl Future, work: impl Future) {
    let mut work = pin!(work);
    tokio::select! {
        biased;
        _ = &mut work => {}
        _ = lease => drop(work.await),
    }
}

/// Starts the program with the variables of `run`. It is cancel-safe.
async fn start(task: &CopyTask<'_, '_>, run: &JobRun, name: &str) -> Result<Rc<dyn Program>, CliError> {
    let CopyTask { context, release, .. } = task;
    let own = [(RUN_VARIABLE, run.id.to_string()), (TIME_VARIABLE, time(run.due_ms))];
    let mut variables = release.variables.expanded(&release.launch.flags, &own).map_err(CliError::Other)?;
    variables.extend(own.map(|(name, value)| Variable {
        name: name.to_owned(),
        value,
        ..Variable::default()
    }));
    let release = Release { variables: Rc::new(variables), ..Release::clone(release) };
    let program = Startable { release: &release, purpose: Purpose::Copy(0, None), name };
    context.machine.start(context.session, program).await
}
