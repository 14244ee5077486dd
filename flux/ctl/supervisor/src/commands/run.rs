//! `registryctl run`: sets up the process, and runs the event loop in it.

use std::rc::Rc;

use flux_runtime::systemd;
use flux_session::{CliError, Session};
use futures_util::future::{LocalBoxFuture, OptionFuture};
use nix::sys::signal::Signal;
use tokio::sync::mpsc;

use crate::commands::signals::Signals;
use crate::container;
use crate::copy::local;
use crate::event_loop;
use crate::event_loop::control;
use crate::event_loop::handover;
use crate::event_loop::readiness::Readiness;
use crate::event_loop::startup;
use crate::process::family::Family;
use crate::process::terminal;
use crate::settings::flags::Run;
use crate::settings::host_address;
use crate::settings::routes::add_missing;
use crate::settings::variables::Variables;
use crate::state::inheritance::{Inheritance, Process};
use crate::system::sys;

/// How many requests for a replacement may wait for the one in progress.
const RELOADS_QUEUED_MAX: usize = 8;

pub(crate) async fn run_program(session: &Session<'_>, flags: &Run) -> Result<(), CliError> {
    flags.check()?;
    warn_about_flags(session, flags);
    flags.instance.warn_about_spaces(session);
    let cannot_handle = |error| CliError::Other(format!("cannot handle signals: {error}"));
    let inheritance = handover::receive()?;
    let mut process = inheritance.as_ref().map_or_else(
        || Process { generation: 0, socket: None, is_under_nohup: sys::is_ignored(Signal::SIGHUP) },
        |it| it.process,
    );
    let family = Rc::new(Family::new(inheritance.as_deref()).map_err(cannot_handle)?);
    family.capture.keep_messages(session);
    let signals = Signals::install(family.owns_process(), process.is_under_nohup).map_err(cannot_handle)?;
    let (reloads, requests) = mpsc::channel(RELOADS_QUEUED_MAX);
    let socket = family.owns_process().then(|| control::Listeners::open(process.socket)).and_then(|socket| {
        socket
            .inspect_err(|error| {
                session.log(&format!("warning: `registryctl reload` is unavailable: {error}"))
            })
            .ok()
    });
    process.socket = socket.as_ref().and_then(control::Listeners::descriptor);
    let add_routes = match inheritance {
        Some(_) => None,
        None => Some(Box::pin(add_missing(session, flags)).await?),
    };
    let supervise = supervise(session, &family, flags, (process, inheritance), requests);
    // These share the supervisor's task, so the watchdog falls silent if that task blocks.
    let services = async {
        tokio::join!(
            systemd::run_watchdog(|| std::future::ready(())),
            extend_stop_timeout(session),
            OptionFuture::from(add_routes),
            family.reap_orphans(),
            terminal::lend_on_demand(session, &family),
            signals.handle(session, &family, &reloads),
            control::serve(session, flags, socket, &reloads),
        );
        std::future::pending::<!>().await
    };
    tokio::select! {
        biased;
        result = Box::pin(supervise) => result,
        never = Box::pin(services) => match never {},
    }
}

/// Runs the copies at this machine's address, and anew if that turns out to be the wrong one.
async fn supervise(
    session: &Session<'_>,
    family: &Rc<Family>,
    flags: &Run,
    (process, mut inheritance): (Process, Option<Box<Inheritance>>),
    mut requests: mpsc::Receiver<control::Request>,
) -> Result<(), CliError> {
    let mut readiness = Readiness::new(inheritance.is_some());
    let first = match &inheritance {
        Some(inheritance) => Some(Ok(inheritance.host.clone())),
        None => {
            let find = Box::pin(startup::host_name(session, flags, &mut readiness, &mut requests));
            session.stop.run_until_cancelled(find).await
        }
    };
    let Some(mut name) = first.transpose()? else { return Ok(()) };
    loop {
        let (stop, is_adopted, mut next) = (session.stop.child_token(), inheritance.is_some(), None);
        let start = event_loop::Start {
            machine: Rc::new(local::LocalMachine(family.clone())),
            process,
            inheritance: inheritance.take(),
            readiness: readiness.clone(),
            stop: stop.clone(),
        };
        let correct = async {
            let new = host_address::correction(&flags.instance, &session.endpoints, &name).await;
            session.log(&format!("moving from {name} to {new}, from which this host reaches the registry"));
            next = Some(new);
            stop.cancel();
            std::future::pending::<!>().await
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(event_loop::run(session, family.clone(), flags, start, &name, &mut requests)) => result,
            never = Box::pin(family.capture.serve(session, &flags.instance.service, &name)) => match never {},
            never = Box::pin(correct), if !is_adopted => match never {},
        };
        match next.filter(|_| !session.stop.is_cancelled()) {
            Some(new) => name = new,
            None => {
                family.capture.flush(session, flags.short_grace()).await;
                return result;
            }
        }
    }
}

/// Gives the warnings that `run` will give, for a user who does not see its log. `endpoints` are those that it will have.
pub fn preview<'a>(
    session: &'a Session<'_>,
    flags: &'a Run,
    variables: &'a Variables,
    endpoints: &'a [String],
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        warn_about_flags(session, flags);
        flags.version_warning().iter().for_each(|text| session.log(&format!("warning: {text}")));
        variables.require_expandable(flags).map_err(|what| CliError::Usage { what, hint: String::new() })?;
        variables.warnings(flags).for_each(|text| session.log(&text));
        if flags.image.is_some() {
            container::preview(session, flags, variables, endpoints).await
        } else {
            Ok(())
        }
    })
}

fn warn_about_flags(session: &Session<'_>, flags: &Run) {
    let of_image = flags.image.iter().flat_map(|_| container::unused_flags(flags));
    let unused = flags.unused(flags.stops_first()).into_iter().chain(of_image);
    unused.for_each(|text| session.log(&format!("warning: {text}")));
}

/// Keeps systemd waiting during the stop. Each of its steps has a limit, but only the registry knows that of the drain.
async fn extend_stop_timeout(session: &Session<'_>) {
    session.stop.cancelled().await;
    systemd::stopping(systemd::EXTENSION);
    match systemd::keep_waiting().await {}
}
