//! Brings up a copy that has a port: its health check, the deploy's checks, its registration and the ready barrier.

use std::rc::Rc;
use std::time::Duration;

use flux_client::Instance;
use flux_plan::Role;
use flux_records::GENERATION_KEY;
use flux_session::CliError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::CopyTask;
use super::instance::next_instance;
use crate::copy::checks;
use crate::copy::context::{Event, Identity};
use crate::copy::health::Check;
use crate::copy::machine::{Program, Reservation};
use crate::copy::registration::CopyRegistration;
use crate::settings::port::listen_address;

/// The pause between health checks of a starting copy. It grows to ten times this.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long a copy may take to become healthy before progress is shown.
const QUIET_TIME: Duration = Duration::from_secs(1);

const WAIT_HINT: &str =
    "if the page calls its own public address, whose requests wait for this copy, give --check another path";

/// The pause before a ready barrier that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Server<'a, 's> {
    pub entry: CopyRegistration<'a, 's>,
    /// Shared once the copy is healthy.
    pub check: Rc<Check>,
    was_healthy: bool,
    /// Whether it has come from a handover, and has not been checked since.
    is_adopted: bool,
    _claim: Reservation,
}

impl<'a, 's> Server<'a, 's> {
    /// Chooses the address.
    pub async fn new(task: &CopyTask<'a, 's>, version: String) -> Result<Server<'a, 's>, CliError> {
        let CopyTask { context, release, start, slot, .. } = task;
        let (mut instance, claim) =
            next_instance(context, &release.launch, version, slot.port(&start.version)).await?;
        if start.generation > 0 {
            instance.metadata.insert(GENERATION_KEY.to_owned(), start.generation.to_string());
        }
        Server::at(task, instance, claim)
    }

    /// Continues with an instance that is registered.
    pub fn adopt(task: &CopyTask<'a, 's>, instance: Instance) -> Result<Server<'a, 's>, CliError> {
        let claim = task.context.machine.claim_port(instance.port);
        let mut server = Server::at(task, instance, claim)?;
        server.entry.adopt();
        Ok(Server { was_healthy: true, is_adopted: true, ..server })
    }

    fn at(
        task: &CopyTask<'a, 's>,
        instance: Instance,
        claim: Reservation,
    ) -> Result<Server<'a, 's>, CliError> {
        let CopyTask { context, release, slot, .. } = task;
        let (session, launch) = (context.session, &release.launch);
        let routes = launch.flags.routes.parse(&instance.service).unwrap_or_default();
        let check =
            Rc::new(Check::new(&session.client, &instance, routes, |host| context.machine.prober(host))?);
        let entry = CopyRegistration::new(session, launch.clone(), instance, slot.clone());
        Ok(Server { entry, check, was_healthy: false, is_adopted: false, _claim: claim })
    }

    pub fn was_healthy(&self) -> bool {
        self.was_healthy
    }

    /// Makes the copy ready and keeps its record. It is called again for a copy whose drain was cancelled.
    pub async fn serve(&mut self, task: &CopyTask<'_, '_>, running: &Rc<dyn Program>) -> Result<!, CliError> {
        let (context, flags) = (&task.context, &task.release.launch.flags);
        let role = if self.was_healthy { Role::First } else { task.start.role };
        let limit =
            if role == Role::Reload { flags.replacement_timeout() } else { flags.first_start_timeout() };
        let mut end = Instant::now() + limit;
        if !self.was_healthy {
            Box::pin(self.become_healthy(task, &**running, limit)).await?;
            self.was_healthy = true;
            let began = Instant::now();
            Box::pin(self.compare(task)).await?;
            // The checks have their own limit.
            end += began.elapsed();
            context.send(Event::Waiting(String::new()));
        }
        let is_ready = std::mem::take(&mut self.is_adopted) && Box::pin(self.recall()).await;
        let (name, address) = (self.entry.instance.id.clone(), Some(listen_address(&self.entry.instance)));
        let (check, record) = (Some(self.check.clone()), Some(self.entry.record.clone()));
        let identity = Identity { name, address, check, record, running: Rc::downgrade(running) };
        context.send(Event::Healthy(Rc::new(identity)));
        let check = self.check.clone();
        let keep_ready = async {
            match role {
                _ if is_ready => {}
                Role::First => Box::pin(self.become_ready(task)).await?,
                Role::Replacement | Role::Reload | Role::Substitute => {
                    Box::pin(self.become_ready_by(end, limit)).await?
                }
            }
            task.rank_substitute(&**running, false);
            context.send(Event::Ready(self.entry.resting.get()));
            Box::pin(self.entry.keep()).await
        };
        tokio::select! {
            biased;
            never = Box::pin(check.monitor(|health| context.send(Event::Checked(health)))) => never,
            result = keep_ready => result,
        }
    }

    /// Learns again how an adopted copy takes requests, which its further checks need.
    /// Returns whether it still has its registration.
    async fn recall(&mut self) -> bool {
        let check = Rc::get_mut(&mut self.check).expect("it is not shared yet");
        if check.run(Instant::now()).await.is_ok() {
            check.finish();
        }
        self.entry.reg_rev().is_some()
    }

