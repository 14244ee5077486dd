//! The `job` command, and the runs of scheduled jobs as `services` shows them.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use flux_client::Code;
use flux_input::command;
use flux_session::flags::values::duration;
use flux_session::output::{line, table, time};
use flux_session::{CliError, Session};
use proto::registry::v1::job_run::State;
use proto::registry::v1::{GetJobRequest, Job, JobRun, RequestRunRequest};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub(crate) const HELP: &str = "Examples:
  registryctl job run report
  registryctl job history report

A job is a service that `install` or `run` has started with --schedule. `registryctl logs` shows its output.";

/// The pause between two looks at a run. The job lists a run for at least ten more, which take a second each.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long `job run` waits while no host takes the run, or while the registry does not respond.
const STALL_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a job now on one of its hosts, after any run in progress, and wait for the result.
    ///
    /// Exits with 0 if the run succeeds, with 1 if it fails, and with 4 if it is lost or has not ended. Interrupting this
    /// command does not stop the run.
    Run(RunNow),
    /// List the recent runs of a job.
    History {
        /// Service name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        service: String,
    },
}

#[derive(Debug, Args)]
pub struct RunNow {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    service: String,
    /// How long to wait for the result. The run continues afterwards.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration)]
    deadline: Duration,
    /// The reason, for the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    why: String,
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Run(what) => run_now(session, what).await,
        Command::History { service } => history(session, service).await,
    }
}

async fn read(session: &Session<'_>, service: &str) -> Result<Job, CliError> {
    let answer = Box::pin(session.call(GetJobRequest { service: service.to_owned() })).await;
    let answer = answer.map_err(|error| CliError::call(format!("cannot read the job {service:?}"), error))?;
    answer.value.job.ok_or_else(|| CliError::NotFound {
        what: format!("{service:?} is not a job, or none of its hosts has been ready yet"),
        hint: "`registryctl services` lists the jobs, and `install --schedule` adds one".to_owned(),
    })
}

async fn history(session: &mut Session<'_>, service: &str) -> Result<(), CliError> {
    let job = read(session, service).await?;
    if session.output.json {
        let runs = Vec::from_iter(job.runs.iter().map(run_to_json));
        let all = json!({"service": service, "schedule": job.schedule, "next_ms": known(job.next_ms), "runs": runs});
        return session.print(&line(&all));
    }
    let row = |run: &JobRun| {
        let due = if run.requested { "on request".to_owned() } else { time(run.due_ms) };
        let started = known(run.started_ms).map(time).unwrap_or_default();
        let JobRun { id, host, version, detail, .. } = run.clone();
        vec![id.to_string(), state(run), due, started, took(run).unwrap_or_default(), host, version, detail]
    };
    let header = ["RUN", "STATE", "DUE", "STARTED", "TOOK", "HOST", "VERSION", "DETAIL"];
    session.print(&table(&header, job.runs.iter().map(row).collect()))?;
    session.log(&format!("the schedule is '{}', and its next time is {}", job.schedule, next_run(&job)));
    Ok(())
}

async fn run_now(session: &mut Session<'_>, what: &RunNow) -> Result<(), CliError> {
    let service = &what.service;
    // A caller that could not learn the result must not start the run.
    read(session, service).await?;
    let request = RequestRunRequest {
        service: service.clone(),
        request_id: format!("{:032x}", fastrand::u128(..)),
        by: session.actor(),
        why: what.why.clone(),
    };
    let answer = Box::pin(session.call(request)).await.map_err(|error| {
        let what = format!("cannot run {service:?}");
        match error.code() {
            Code::Precondition => CliError::Refused { what: format!("{what}: {error}"), hint: String::new() },
            _ => CliError::call(what, error),
        }
    })?;
    let run = Box::pin(follow(session, what, answer.value.run.unwrap_or_default().id)).await?;
    if session.output.json {
        session.print(&line(&run_to_json(&run)))?;
    }
    let JobRun { id, host, detail, .. } = &run;
    let see = format!("see `{}`", command!("registryctl logs {} --host {}", service, host));
    match run.state() {
        State::Succeeded if session.output.json => Ok(()),
        State::Succeeded => {
            let took = took(&run).unwrap_or_default();
            session.print(&format!("{service}: run {id} has succeeded on {host} after {took}\n"))
        }
        State::Failed => {
            Err(CliError::Other(format!("run {id} of {service} has failed on {host}: {detail}; {see}")))
        }
        _ => Err(CliError::TimedOut {
            what: format!(
                "run {id} of {service} was lost on {host}, which fell silent, and may not have finished"
            ),
            hint: see,
        }),
    }
}

