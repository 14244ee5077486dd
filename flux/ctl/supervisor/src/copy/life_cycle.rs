//! The life of one copy, from its start to its deregistration.

mod claim;
mod instance;
mod runs;
mod server;
mod spared;

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use flux_plan::{Dismissal, Failure, Role, Start};
use flux_session::CliError;
use futures_util::future::{LocalBoxFuture, OptionFuture};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use prost::Message;
use proto::registry::v1 as wire;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::server::Server;
use crate::copy::checks::Old;
use crate::copy::context::{Context, Duty, Event, Identity};
use crate::copy::machine::{Program, Purpose, Startable};
use crate::copy::registration::{Cut, Drain};
use crate::copy::running::Running;
use crate::process::child::{Stopped, describe, exit_code};
use crate::release::Release;
use crate::settings::grace::Grace;
use crate::state::inheritance;
use crate::state::slot::Slot;

const IN_BACKGROUND: &str = "went into the background, where it cannot be supervised; start it in the foreground, as \
                             with nginx -g 'daemon off;', or without --daemon or --detach";

/// How long a stop may take before the log says what it waits for.
const QUIET_STOP_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Drain and stop.
    Stop(Drain),
    /// Serve again, unless the drain is over.
    Resume,
    /// Do not keep the copy running until the registry confirms its drain, or in case it is only busy.
    Release,
}

/// A copy to start.
pub(crate) struct CopyTask<'a, 's> {
    pub context: Context<'a, 's>,
    pub release: Rc<Release>,
    pub start: Start,
    pub slot: Rc<Slot>,
    /// What it is compared with.
    pub old: Old,
    pub duty: Rc<Duty>,
}

/// A copy that has been started.
struct Started<'a, 's> {
    name: String,
    running: Rc<dyn Program>,
    is_adopted: bool,
    /// `None` for a worker.
    server: Option<Box<Server<'a, 's>>>,
}

/// Why a copy stops serving.
enum End {
    Exited(ExitStatus),
    Failed(CliError),
    Ordered(Option<Order>),
}

impl<'a, 's> CopyTask<'a, 's> {
    pub async fn run(self, mut orders: UnboundedReceiver<Order>) {
        if self.release.launch.flags.is_job() {
            let code = Box::pin(runs::serve(&self, orders.recv())).await;
            return self.context.send(Event::Ended(code));
        }
        let started = tokio::select! {
            biased;
            _ = orders.recv() => None,
            started = Box::pin(self.spawn()) => Some(started),
        };
        let code = match started {
            Some(Ok(copy)) => Box::pin(self.live(copy, orders)).await,
            Some(Err(error)) => self.context.fail(error, String::new()),
            None => 0,
        };
        self.context.send(Event::Ended(code));
    }

