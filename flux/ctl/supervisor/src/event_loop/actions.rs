//! Turns the plan's actions into copies and work, and their events into the plan's inputs.

use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Instant;

use failpoints::Bug;
use flux_plan::{Action, Cause, Dismissal, Health, Role, Start, Work};
use flux_records::deadline::describe_cut;
use flux_records::supervision::HealthReport;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Supervisor;
use crate::copy::checks::{Old, PAGE_TIMEOUT};
use crate::copy::context::{Context, Duty, Event, Identity};
use crate::copy::life_cycle::{CopyTask, Order};
use crate::copy::registration::Drain;
use crate::copy::work;
use crate::release::{Occasion, Release};
use crate::state::slot::Slot;

/// What the supervisor has of one of the plan's releases.
#[derive(Default)]
pub(super) struct Loaded {
    /// `None` during the first load.
    pub release: Option<Rc<Release>>,
    /// How the old version responded before it was stopped for this one.
    baseline: Option<Old>,
    is_recorded: bool,
    /// How often it has been loaded. The plan loads it for each attempt until a copy is healthy.
    loads: u32,
    /// Cancels the work in progress once the release is no longer needed.
    work: Option<DropGuard>,
}

impl Loaded {
    pub fn has_volumes(&self) -> bool {
        self.release.as_ref().and_then(|it| it.image.as_ref()).is_some_and(|image| image.has_volumes())
    }
}

/// A copy that has not ended.
pub(super) struct Handle {
    pub release: u64,
    pub slot: Rc<Slot>,
    /// `None` until it is healthy.
    pub identity: Option<Rc<Identity>>,
    /// Why it is not ready after `--deadline`.
    pub overdue: Option<String>,
    /// The status that kept it out of rotation when it became ready, if any.
    pub resting: Option<flux_client::Status>,
    /// Whether it has exited or was dismissed.
    pub has_failed: bool,
    /// Only the copy of a job uses it.
    pub duty: Rc<Duty>,
    /// The last result of its continuing health checks.
    health: Health,
    /// The plan gives at most one order for each assignment, and two more.
    orders: mpsc::UnboundedSender<Order>,
}

impl Handle {
    pub fn order(&self, order: Order) {
        let _ = self.orders.send(order); // fails if the copy has just ended
    }
}

impl<'a, 's> Supervisor<'a, 's> {
    /// `makes_room` is set if the copy's successor cannot start before it has stopped.
    fn stop_order(&self, makes_room: bool) -> Order {
        let orders = self.assignment.as_ref().and_then(|it| it.orders.as_ref());
        Order::Stop(Drain {
            force: makes_room,
            has_successor: makes_room,
            stops_all: orders.is_some_and(|orders| orders.stops_old),
            awaits_registry: true,
            dismissal: None,
            blocks_slot: makes_room,
        })
    }

    fn dismiss(&mut self, id: u64, why: Dismissal) {
        let Some(copy) = self.copies.get_mut(&id) else { return };
        copy.has_failed = true;
        let name = copy.identity.as_ref().map_or("the substitute", |identity| &identity.name);
        self.context.session.log(&match why {
            Dismissal::Hung => format!("warning: replacing {name}, because it hangs"),
            Dismissal::Unneeded => format!("stopping {name}, because no substitute is needed any more"),
            Dismissal::AlsoSilent => {
                format!("warning: stopping {name}, because this substitute does not respond either")
            }
        });
        // The slot keeps a copy or gets one, so the drain does not wait for `minReady`.
        copy.order(Order::Stop(Drain {
            force: true,
            has_successor: !self.plan.can_overlap(),
            stops_all: false,
            awaits_registry: true,
            dismissal: Some(why),
            blocks_slot: !self.plan.can_overlap(),
        }));
    }

    /// Carries out the plan's actions. Breaks if `run` must exit.
    pub(super) fn act(&mut self, now: Instant) -> ControlFlow<()> {
        self.protect_volumes();
        self.plan.set_lost_registry(self.supervision.error().is_some());
        let actions = self.plan.actions(now);
        self.adopt_reloaded_flags();
        self.protect_volumes();
        for action in actions {
            match action {
                Action::Work { release, version, work } => self.begin_work(release, &version, work),
                Action::Start(start) => {
                    if start.role == Role::Substitute {
                        self.context
                            .session
                            .log("warning: a copy seems to hang, so a substitute starts beside it");
                    }
                    let (task, orders) = self.add_copy(start);
                    self.tasks.push(Box::pin(task.run(orders)));
                }
                Action::Stop { id, force } => self.copies[&id].order(self.stop_order(force)),
                Action::Dismiss { id, why } => self.dismiss(id, why),
                Action::Resume(id) => self.copies[&id].order(Order::Resume),
                Action::Release(id) => self.copies[&id].order(Order::Release),
                Action::AbortCommand => self.abort_command.cancel(),
                Action::Reloaded(result) => self.end_reload(result),
                Action::Exit(_) => return ControlFlow::Break(()),
            }
        }
        self.releases.retain(|id, _| self.plan.uses(*id));
        ControlFlow::Continue(())
    }

