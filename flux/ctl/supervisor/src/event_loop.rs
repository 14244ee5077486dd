//! The supervisor's loop. It feeds the [`Plan`] the registry's assignments, the events of the copies and the requests for a
//! reload, carries out its actions, and publishes its state.

mod actions;
pub(crate) mod control;
pub(crate) mod handover;
pub(crate) mod readiness;
mod relays;
mod reloads;
mod saved_state;
pub(crate) mod startup;

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use flux_client::internal::lengthen;
use flux_client::{Assignment, Supervision};
use flux_input::command;
use flux_plan::{Plan, Waiver};
use flux_records::supervision::SupervisorState;
use flux_runtime::systemd;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::actions::{Handle, Loaded};
use self::control::{Kind, Request};
use self::readiness::{Readiness, UnitStatus};
use self::relays::Relay;
use self::reloads::Reload;
use self::saved_state::Handover;
use self::startup::{first_version, refusal};
use crate::capture;
use crate::copy::context::{Context, Event};
use crate::copy::life_cycle::Order;
use crate::copy::machine::Machine;
use crate::copy::registration::Drain;
use crate::process::family::Family;
use crate::settings::flags::{COPIES_MAX, Run};
use crate::settings::launch::Launch;
use crate::state::files::{Memory, Remembered};
use crate::state::inheritance::{Inheritance, Process};
use crate::state::slot::Slot;

/// The longest pause during a start, a reload or a handover. Otherwise each call to the registry ends a pause, and the loop
/// then looks at its error and at the slots.
const TICK: Duration = Duration::from_secs(1);

/// How long the exit waits for the registry to learn of it. Otherwise a deploy would wait for this host to vanish.
const LEAVE_WAIT: Duration = Duration::from_secs(2);

type Events = mpsc::UnboundedReceiver<(u64, Event)>;

struct Supervisor<'a, 's> {
    /// Each copy and each piece of work gets a clone with its own id.
    context: Context<'a, 's>,
    supervision: Supervision,
    /// With `--follow`, it has `{version}` in it.
    launch: Launch,
    plan: Plan,
    /// The last one that the plan has been given.
    assignment: Option<Assignment>,
    releases: BTreeMap<u64, Loaded>,
    /// The copies that have not ended.
    copies: BTreeMap<u64, Handle>,
    slots: Vec<Rc<Slot>>,
    /// By port.
    relays: BTreeMap<u16, Relay>,
    /// The copies' lives and the work.
    tasks: FuturesUnordered<LocalBoxFuture<'a, ()>>,
    reload: Option<Reload>,
    /// What the next reload is to tolerate, and when that was asked for.
    waivers: Vec<(Waiver, Instant)>,
    handover: Option<Handover<'a>>,
    process: Process,
    readiness: Readiness,
    remembered: watch::Sender<Remembered>,
    /// Asks for the copies to be drained and stopped.
    stop: CancellationToken,
    exiting: CancellationToken,
    /// Stops the `--before-deploy` that is running.
    abort_command: CancellationToken,
    /// The exit code of the latest failure. The plan decides on an exit before the next event.
    failure_code: u8,
    /// Whether the registry's refusal to be followed has been logged.
    has_warned: bool,
}

/// What the loop takes over from the start of the process.
pub(crate) struct Start {
    pub machine: Rc<dyn Machine>,
    pub process: Process,
    pub inheritance: Option<Box<Inheritance>>,
    pub readiness: Readiness,
    pub stop: CancellationToken,
}

/// Supervises the service until it is asked to stop or the plan gives up. `name` is that of this host.
///
/// It adopts the copies of an `inheritance` before it first yields, or they would be reaped as orphans.
pub(crate) async fn run(
    session: &Session<'_>,
    family: Rc<Family>,
    own: &Run,
    Start { machine, process, inheritance, mut readiness, stop }: Start,
    name: &str,
    requests: &mut mpsc::Receiver<Request>,
) -> Result<(), CliError> {
    let launch = match &inheritance {
        Some(inheritance) => Launch::restore(&inheritance.launch, own)?,
        None => Launch::first(own.clone()),
    };
    let (memory, flags) = (Memory::open(session, &launch), &launch.flags);
    let settings = flags.settings(&memory.stored.version, launch.is_installed());
    let (service, profile) = (&flags.instance.service, settings.profile.clone());
    let (supervision, (version, assignment)) = if let Some(it) = &inheritance {
        let supervision =
            session.client.supervise_as(service, name, profile, &it.supervisor_id, process.generation);
        (supervision, (String::new(), None))
    } else {
        let mut supervision = session.client.supervise(service, name, profile);
        let first = Box::pin(first_version(session, flags, &memory.stored, &mut supervision, &mut readiness));
        let first = stop.run_until_cancelled(first).await.transpose()?.unwrap_or_default();
        (supervision, first)
    };
    let ((sender, mut events), (remembered, changes)) =
        (mpsc::unbounded_channel(), watch::channel(memory.stored.clone()));
    let saved = inheritance.as_ref().map_or(&memory.stored.slots, |it| &it.slots);
    let mut supervisor = Box::new(Supervisor {
        context: Context { session, family, machine, host: name, id: 0, events: sender },
        supervision,
        launch,
        plan: Plan::new(settings, &version),
        assignment: None,
        releases: BTreeMap::new(),
        copies: BTreeMap::new(),
        slots: Slot::all(saved, COPIES_MAX),
        relays: BTreeMap::new(),
        tasks: FuturesUnordered::new(),
        reload: None,
        waivers: Vec::new(),
        handover: None,
        process,
        readiness,
        remembered,
        stop,
        exiting: CancellationToken::new(),
        abort_command: CancellationToken::new(),
        failure_code: 0,
        has_warned: false,
    });
    // A handover brings its own generation, and a host's first start has missed nothing.
    if inheritance.is_none() && !memory.stored.version.is_empty() {
        supervisor.plan.assume_generation(memory.stored.generation);
    }
    if let Some(assignment) = assignment {
        supervisor.assign(assignment);
    }
    if let Some(inheritance) = inheritance {
        supervisor.adopt(&inheritance, own)?;
    }
    let supervise = async move {
        let failure = supervisor.supervise(&mut events, requests).await;
        supervisor.stop_all(&mut events, failure).await
    };
    match tokio::join!(Box::pin(supervise), memory.keep(session, changes)).0 {
        0 => Ok(()),
        code => Err(CliError::Exit(code)),
    }
}