    /// Takes over a ready copy, and returns the rest of its life.
    pub fn adopt(
        self,
        saved: &inheritance::SavedCopy,
        orders: UnboundedReceiver<Order>,
    ) -> Result<LocalBoxFuture<'a, ()>, CliError> {
        let running =
            Running::adopt(&self.context.family, &self.release, saved).map_err(inheritance::failed)?;
        let record = saved.record.as_deref().map(wire::Instance::decode).transpose();
        let record = record.map_err(|error| inheritance::failed(error.into()))?;
        let server = record.map(|it| Server::adopt(&self, it.into()).map(Box::new)).transpose()?;
        let copy = Started { name: saved.name.clone(), running: Rc::new(running), is_adopted: true, server };
        Ok(Box::pin(async move {
            let code = Box::pin(self.live(copy, orders)).await;
            self.context.send(Event::Ended(code));
        }))
    }

    /// Starts the program. It is cancel-safe, because that is the last step.
    async fn spawn(&self) -> Result<Started<'a, 's>, CliError> {
        let (session, launch) = (self.context.session, &self.release.launch);
        // A link may lead to another release by now, but an image stays.
        let found = launch.next_version()?;
        let version = if launch.flags.image.is_some() { self.release.version.clone() } else { found };
        let server = match launch.flags.is_worker() {
            true => None,
            false => Some(Box::new(Server::new(self, version).await?)),
        };
        let instance = server.as_ref().map(|server| &server.entry.instance);
        let (name, what) = match instance {
            Some(instance) => (instance.id.clone(), instance.url.as_str()),
            None => (format!("{}-{}", launch.flags.instance.service, self.start.slot + 1), "a worker"),
        };
        let purpose = Purpose::Copy(self.start.slot, instance);
        let running = self
            .context
            .machine
            .start(session, Startable { release: &self.release, purpose, name: &name })
            .await?;
        session.log(&format!("{name}: started process {} for {what}", running.pid()));
        self.rank_substitute(&*running, true);
        Ok(Started { name, running, is_adopted: false, server })
    }

    /// A substitute that `is_starting` must not cost a copy that serves its memory.
    fn rank_substitute(&self, running: &dyn Program, is_starting: bool) {
        if let Some(rank) = self.release.rank.as_ref().filter(|_| self.start.role == Role::Substitute) {
            rank.set_expendable(Pid::from_raw(running.pid()), is_starting);
        }
    }

    /// Returns the exit code once nothing of the copy is left.
    async fn live(&self, mut copy: Started<'a, 's>, mut orders: UnboundedReceiver<Order>) -> u8 {
        loop {
            let Started { name, running, is_adopted, server } = &mut copy;
            let serve = async {
                match server.as_mut() {
                    Some(server) => server.serve(self, running).await,
                    None => self.work(name, running, *is_adopted).await,
                }
            };
            let end = tokio::select! {
                biased;
                status = running.wait() => End::Exited(status),
                order = orders.recv() => End::Ordered(order),
                Err(error) = Box::pin(serve) => End::Failed(error),
            };
            let (failure, drain) = match end {
                End::Exited(status) => return Box::pin(self.clean_up(copy, status)).await,
                End::Failed(error) => (
                    Some(self.context.fail(error, running.last_lines().await)),
                    Drain { force: true, has_successor: self.start.stops_first, ..Drain::default() },
                ),
                End::Ordered(Some(Order::Stop(drain))) => (None, drain),
                End::Ordered(_) => (None, Drain::default()),
            };
            if let Some(server) = server.as_deref_mut() {
                let (entry, began, released) = (&mut server.entry, Instant::now(), CancellationToken::new());
                let resumed = async {
                    while let Some(order) = orders.recv().await.filter(|it| *it != Order::Resume) {
                        if order == Order::Release {
                            released.cancel();
                        }
                    }
                };
                let drained = tokio::select! {
                    biased;
                    status = running.wait() => Err(status),
                    () = resumed, if failure.is_none() => {
                        entry.resume();
                        continue;
                    }
                    cut = Box::pin(entry.drain(drain, &released)) => Ok(cut),
                };
                if drained.is_ok() {
                    self.context.send(Event::Drained);
                }
                match drained {
                    Ok(None) => {}
                    Ok(Some(Cut::ByBalancers(count))) => self.context.send(Event::CutByBalancers(count)),
                    Ok(Some(Cut::Unknown(note))) => self.context.send(Event::Cut(note)),
                    Ok(Some(Cut::Overdue(note))) => {
                        self.context.send(Event::Cut(note));
                        Box::pin(entry.announce_cut()).await;
                    }
                    Err(status) => return failure.unwrap_or(Box::pin(self.clean_up(copy, status)).await),
                }
                if drain.dismissal == Some(Dismissal::Hung) && !drain.blocks_slot && !released.is_cancelled()
                {
                    Box::pin(spared::wait(self, server, &**running, began, &mut orders)).await;
                }
            }
            return failure.unwrap_or(Box::pin(self.stop(copy, drain.blocks_slot)).await);
        }
    }

    /// Brings up a worker.
    async fn work(&self, name: &str, running: &Rc<dyn Program>, is_adopted: bool) -> ! {
        if !is_adopted {
            self.await_worker(name, &**running).await;
        }
        let (name, running) = (name.to_owned(), Rc::downgrade(running));
        let identity = Identity { name, address: None, check: None, record: None, running };
        self.context.send(Event::Healthy(Rc::new(identity)));
        self.context.send(Event::Ready(None));
        std::future::pending().await
    }

    async fn await_worker(&self, name: &str, running: &dyn Program) {
        let wait = self.release.launch.flags.ready_after();
        sleep(wait).await;
        let _ = running.confirm(None).await; // it has no listener that could be a stranger's
        if self.start.comparison.as_ref().is_some_and(|it| !it.checks.clone().into_fields().0.is_empty()) {
            self.context.send(Event::Note("not checked: a worker has no port for --check".to_owned()));
        }
        self.context
            .session
            .log(&format!("{name}: ready: it has run for {}", humantime::format_duration(wait)));
    }

    /// Reports and deregisters a program that has exited, and stops the processes that it left behind.
    async fn clean_up(&self, copy: Started<'_, '_>, status: ExitStatus) -> u8 {
        let Started { name, running, mut server, .. } = copy;
        let instance = server.as_ref().map(|server| &server.entry.instance);
        let was_healthy = server.as_ref().is_some_and(|server| server.was_healthy());
        let is_in_background = status.success() && running.is_in_background(instance, was_healthy).await;
        let (code, how, detail) = match is_in_background {
            true => (1, IN_BACKGROUND.to_owned(), IN_BACKGROUND.to_owned()),
            false => (exit_code(status), format!("ended ({status})"), describe(status)),
        };
        self.context.session.log(&format!("{name}: the process {how}"));
        if let Some(server) = &mut server {
            server.entry.cause_of_end = Some(format!("crashed: {detail}"));
        }
        let report = async {
            let failure = Failure { output: running.last_lines().await, ..Failure::new(detail) };
            self.context.send(Event::Failed { failure, code, reason: format!("the new copy {how}") });
        };
        let deregister = OptionFuture::from(server.as_mut().map(|server| server.entry.deregister()));
        tokio::join!(deregister, report, running.clean_up());
        code
    }

    /// Stops and deregisters a drained program. Returns its exit code, which is 0 if the stop signal ends it.
    async fn stop(&self, copy: Started<'_, '_>, is_exclusive: bool) -> u8 {
        let (Started { name, running, server, .. }, flags) = (copy, &self.release.launch.flags);
        let (session, signal) = (self.context.session, flags.stop_signal());
        let explain = async {
            sleep(QUIET_STOP_TIME).await;
            if flags.grace(is_exclusive) == Grace::Job {
                let limit = humantime::format_duration(Grace::Job.longest());
                let is_by_hand = session.stop.is_cancelled() && !self.release.launch.is_installed();
                let hint = if is_by_hand { "; a second Ctrl-C shortens the wait" } else { "" };
                session.log(&format!("{name}: waiting up to {limit} (--grace) for its job{hint}"));
            }
            std::future::pending::<!>().await
        };
        let stopped = tokio::select! {
            biased;
            stopped = running.stop(server.as_ref().map(|server| &server.entry.instance), is_exclusive) => stopped,
            never = explain => match never {},
        };
        let code = match stopped {
            Stopped::Exited(status) if status.signal() == Some(signal as i32) => 0,
            // Shells and Java report the signal as an exit code.
            Stopped::Exited(status) if status.code() == Some(128 + signal as i32) => 0,
            Stopped::Exited(status) => exit_code(status),
            Stopped::Killed(time) => {
                let what = format!("still running {} after {signal}", humantime::format_duration(time));
                session.log(&format!("{name}: warning: killed the process, which was {what}"));
                self.context.send(Event::Cut(format!("killed {name}, which was {what} (--grace)")));
                128 + Signal::SIGKILL as u8
            }
        };
        if let Some(mut server) = server {
            server.entry.deregister().await;
        }
        session.log(&format!("{name}: stopped"));
        code
    }
}