    /// Applies `--stop-first` while the service has volumes of its own, which only its image reveals.
    fn protect_volumes(&mut self) {
        let was_set = self.plan.profile().stop_first;
        // A release on trial is the first with these volumes, so it may run beside the wanted one.
        let is_needed = !self.launch.flags.overlap
            && match was_set {
                true => self.releases.values().any(Loaded::has_volumes),
                false => {
                    self.plan.wanted().and_then(|id| self.releases.get(&id)).is_some_and(Loaded::has_volumes)
                }
            };
        let stop_first =
            is_needed || self.launch.flags.stops_first() && !failpoints::is(Bug::StopFirstForgotten);
        if stop_first != was_set {
            if is_needed {
                self.context
                    .session
                    .log("the image has volumes, so each copy stops before its successor starts");
            }
            self.plan.set_stop_first(stop_first);
            self.supervision.set_profile(self.plan.profile().clone());
        }
    }

    fn begin_work(&mut self, id: u64, version: &str, what: Work) {
        let context = Context { id, ..self.context.clone() };
        let task = match what {
            Work::Load(cause) => {
                match cause {
                    Cause::Renewal(_) | Cause::Revert(_) => {
                        context.session.log("the registry has asked for new copies")
                    }
                    Cause::CatchUp => context.session.log("the service has a later release of this version"),
                    _ => {}
                }
                if let Some(text) = self.launch.flags.version_warning().filter(|_| cause == Cause::Deploy) {
                    self.plan.note(text.to_owned());
                }
                let launch = self.launch_for(id);
                let launch = if launch.flags.follow {
                    launch.at(version, self.supervision.id())
                } else {
                    Ok(launch.clone())
                };
                let serving =
                    self.releases.values().find(|it| it.is_recorded).and_then(|it| it.release.clone());
                let is_trial = self.plan.wanted() != Some(id)
                    && matches!(cause, Cause::Deploy | Cause::Renewal(_) | Cause::Reload);
                let is_started_by_hand =
                    cause == Cause::Start && serving.is_none() && !self.plan.profile().installed;
                let occasion = Occasion {
                    cause,
                    may_refuse: is_trial || is_started_by_hand,
                    failed_starts: self.releases.get(&id).map_or(0, |loaded| loaded.loads),
                    pin: self.plan.pinned_image(id).cloned(),
                    serving,
                };
                work::load(context, launch, occasion).boxed_local()
            }
            Work::Prepare(comparison) => {
                work::prepare(context, self.loaded(id), self.old(), comparison).boxed_local()
            }
            Work::BeforeDeploy => {
                self.abort_command = CancellationToken::new();
                let task = work::before_deploy(
                    context,
                    self.loaded(id),
                    self.exiting.clone(),
                    self.abort_command.clone(),
                );
                return self.tasks.push(task.boxed_local());
            }
        };
        self.run_while_needed(id, task);
    }

    fn run_while_needed(&mut self, release: u64, task: LocalBoxFuture<'a, ()>) {
        let cancel = self.exiting.child_token();
        self.releases.entry(release).or_default().work.replace(cancel.clone().drop_guard());
        self.tasks.push(Box::pin(async move { _ = cancel.run_until_cancelled(task).await }));
    }

    pub(super) fn add_copy(&mut self, start: Start) -> (CopyTask<'a, 's>, mpsc::UnboundedReceiver<Order>) {
        let (id, release, slot) = (start.id, start.release, self.slots[start.slot as usize].clone());
        let (orders, inbox) = mpsc::unbounded_channel();
        let duty = Rc::<Duty>::default();
        let handle = Handle {
            release,
            slot: slot.clone(),
            identity: None,
            overdue: None,
            resting: None,
            has_failed: false,
            duty: duty.clone(),
            health: Health::default(),
            orders,
        };
        self.copies.insert(id, handle);
        let old = match (self.releases[&release].baseline.clone(), self.old()) {
            (None, Old::Absent) if start.comparison.as_ref().is_some_and(|it| it.needs_baseline) => Old::Lost,
            (baseline, running) => baseline.unwrap_or(running),
        };
        let task = CopyTask {
            context: Context { id, ..self.context.clone() },
            old,
            release: self.loaded(release),
            start,
            slot,
            duty,
        };
        (task, inbox)
    }

