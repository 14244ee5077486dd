//! The work for a release before its copies start. Each function ends with one event.

use std::rc::Rc;
use std::time::Duration;

use flux_plan::{Cause, Comparison, Failure};
use flux_session::CliError;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::copy::checks::Old;
use crate::copy::context::{Context, Event};
use crate::copy::machine::{Purpose, Startable};
use crate::process::child::{describe, exit_code};
use crate::release::{Occasion, Release};
use crate::settings::launch::Launch;
use crate::settings::prepare;

/// How long `--before-deploy` may run. It is the longest that a deploy can wait, because an interrupted migration does more
/// harm than a slow one.
const BEFORE_DEPLOY_MAX: Duration = Duration::from_hours(24);

pub(crate) async fn load(context: Context<'_, '_>, launch: Result<Launch, CliError>, occasion: Occasion) {
    let cause = occasion.cause;
    let load = async {
        let mut launch = launch?;
        if matches!(cause, Cause::Reload | Cause::Renewal(_) | Cause::Revert(_))
            && !launch.flags.is_replaceable()
        {
            let request = if cause == Cause::Reload { "SIGHUP or reload" } else { "the restart" };
            let reason = "replacing the program needs --port auto or --stop-first";
            return Err(CliError::Other(format!("ignoring {request}: {reason}")));
        }
        // The old copies of a host that has missed a deploy stop as soon as the release is loaded.
        if launch.flags.stops_first() {
            launch.require_program()?;
        }
        let notes = Box::pin(prepare::request(&mut launch)).await;
        let mut release = Box::pin(Release::load(context.session, &context.family, launch, occasion)).await?;
        release.notes.extend(notes);
        Ok(release)
    };
    match Box::pin(load).await {
        Ok(release) => context.send(Event::Loaded(Rc::new(release))),
        Err(error) => _ = context.fail(error, String::new()),
    }
}

/// Does what is no longer possible once the `old` copy has stopped.
pub(crate) async fn prepare(
    context: Context<'_, '_>,
    release: Rc<Release>,
    old: Old,
    comparison: Option<Comparison>,
) {
    match (release.launch.require_program(), comparison) {
        (Err(error), _) => _ = context.fail(error, String::new()),
        (Ok(()), None) => context.send(Event::Finished(None)),
        (Ok(()), Some(comparison)) => {
            let baseline = Box::pin(old.measure(&context.session.client, &comparison.checks)).await;
            context.send(Event::Finished(Some(baseline)));
        }
    }
}

/// Runs `--before-deploy`. After `exiting`, the command has `--deadline` to end. `abort` stops it at once.
pub(crate) async fn before_deploy(
    context: Context<'_, '_>,
    release: Rc<Release>,
    exiting: CancellationToken,
    abort: CancellationToken,
) {
    let (session, flags) = (context.session, &release.launch.flags);
    let Some(line) = &flags.before_deploy else { return context.send(Event::Finished(None)) };
    let start = async {
        // Without --follow, nothing else has checked the version.
        if let Some(flaw) =
            flux_client::check_version(&release.version).err().filter(|_| line.contains("{version}"))
        {
            return Err(CliError::Other(format!("cannot put the version into --before-deploy: {flaw}")));
        }
        let line = line.replace("{version}", &release.version);
        let command =
            Startable { release: &release, purpose: Purpose::Command(&line), name: "before-deploy" };
        context.machine.start(session, command).await
    };
    let running = match exiting.run_until_cancelled(Box::pin(start)).await {
        Some(Ok(running)) => running,
        Some(Err(error)) => {
            context.fail(error, String::new());
            return;
        }
        None => return,
    };
    session.log(&format!("running --before-deploy as process {}", running.pid()));
    let exit = async {
        exiting.cancelled().await;
        session.log("waiting up to --deadline for --before-deploy");
        sleep(flags.deadline().duration()).await;
    };
    let result = tokio::select! {
        status = running.wait() => Ok(status),
        () = exit => Err("was stopped with its supervisor"),
        () = abort.cancelled() => Err("was stopped by `rollback --abort-command`"),
        () = sleep(BEFORE_DEPLOY_MAX) => Err("was stopped after 24 h"),
    };
    match result {
        Ok(_) => running.clean_up().await,
        Err(_) => _ = running.stop(None, false).await,
    }
    let (code, how) = result.map_or_else(|how| (1, how.to_owned()), |it| (exit_code(it), describe(it)));
    let reason = format!("--before-deploy {how}");
    session.log(&reason);
    context.send(match code {
        0 => Event::Finished(None),
        _ => {
            let failure = Failure { output: running.last_lines().await, ..Failure::new(&reason) };
            Event::Failed { failure, code, reason }
        }
    });
}