impl Supervisor<'_, '_> {
    /// Returns when `run` must exit: with an exit code, unless it was asked to.
    async fn supervise(&mut self, events: &mut Events, requests: &mut mpsc::Receiver<Request>) -> Option<u8> {
        let (stop, mut extension) = (self.stop.clone(), pin!(systemd::keep_waiting()));
        let mut calls = self.supervision.calls();
        while !stop.is_cancelled() {
            let now = Instant::now();
            if self.act(now).is_break() {
                return Some(self.failure_code);
            }
            self.publish();
            self.end_handover();
            if self.advance_reload() {
                continue;
            }
            // Each step of a start and of a reload has its own limit.
            let is_systemd_waiting = self.reload.is_some() || !self.readiness.has_started();
            let takes_requests = !is_systemd_waiting && self.handover.is_none();
            let due = self.plan.wake_at(now).map(|at| at - now);
            let pause = due.into_iter().chain((!takes_requests).then_some(TICK)).min();
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                Some((id, event)) = events.recv() => self.handle(id, event),
                assignment = self.supervision.next() => self.assign(assignment),
                Some(()) = self.tasks.next() => {}
                prepared = saved_state::prepared(&mut self.handover) => self.hand_over(prepared, !requests.is_empty()),
                Some(request) = requests.recv(), if takes_requests => match request.kind {
                    Kind::Reload => self.accept_reload(request),
                    Kind::Handover => self.accept_handover(request.reply),
                    Kind::Waive(waiver) => {
                        self.waivers.retain(|(earlier, _)| *earlier != waiver);
                        self.waivers.push((waiver, Instant::now()));
                        request.reply.send(Ok(String::new()));
                    }
                },
                never = &mut extension, if is_systemd_waiting => match never {},
                Ok(()) = calls.changed() => self.warn_about_refusal(),
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
        None
    }

    /// Drains and stops all copies, and returns the exit code: `failure`, or else the highest of the wanted copies.
    async fn stop_all(&mut self, events: &mut Events, failure: Option<u8>) -> u8 {
        // A command that was started by hand may have done its work.
        let has_completed = failure == Some(0) && self.plan.profile().fixed && !self.plan.profile().installed;
        if has_completed {
            self.supervision.leave();
        } else if failure.is_some() {
            self.report();
            self.supervision.give_up();
        } else {
            self.supervision.leave();
            self.cancel_reload();
        }
        self.handover = None;
        self.exiting.cancel();
        self.relays.clear();
        let has_successor = failure.is_none() && self.starts_again().await;
        for copy in self.copies.values() {
            copy.order(Order::Stop(Drain { has_successor, ..Drain::default() }));
            copy.order(Order::Release);
        }
        let is_unknown =
            refusal(&self.supervision).is_some() || !self.launch.flags.follow && self.assignment.is_none();
        let wait =
            if is_unknown { Duration::ZERO } else { lengthen(&self.context.session.client, LEAVE_WAIT) };
        let ended = async { while self.tasks.next().await.is_some() {} };
        let _ = tokio::join!(ended, timeout(wait, self.supervision.left()));
        if failure.is_none() {
            self.slots.iter().for_each(|slot| slot.close(self.plan.profile().installed));
        }
        self.remember();
        let code = |(id, event): (u64, Event)| match (event, self.copies.get(&id)) {
            (Event::Ended(code), Some(copy)) if self.is_wanted(copy) => Some(code),
            _ => None,
        };
        failure.or_else(|| std::iter::from_fn(|| events.try_recv().ok()).filter_map(code).max()).unwrap_or(0)
    }

    /// Returns whether the requested stop is followed by a start: at another address, or in a restart of the installed unit.
    async fn starts_again(&self) -> bool {
        // The signal has also to reach its handler, which shares this task.
        tokio::task::yield_now().await;
        let is_restart = self.plan.profile().installed && self.context.family.is_interrupted.get();
        is_restart || !self.context.session.stop.is_cancelled()
    }

    fn assign(&mut self, new: Assignment) {
        let (session, old) = (self.context.session, self.assignment.take().unwrap_or_default());
        if self.launch.flags.follow && ![self.plan.version(), ""].contains(&new.version.as_str()) {
            session.log(&format!("the service's version is now {}", new.version));
        }
        match (&old.candidate, &new.candidate) {
            (old, Some(candidate)) if *old != new.candidate => {
                session.log(&format!("deploy {}: trying {candidate}", new.deploy_id));
            }
            (Some(candidate), None) if *candidate != new.version => {
                session.log(&format!("deploy {}: {candidate} is rolled back", old.deploy_id));
            }
            _ => {}
        }
        let renews = |it: &Assignment| it.orders.as_ref().is_some_and(|orders| orders.renews);
        if renews(&new) && !renews(&old) {
            session.log(&format!("deploy {}: trying new copies", new.deploy_id));
        }
        let was_delayed = self.plan.is_delayed();
        self.plan.assign(&new);
        if self.plan.is_delayed() && !was_delayed {
            session.log("the first start waits until one host has run --before-deploy");
        }
        self.assignment = Some(new);
    }

    /// Passes the plan's state on to the registry, the slots, the relays, the state directory and systemd.
    fn publish(&mut self) {
        self.report();
        for copy in self.wanted_copies() {
            if let Some(identity) = &copy.identity {
                copy.slot
                    .note_healthy(self.plan.version(), identity.address.map_or(0, |address| address.port()));
            }
        }
        for copy in self.copies.values() {
            copy.duty.may_ask.set(self.is_wanted(copy) && self.handover.is_none());
        }
        self.update_relays();
        self.remember();
        self.record_release();
        let overdue = self.wanted_copies().find_map(|copy| copy.overdue.clone());
        let status = match (self.plan.failure(), overdue) {
            (_, Some(reason)) => UnitStatus::NotReady(reason),
            (Some(detail), _) => UnitStatus::Failed(detail.to_owned()),
            _ if self.plan.serving().is_some() => match self.plan.restarts() {
                0 => UnitStatus::Ready,
                count => UnitStatus::Restarted(count),
            },
            _ if self.plan.wanted().is_some() => return,
            _ => {
                let service = &self.launch.flags.instance.service;
                let text = format!(
                    "no version is recorded; waiting for `{deploy}`",
                    deploy = command!("registryctl deploy {} VERSION", service),
                );
                if !self.readiness.has_started() {
                    self.context.session.log(&text);
                }
                UnitStatus::Remark(text)
            }
        };
        self.readiness.announce(status);
    }

    fn report(&self) {
        let digests = self.plan.wanted().and_then(|id| self.releases.get(&id)?.release.as_ref()?.digests);
        let programs = self.wanted_copies().filter_map(|copy| copy.identity.as_ref()?.running.upgrade());
        let frozen_copies = programs.filter(|program| program.is_frozen()).count() as u32;
        let uses = self.launch.flags.uses.clone();
        let mut report = SupervisorState { digests, frozen_copies, uses, ..self.plan.report() };
        let capture = &self.context.family.capture;
        capture.set_public(self.launch.flags.capture);
        if !report.output.is_empty() && !capture.may_send() {
            capture::WITHHELD.clone_into(&mut report.output);
        }
        self.supervision.report_state(self.assignment.as_ref().unwrap_or(&Assignment::default()), report);
    }

    fn remember(&self) {
        let used = self.slots.iter().take(self.plan.profile().copies as usize);
        let slots = used.map(|slot| slot.save()).collect();
        self.remembered.send_if_modified(|last| {
            let serving = self.plan.serving().filter(|_| self.launch.flags.follow);
            let generation = self.plan.generation().unwrap_or(last.generation);
            let next = Remembered { version: serving.unwrap_or(&last.version).to_owned(), generation, slots };
            std::mem::replace(last, next) != *last
        });
    }

    fn is_wanted(&self, copy: &Handle) -> bool {
        self.plan.wanted() == Some(copy.release) && !copy.has_failed
    }

    fn wanted_copies(&self) -> impl Iterator<Item = &Handle> {
        self.copies.values().filter(|copy| self.is_wanted(copy))
    }

    fn warn_about_refusal(&mut self) {
        let refusal = refusal(&self.supervision).filter(|_| self.launch.flags.follow);
        if let Some(error) = refusal.as_ref().filter(|_| !self.has_warned) {
            self.context.session.log(&format!("warning: cannot follow deploys, retrying: {error}"));
        }
        self.has_warned = refusal.is_some();
    }
}