    /// Waits until the program's own listener passes the health check.
    async fn become_healthy(
        &mut self,
        task: &CopyTask<'_, '_>,
        running: &dyn Program,
        limit: Duration,
    ) -> Result<(), CliError> {
        let (entry, started) = (&mut self.entry, Instant::now());
        let check = Rc::get_mut(&mut self.check).expect("only a healthy copy shares its check");
        loop {
            let reason = match check.run(started + limit).await {
                Ok(healthy) => match running.confirm(Some(&entry.instance)).await {
                    Err(reason) => reason,
                    Ok(()) => {
                        if let Some(note) = healthy.record_in(&mut entry.instance) {
                            entry.log(&note);
                        }
                        check.finish();
                        return Ok(());
                    }
                },
                Err(reason) if running.is_only_on_loopback(&entry.instance) => {
                    let ip = listen_address(&entry.instance).ip();
                    format!("{reason}; the program listens only on loopback, so give it the address {ip}")
                }
                Err(reason) => reason,
            };
            if started.elapsed() >= limit {
                return Err(too_slow(entry, limit, &reason));
            }
            if started.elapsed() >= QUIET_TIME {
                let hint = if check.is_not_found {
                    "; if the program has no such page, name one with --health-path"
                } else {
                    ""
                };
                entry.progress(&format!("waiting for the health check: {reason}{hint}"));
                task.context.send(Event::Waiting(reason));
            }
            sleep((started.elapsed() / 20).clamp(CHECK_INTERVAL, CHECK_INTERVAL * 10)).await;
        }
    }

    async fn compare(&mut self, task: &CopyTask<'_, '_>) -> Result<(), CliError> {
        let (context, Some(comparison)) = (&task.context, &task.start.comparison) else {
            return Ok(());
        };
        context.send(Event::Waiting("running the checks".to_owned()));
        let (began, has_calls) = (Instant::now(), !task.release.launch.flags.uses.is_empty());
        let (check, entry) = (self.check.clone(), &mut self.entry);
        let stalled = Notify::new();
        let pass_calls = async {
            stalled.notified().await;
            entry.register_for_checks().await?;
            std::future::pending::<Result<!, CliError>>().await
        };
        let stall = (task.start.stops_first && has_calls).then_some(&stalled);
        let result = tokio::select! {
            biased;
            result = Box::pin(checks::compare(&context.session.client, &check, &task.old, comparison, stall)) => result,
            Err(error) = Box::pin(pass_calls) => return Err(error),
        };
        let notes = result.map_err(|why| {
            let is_late = task.start.stops_first && began.elapsed() >= checks::PAGE_TIMEOUT;
            CliError::Other(if is_late { format!("{why}; {WAIT_HINT}") } else { why })
        })?;
        self.entry.end_checks();
        for note in notes {
            self.entry.log(&note);
            context.send(Event::Note(note));
        }
        Ok(())
    }

    /// Waits without a limit, because nothing would be gained by stopping a healthy copy that has no substitute.
    async fn become_ready(&mut self, task: &CopyTask<'_, '_>) -> Result<(), CliError> {
        let (entry, deadline) = (&mut self.entry, task.release.launch.flags.deadline().duration());
        let end = Instant::now() + deadline;
        if let Ok(registered) = timeout(deadline, entry.register_as_successor()).await {
            registered?;
        } else {
            let reason =
                "running without a registration, because the registry is unavailable or denies access";
            entry.log(&format!("warning: {reason}"));
            task.context.send(Event::Overdue(reason.to_owned()));
            entry.register_as_successor().await?;
        }
        while let Err(reason) = entry.pass_ready_barrier(deadline, false).await {
            entry.progress(&format!("not ready yet: {reason}"));
            task.context.send(if Instant::now() >= end {
                Event::Overdue(reason)
            } else {
                Event::Waiting(reason)
            });
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    async fn become_ready_by(&mut self, end: Instant, limit: Duration) -> Result<(), CliError> {
        let (entry, left) = (&mut self.entry, || end.saturating_duration_since(Instant::now()));
        let registered = timeout(left(), entry.register()).await;
        registered.map_err(|_| too_slow(entry, limit, "the registry is unavailable"))??;
        loop {
            match entry.pass_ready_barrier(left(), true).await {
                Ok(()) => return Ok(()),
                Err(reason) if left().is_zero() => return Err(too_slow(entry, limit, &reason)),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

fn too_slow(entry: &CopyRegistration<'_, '_>, limit: Duration, reason: &str) -> CliError {
    CliError::TimedOut {
        what: format!("{} is not ready after {}: {reason}", entry.instance.id, humantime::format_duration(limit)),
        hint: "the program must listen on $PORT; see --health-path, --health-check, --health-statuses, \
               --health-timeout, --meta health-check-host=NAME and --start-timeout, or --port none for a worker"
            .to_owned(),
    }
}
