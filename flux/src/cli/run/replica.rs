//! One child and its registration, from start to deregistration.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use flux_runtime::systemd;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::child::{Child, Stopped, exit_code};
use super::{Run, health};
use crate::cli::barriers::caveats;
use crate::cli::{CliError, Session, credential_flags};
use crate::{
    BarrierOutcome, BarrierReport, Code, Error, ErrorKind, Instance, Registration, RegistrationState,
};

/// The pause between health checks of a starting child.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long a child may take to become healthy or registered before progress is shown.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// How long a stop waits for a registration call in flight. Abandoning it could leave a record without a process.
const REGISTRATION_WAIT: Duration = Duration::from_secs(2);

/// The pause before a ready barrier that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The additional pause after an access error, which only a change of the credentials can fix.
const ACCESS_PAUSE: Duration = Duration::from_secs(1);

/// The time that deregistering may take, for systemd's stop timeout.
const DEREGISTRATION_TIME: Duration = Duration::from_secs(10);

/// A child and its entry in the registry.
pub(super) struct Replica<'a, 's> {
    child: Child,
    entry: Entry<'a, 's>,
}

/// The part of a replica that is about the registry, so that it can be used while the child is being waited for.
struct Entry<'a, 's> {
    session: &'a Session<'s>,
    flags: &'a Run,
    instance: Instance,
    state: State,
}

enum State {
    Unregistered,
    Registering(AbortOnDropHandle<Result<Registration, Error>>),
    Registered(Registration),
}

/// Why a replica did not become ready.
pub(super) enum NotReady {
    Exited(ExitStatus),
    Failed(CliError),
}

impl<'a, 's> Replica<'a, 's> {
    pub(super) fn start(
        session: &'a Session<'s>,
        flags: &'a Run,
        instance: Instance,
    ) -> Result<Replica<'a, 's>, CliError> {
        let credentials = if flags.pass_credentials {
            credential_flags::variables(&session.credentials)
        } else {
            Vec::new()
        };
        let child = Child::spawn(&flags.command, instance.port, credentials).map_err(|error| {
            let code = if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 };
            session
                .log(&format!("cannot start {:?}: {error}; check the command after `--`", flags.command[0]));
            CliError::Exit(code)
        })?;
        session.log(&format!("{}: started process {} for {}", instance.id, child.pid(), instance.url));
        Ok(Replica { child, entry: Entry { session, flags, instance, state: State::Unregistered } })
    }

    pub(super) fn id(&self) -> &str {
        &self.entry.instance.id
    }

    /// Brings up the first child. Only its health check has a time limit: once healthy, it keeps running whatever
    /// happens to the registry and the balancers.
    pub(super) async fn become_ready(&mut self, limit: Duration) -> Result<(), NotReady> {
        let entry = &mut self.entry;
        let steps = async {
            entry.pass_health_check(Instant::now() + limit, limit).await?;
            // The machine's startup must not depend on the registry.
            if let Ok(registered) = timeout(entry.flags.deadline, entry.register()).await {
                registered?;
            } else {
                entry.log("warning: running without a registration, because the registry is unavailable");
                systemd::ready();
                entry.register().await?;
            }
            while let Err(reason) = entry.pass_ready_barrier(entry.flags.deadline, false).await {
                entry.progress(&format!("not ready yet: {reason}"));
                sleep(RETRY_PAUSE).await;
            }
            Ok(())
        };
        tokio::select! {
            status = self.child.wait() => Err(NotReady::Exited(status)),
            result = steps => result.map_err(NotReady::Failed),
        }
    }

    /// Brings up a replacement within `limit`.
    pub(super) async fn become_ready_to_replace(&mut self, limit: Duration) -> Result<(), NotReady> {
        let (entry, end) = (&mut self.entry, Instant::now() + limit);
        let steps = async {
            entry.pass_health_check(end, limit).await?;
            let left = || end.saturating_duration_since(Instant::now());
            let registered = timeout(left(), entry.register()).await;
            registered.map_err(|_| entry.too_slow(limit, "the registry is unavailable"))??;
            loop {
                match entry.pass_ready_barrier(left(), true).await {
                    Ok(()) => return Ok(()),
                    Err(reason) if left().is_zero() => return Err(entry.too_slow(limit, &reason)),
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            }
        };
        tokio::select! {
            status = self.child.wait() => Err(NotReady::Exited(status)),
            result = steps => result.map_err(NotReady::Failed),
        }
    }

    /// Waits until the child exits by itself, and meanwhile logs lost leases. It is cancel-safe.
    pub(super) async fn exited(&mut self) -> ExitStatus {
        tokio::select! {
            status = self.child.wait() => status,
            never = self.entry.log_lease_changes() => match never {},
        }
    }

    /// Deregisters a child that has exited, stops the processes that it left behind, and returns its exit code.
    pub(super) async fn clean_up(mut self, status: ExitStatus) -> u8 {
        self.entry.log(&format!("the process ended ({status})"));
        let grace = self.entry.flags.grace;
        tokio::join!(self.entry.deregister(), self.child.stop(grace));
        exit_code(status)
    }

    /// Drains, stops and deregisters the child. Returns its exit code, which is 0 if it ends by the SIGTERM. `last` means
    /// that the whole service is stopping.
    pub(super) async fn retire(mut self, last: bool) -> u8 {
        let exited = tokio::select! {
            status = self.child.wait() => Some(status),
            () = self.entry.drain(last) => None,
        };
        if let Some(status) = exited {
            return self.clean_up(status).await;
        }
        let grace = self.entry.flags.grace;
        let code = match self.child.stop(grace).await {
            Stopped::Exited(status) if status.signal() == Some(Signal::SIGTERM as i32) => 0,
            // Shells and Java report the signal as an exit code.
            Stopped::Exited(status) if status.code() == Some(128 + Signal::SIGTERM as i32) => 0,
            Stopped::Exited(status) => exit_code(status),
            Stopped::Killed => {
                let grace = humantime::format_duration(grace);
                self.entry.log(&format!(
                    "warning: killed the process, which was still running {grace} after SIGTERM"
                ));
                128 + Signal::SIGKILL as u8
            }
        };
        self.entry.deregister().await;
        self.entry.log("stopped");
        code
    }
}