    /// Records the wanted release once it serves, and again if a rollback returns to it.
    pub(super) fn record_release(&mut self) {
        let Some(wanted) = self.plan.serving().and(self.plan.wanted()) else { return };
        if !self.releases[&wanted].is_recorded {
            self.releases.iter_mut().for_each(|(id, loaded)| loaded.is_recorded = *id == wanted);
            let (session, release) = (self.context.session, self.loaded(wanted));
            self.run_while_needed(wanted, Box::pin(async move { release.record(session).await }));
        }
    }

    fn loaded(&self, release: u64) -> Rc<Release> {
        self.releases[&release].release.clone().expect("the plan uses a release only once it is loaded")
    }

    fn old(&self) -> Old {
        let copy = self.plan.old_copy().map(|id| &self.copies[&id]);
        // Asking a hung copy for its pages would only delay the restart that cures it.
        let is_hung =
            |copy: &Handle| copy.health.silent_since.is_some_and(|since| since.elapsed() >= PAGE_TIMEOUT);
        match copy {
            Some(copy) if is_hung(copy) => Old::Hung,
            _ => {
                copy.and_then(|copy| copy.identity.as_ref()?.check.clone()).map_or(Old::Absent, Old::Running)
            }
        }
    }

    pub(super) fn handle(&mut self, id: u64, event: Event) {
        match (event, self.copies.get_mut(&id)) {
            (Event::Loaded(release), _) => {
                let wanted = self.plan.wanted().and_then(|id| self.releases.get(&id)?.release.as_ref());
                for note in &release.notes {
                    self.context.session.log(&format!("warning: {note}"));
                    self.plan.note(note.clone());
                }
                self.plan.set_image(id, release.pinned_image());
                self.plan.finished(id, wanted.is_some_and(|wanted| release.has_same_image(wanted)));
                let loaded = self.releases.entry(id).or_default();
                loaded.release = Some(release);
                loaded.loads += 1;
            }
            (Event::Finished(baseline), _) => {
                // With `deploy --stop-first`, `--before-deploy` ends after the baseline has been taken.
                let loaded = self.releases.entry(id).or_default();
                loaded.baseline = baseline.or(loaded.baseline.take());
                self.plan.finished(id, false);
            }
            (Event::Waiting(detail), _) => self.plan.describe(id, detail),
            (Event::Note(text), _) => self.plan.note(text),
            (Event::Cut(text), _) => {
                self.note_cut_of_reload(&text);
                self.plan.note_cut(text);
            }
            (Event::CutByBalancers(count), _) => self.note_cut_of_reload(&describe_cut(count)),
            (Event::Spared, _) => self.plan.spared(id),
            (Event::Drained, _) => {}
            (Event::Healthy(identity), Some(copy)) => {
                copy.identity = Some(identity);
                self.plan.healthy(id, Instant::now());
            }
            (Event::Checked(health), Some(copy)) => {
                let HealthReport { id: name, failure } = &health.report;
                if copy.health.report.failure.is_some() != failure.is_some() {
                    self.context.session.log(&match failure {
                        Some(why) => format!("{name}: warning: {why}"),
                        None => format!("{name}: passes its health check again"),
                    });
                }
                copy.health = health.clone();
                self.plan.checked(id, health);
            }
            (Event::Overdue(reason), Some(copy)) => {
                copy.overdue = Some(reason.clone());
                self.plan.describe(id, reason);
            }
            (Event::Ready(resting), Some(copy)) => {
                copy.resting = resting;
                copy.overdue = None;
                self.plan.ready(id);
            }
            (Event::Failed { failure, code, reason }, copy) => {
                let release = copy.map_or(id, |copy| {
                    copy.has_failed = true;
                    copy.release
                });
                self.explain_reload(release, reason);
                self.failure_code = code;
                self.plan.failed(id, failure, Instant::now());
            }
            (Event::Ended(_), _) => {
                self.copies.remove(&id);
                self.plan.ended(id);
            }
            (Event::Healthy(_) | Event::Checked(_) | Event::Overdue(_) | Event::Ready(_), None) => {}
        }
    }
}