/// Waits for the end of the run `id`.
async fn follow(session: &Session<'_>, what: &RunNow, id: u64) -> Result<JobRun, CliError> {
    let (service, began) = (&what.service, Instant::now());
    let gave_up = |why: &str| CliError::TimedOut {
        what: format!("the result of run {id} of {service} is unknown: {why}"),
        hint: format!(
            "the run is not cancelled, and `{}` shows its state",
            command!("registryctl job history {}", service)
        ),
    };
    let (mut progressed, mut shown) = (began, String::new());
    loop {
        let status = match read(session, service).await {
            Ok(job) => {
                let run = job.runs.iter().find(|run| run.id == id);
                let run = run.ok_or_else(|| gave_up("the job no longer lists it"))?;
                if !matches!(run.state(), State::Waiting | State::Running) {
                    return Ok(run.clone());
                }
                match job.runs.iter().find(|run| run.state() == State::Running) {
                    Some(running) => {
                        progressed = Instant::now();
                        let status = match running.id == id {
                            true => format!("it is running on {}", running.host),
                            false => format!("it waits for the end of run {}", running.id),
                        };
                        if std::mem::replace(&mut shown, status.clone()) != status {
                            session.log(&format!("{service}: run {id}: {status}"));
                        }
                        status
                    }
                    None => "no host has taken it; see `registryctl services`".to_owned(),
                }
            }
            Err(CliError::Call { error, .. }) if error.is_retryable() && !error.is_access_error() => {
                format!("the registry is not responding: {error}")
            }
            Err(error) => return Err(error),
        };
        if progressed.elapsed() >= STALL_MAX || began.elapsed() >= what.deadline {
            return Err(gave_up(&status));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the time and the state of a job's newest run.
pub(crate) fn last_run(job: &Job) -> String {
    job.runs.first().map_or("never".to_owned(), |run| format!("{} {}", time(run.started_ms), state(run)))
}

pub(crate) fn next_run(job: &Job) -> String {
    known(job.next_ms).map_or("unknown".to_owned(), time)
}

pub(crate) fn summary_to_json(job: &Job) -> Value {
    json!({"schedule": job.schedule, "next_ms": known(job.next_ms), "last_run": job.runs.first().map(run_to_json)})
}

fn run_to_json(run: &JobRun) -> Value {
    json!({
        "id": run.id, "state": state(run), "requested": run.requested, "due_ms": run.due_ms,
        "started_ms": known(run.started_ms), "ended_ms": known(run.ended_ms), "host": run.host, "version": run.version,
        "detail": run.detail,
    })
}

fn known(time_ms: u64) -> Option<u64> {
    (time_ms > 0).then_some(time_ms)
}

fn state(run: &JobRun) -> String {
    run.state().as_str_name().to_ascii_lowercase()
}

/// Returns how long a run has lasted, if its host has reported the end.
fn took(run: &JobRun) -> Option<String> {
    let ms = run.ended_ms.saturating_sub(run.started_ms);
    let time = Duration::from_millis(if ms < 1000 { ms } else { ms - ms % 1000 });
    matches!(run.state(), State::Succeeded | State::Failed)
        .then(|| humantime::format_duration(time).to_string())
}