impl Entry<'_, '_> {
    fn log(&self, text: &str) {
        self.session.log(&format!("{}: {text}", self.instance.id));
    }

    fn progress(&self, text: &str) {
        self.session.console.progress(&format!("{}: {text}", self.instance.id));
    }

    fn too_slow(&self, limit: Duration, reason: &str) -> CliError {
        CliError::TimedOut {
            what: format!(
                "{} is not ready after {}: {reason}",
                self.instance.id,
                humantime::format_duration(limit)
            ),
            hint: "the program must listen on $PORT; see --health-path, --health-check and --start-timeout"
                .to_owned(),
        }
    }

    async fn pass_health_check(&self, end: Instant, limit: Duration) -> Result<(), CliError> {
        let started = Instant::now();
        while let Err(reason) = health::check(&self.instance).await {
            if Instant::now() >= end {
                return Err(self.too_slow(limit, &reason));
            }
            if started.elapsed() >= QUIET_TIME {
                self.progress(&format!("waiting for the health check: {reason}"));
            }
            sleep(CHECK_INTERVAL.max(started.elapsed().min(QUIET_TIME * 10) / 20)).await;
        }
        Ok(())
    }

    /// Registers the instance, retrying without a limit. It is cancel-safe, because the calls run in a task.
    async fn register(&mut self) -> Result<(), CliError> {
        if let State::Unregistered = self.state {
            let (client, instance) =
                (self.flags.instance.reason.apply(&self.session.client), self.instance.clone());
            let task = tokio::spawn(async move { client.register(instance).await });
            self.state = State::Registering(AbortOnDropHandle::new(task));
        }
        while let State::Registering(task) = &mut self.state {
            let Ok(result) = timeout(QUIET_TIME, task).await else {
                self.progress(&format!(
                    "not registered yet, retrying at {}",
                    self.session.endpoints.join(", ")
                ));
                continue;
            };
            self.state = State::Unregistered;
            let result =
                result.map_err(|error| CliError::Other(format!("the registration failed: {error}")))?;
            let failed = |error| CliError::call(format!("cannot register {:?}", self.instance.id), error);
            self.state = State::Registered(result.map_err(failed)?);
            self.log("healthy and registered");
        }
        Ok(())
    }

    /// Waits for the ready barrier, and describes why it does not hold. Without balancers that confirm, it waits for the
    /// minimum drain time instead.
    async fn pass_ready_barrier(&self, deadline: Duration, reachable_only: bool) -> Result<(), String> {
        let State::Registered(registration) = &self.state else { return Err("not registered".to_owned()) };
        let status = registration.instance().status;
        if status != crate::Status::Up && !reachable_only {
            self.log(&format!("out of rotation, because its status is {}", status.as_str()));
            return Ok(());
        }
        let barrier = self.session.client.ready_barrier(&self.instance.id);
        let barrier = barrier.reg_rev(registration.reg_rev()).deadline(deadline);
        let barrier = if reachable_only { barrier.reachable_only() } else { barrier };
        let minimum = sleep(if reachable_only { self.flags.drain } else { Duration::ZERO });
        let wait = barrier.wait_with_progress(|report| self.progress(&report.to_string()));
        let report = match tokio::join!(wait, minimum).0 {
            Ok(report) if report.is_confirmed() => report,
            Ok(report) => return Err(report.to_string()),
            Err(error) if error.code() == Code::Unimplemented => BarrierReport::unsupported(),
            Err(error) => {
                if error.kind() != ErrorKind::Other {
                    sleep(ACCESS_PAUSE).await;
                }
                return Err(error.to_string());
            }
        };
        caveats(&report).for_each(|caveat| self.log(&caveat));
        self.log(&format!("ready: {report}"));
        Ok(())
    }

    async fn log_lease_changes(&self) -> std::convert::Infallible {
        if let State::Registered(registration) = &self.state {
            let mut states = registration.state();
            states.mark_unchanged();
            while states.changed().await.is_ok() {
                let state = states.borrow_and_update().clone();
                match state {
                    RegistrationState::Lost { reason } => {
                        self.progress(&format!("not registered, retrying: {reason}"))
                    }
                    RegistrationState::Registered { .. } => self.log("registered"),
                    RegistrationState::Draining | RegistrationState::Stopped => {}
                }
            }
        }
        std::future::pending().await
    }

    /// Waits briefly for a registration in progress, and then gives it up.
    async fn settle(&mut self) {
        if let State::Registering(_) = self.state
            && timeout(REGISTRATION_WAIT, self.register()).await.is_err()
        {
            self.state = State::Unregistered;
        }
    }

    async fn drain(&mut self, last: bool) {
        self.settle().await;
        let State::Registered(registration) = &self.state else { return };
        let Run { deadline, grace, drain, .. } = *self.flags;
        self.log("draining");
        let progress = |report: &BarrierReport| {
            self.progress(&report.to_string());
            if last {
                systemd::stopping(drain + grace + DEREGISTRATION_TIME * 2);
            }
        };
        let result = registration.drain(deadline, progress).await;
        result.iter().flat_map(caveats).for_each(|caveat| self.log(&caveat));
        match result {
            Ok(report) if report.outcome == BarrierOutcome::TimedOut => {
                let deadline = humantime::format_duration(deadline);
                self.log(&format!("warning: stopping although it is not drained after {deadline}: {report}"));
            }
            Ok(report) => self.log(&format!("drained: {report}")),
            // The balancers send no new requests, but the registry cannot tell when the current ones end.
            Err(error) if matches!(error.code(), Code::NotFound | Code::Superseded) => {
                let wait = humantime::format_duration(grace);
                self.log(&format!("{error}; waiting {wait} (--grace) for requests in flight"));
                if last {
                    systemd::stopping(drain + grace * 2 + DEREGISTRATION_TIME * 2);
                }
                sleep(grace).await;
            }
            Err(error) => self.log(&format!("warning: stopping without a confirmed drain: {error}")),
        }
        sleep(drain.saturating_sub(crate::DRAIN_MIN)).await;
    }

    async fn deregister(&mut self) {
        self.settle().await;
        if let State::Registered(registration) = &self.state
            && let Err(error) = registration.deregister().await
        {
            self.log(&format!("warning: cannot deregister, so the lease will expire instead: {error}"));
        }
    }
}
