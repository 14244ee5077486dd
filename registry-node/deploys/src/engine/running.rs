//! The leader's view of one running deploy, and its choice of the next transition.

mod evidence;
mod finish;
pub(super) mod hold;
mod renewal;
mod start;
mod view;

use std::time::Duration;

use flux_records::{
    deadline::describe_cut,
    supervision::{CopyState, JOB_TIME_MAX, TaskState},
};
use registry_catalog::deploys::{DeployOutcome, Phase, StartStep};
use serde::{Deserialize, Serialize};

pub(super) use self::view::DeployView;
use self::{
    evidence::Evidence,
    hold::{Hold, Verdict},
    view::{BARRIER_MAX, Decision, Next, time_out, with_detail},
};
use super::{
    hosts::{HostView, any_healthy},
    migrate,
    record::{Deploy, DeployKind, Ending, HostState, HostStatus, LIST_MAX, clip},
    sides::Side,
    supervisors::repeated_restarts,
    transitions::ServiceDeploys,
};
use crate::{
    barriers::{Barrier, Readiness, State},
    traffic::{Recent, Tally},
};

/// The least interval between two changes of the reason for which a deploy waits.
const REASON_INTERVAL: Duration = Duration::from_secs(5);
/// The copies of a host that is late must keep running for a hold too, but not for longer than this.
const LATE_HOLD_MAX: Duration = Duration::from_secs(10);
/// The maximum number of hosts in a [`Progress`].
const HOSTS_SHOWN_MAX: usize = 100;

/// What only the leader knows about a running deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The deploy.
    pub id: u64,
    /// The number of its stages, of which this describes the last.
    pub stages: usize,
    /// What it is waiting for, or empty during a hold.
    pub waiting_for: String,
    /// What is left of the current hold.
    pub hold_left: Duration,
    /// The old version's requests in this stage.
    pub old: Tally,
    /// The new version's requests in this stage.
    pub new: Tally,
    /// The hosts, those that need attention first.
    pub hosts: Vec<HostStatus>,
    /// The output of the service's last failure, which may be that of an earlier deploy.
    pub output: Option<Output>,
}

/// The last lines of a copy or a command that has failed. Only the leader's memory has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// The deploy.
    pub deploy_id: u64,
    /// The host.
    pub host: String,
    /// The lines.
    pub text: String,
}

/// The state of the barrier for the shares of a stage.
enum Shares {
    Confirmed {
        since: Duration,
    },
    /// The text names the balancers that have not confirmed.
    Awaited(String),
}

/// The memory of one deploy. A new leader starts with an empty one, and so repeats the barrier and the hold.
#[derive(Debug, Default)]
pub(super) struct RunningDeploy {
    pub progress: Progress,
    /// When the current stage began.
    began: Duration,
    /// The settings revision that has the stage's shares, and when the balancers had confirmed it.
    barrier: u64,
    confirmed: Option<Duration>,
    /// When an instance of the new version was last healthy.
    last_healthy: Duration,
    /// When the deploy last was not waiting for a host after its hold.
    last_unblocked: Duration,
    /// When the last step last had a host without ready new copies.
    last_incomplete: Duration,
    evidence: Evidence,
    /// The requests that the balancers have refused in this stage.
    refused: u64,
    /// See [`Hold::inherited`].
    inherited: [bool; 2],
    /// The calls that the balancers have cut.
    cut: u64,
    /// The revision of the assignments, and when the leader first saw it.
    ordered: (u64, Duration),
    /// When a copy that must stop first was last seen stopping. The start timeout does not cover that wait.
    last_stopping: Duration,
    /// When the reason for a wait was last stored.
    explained: Duration,
    /// Notes for the next transition.
    notes: Vec<String>,
    /// The hosts that have vanished since the last transition.
    vanished: Vec<String>,
}

impl RunningDeploy {
    /// Looks at the running deploy of `rows`, and applies the next transition to them. Returns its name, if there is one.
    /// `unfit` is the reason why the balancers cannot honour a deploy, if they cannot.
    pub fn step(
        &mut self,
        rows: &ServiceDeploys,
        view: &DeployView<'_>,
        Recent { samples, refused, .. }: &Recent,
        unfit: Option<String>,
    ) -> Option<(&'static str, ServiceDeploys)> {
        let deploy = rows.running()?;
        if (self.progress.id, self.progress.stages) != (deploy.id, deploy.stages.len()) {
            self.begin_stage(deploy, view);
        }
        let revision = view.fleet.catalog.versions_revision(&rows.service);
        if self.ordered.0 != revision {
            self.ordered = (revision, view.now);
        }
        let is_stopping = || {
            view.supervisors().flat_map(|it| &it.report.copies).any(|copy| copy.state == CopyState::Stopping)
        };
        if deploy.plan.stop_first && view.now < self.ordered.1 + JOB_TIME_MAX && is_stopping() {
            self.last_stopping = view.now;
        }
        self.cut +=
            samples.iter().filter_map(|it| it.counts.observations.as_ref()).map(|it| it.cut).sum::<u64>();
        self.refused += refused;
        if deploy.undoes == 0 && view.fleet.tracker.has_tcp_traffic(&rows.service) {
            self.note("on TCP ports only the connections were judged, not the responses in them".to_owned());
        }
        let has_trial = deploy.kind == DeployKind::Version || deploy.is_renewal();
        let mut hosts = Vec::<HostStatus>::new();
        if has_trial {
            self.vanished.extend(self.evidence.update(deploy, view.hosts, samples, view.now));
            self.vanished.truncate(LIST_MAX);
            hosts.extend(view.hosts.values().map(|host| host.status(deploy)));
        }
        for (name, _) in view.fleet.missing().into_iter().take(HOSTS_SHOWN_MAX) {
            if hosts.iter().all(|host| host.name != name) {
                let (name, detail) = (name.to_owned(), "it does not report".to_owned());
                hosts.push(HostStatus { name, follows: true, state: HostState::Vanished, detail });
            }
        }
        hosts.sort_by(|a, b| (a.state, &a.name).cmp(&(b.state, &b.name)));
        let next = match (has_trial, deploy.outcome) {
            (true, None) => match self.decide(rows, deploy, view, unfit) {
                Next::Apply(Decision::RollBack(reason)) => self.roll_back(deploy, view, reason),
                next => next,
            },
            (true, Some(_)) => self.wind_down(rows, deploy, view),
            (false, None) => Next::Apply(Decision::RollBack(migrate::WITHOUT_TRIAL.to_owned())),
            (false, Some(_)) => Next::Apply(Decision::End),
        };
        hosts.truncate(HOSTS_SHOWN_MAX);
        (self.progress.old, self.progress.new) = self.evidence.whole().totals();
        self.progress.hosts = hosts;
        self.progress.waiting_for.clear();
        match next {
            Next::Apply(decision) => Some(self.apply(decision, rows.clone(), view)),
            Next::WaitFor(what) => {
                self.progress.waiting_for = clip(what);
                None
            }
            Next::Hold => None,
        }
    }

    fn begin_stage(&mut self, deploy: &Deploy, view: &DeployView<'_>) {
        if self.progress.id != deploy.id {
            *self = RunningDeploy { last_incomplete: view.now, ..RunningDeploy::default() };
        }
        self.progress = Progress { id: deploy.id, stages: deploy.stages.len(), ..Progress::default() };
        (self.began, self.last_healthy, self.confirmed) = (view.now, view.now, None);
        (self.last_unblocked, self.refused) = (view.now, 0);
        self.inherited = deploy.findings.doubted;
        self.barrier = view.fleet.catalog.settings().revision();
        self.evidence.restart(view.now);
    }

    /// Copies the counts of the current stage and the notes into `deploy`, before a transition ends the stage.
    pub fn close_stage(&self, deploy: &mut Deploy) {
        if (self.progress.id, self.progress.stages) == (deploy.id, deploy.stages.len()) {
            self.evidence.whole().close_stage(deploy);
            deploy.refused += self.refused;
            self.notes.iter().for_each(|note| deploy.note(note.clone()));
            self.vanished.iter().for_each(|host| deploy.note_vanished(host));
        }
    }

    fn note(&mut self, text: String) {
        if self.notes.len() < LIST_MAX && !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    fn apply(
        &self,
        next: Decision,
        mut rows: ServiceDeploys,
        view: &DeployView<'_>,
    ) -> (&'static str, ServiceDeploys) {
        if matches!(next, Decision::Advance | Decision::Unchanged | Decision::RollBack(_) | Decision::End) {
            self.close_stage(rows.latest());
        }
        if matches!(
            next,
            Decision::Loaded { .. } | Decision::Order(..) | Decision::StartCopies(_) | Decision::Advance
        ) {
            pin_image(rows.latest(), view);
        }
        let name = match next {
            Decision::StartCopies(first) => {
                let name = if first.is_some() { "start_first_host" } else { "start_copies" };
                (rows.versions.has_candidate, rows.versions.orders.first) = (true, first);
                name
            }
            Decision::StopCopies => {
                (rows.versions.has_candidate, rows.versions.orders.first) = (false, None);
                "stop_copies"
            }
            Decision::Order(name, orders) => {
                rows.versions.orders = *orders;
                name
            }
            Decision::Loaded { has_new_image } => {
                let deploy = rows.latest();
                (deploy.has_new_image, deploy.plan.steps, deploy.plan.pin) =
                    (has_new_image, vec![100], false);
                if let Some(version) = rows.versions.orders.standby().map(str::to_owned) {
                    rows.latest().note(format!(
                        "{version} is no longer on standby, because it has the earlier variables"
                    ));
                }
                let orders = &mut rows.versions.orders;
                orders.end_standby();
                (orders.step, orders.assigned) = (StartStep::Load, None);
                "end_task"
            }
            Decision::Unchanged => {
                let deploy = rows.latest();
                (deploy.release, deploy.plan.standby_ms) = Default::default();
                rows.versions.orders.assigned.take_if(|it| it.supervisor.is_none());
                rows.advance(view.at_ms);
                "advance"
            }
            Decision::Advance => {
                rows.advance(view.at_ms);
                let deploy = rows.latest();
                if deploy.is_renewal() && deploy.outcome == Some(DeployOutcome::Promoted) {
                    deploy.replaced = view.supervisors().count().max(1) as u32;
                }
                "advance"
            }
            Decision::RecordDoubt(kind) => {
                rows.latest().findings.doubted[kind] = true;
                "record_doubt"
            }
            Decision::RecordLead(lead) => {
                let deploy = rows.latest();
                deploy.findings.lead = Some(lead);
                deploy.note(format!("only the last step has a hold, because {}", lead.describe(deploy)));
                "record_lead"
            }
            Decision::RunCommand(task) => {
                rows.latest().has_assigned_command = true;
                rows.versions.orders.assigned = Some(task);
                "before_deploy"
            }
            Decision::AwaitPromotion(reason) => {
                let deploy = rows.latest();
                (deploy.awaits_promotion, deploy.reason) = (true, reason);
                "await_promotion"
            }
            Decision::RollBack(reason) => {
                rows.roll_back(Ending::Failed, reason, view.at_ms);
                "roll_back"
            }
            Decision::End => {
                if self.cut > 0 {
                    rows.latest().note(format!("the balancers {}", describe_cut(self.cut)));
                }
                finish::summarise(&mut rows, view, &self.progress.hosts);
                rows.end(view.fleet.catalog, view.at_ms);
                "end"
            }
        };
        (name, rows)
    }

    /// Returns the next transition of an undecided deploy, or what it waits for.
    fn decide(
        &mut self,
        rows: &ServiceDeploys,
        deploy: &Deploy,
        view: &DeployView<'_>,
        unfit: Option<String>,
    ) -> Next {
        let worse = self.evidence.proof(deploy).filter(|_| deploy.undoes == 0);
        // A return to an earlier version goes ahead on the hosts that can.
        let failure = || {
            let failed = self.evidence.failed_host(deploy, view.hosts, view.now);
            failed
                .or_else(|| repeated_restarts(view.fleet.supervisors, deploy.id, view.now))
                .filter(|_| deploy.undoes == 0)
        };
        // Once the old version has stopped, a rollback would only keep the requests waiting.
        let lost =
            || view.fleet.objection(deploy, &[State::Lost]).filter(|_| !rows.versions.orders.stops_old);
        // A crash also fails requests, but its report says more.
        if let Some(reason) =
            unfit.or_else(failure).or(worse).or_else(lost).or_else(|| renewal::lost_trial(rows, deploy, view))
        {
            return Next::Apply(Decision::RollBack(reason));
        }
        let held = match self.confirm(deploy, view) {
            Shares::Confirmed { since } => view.now - since,
            Shares::Awaited(waiting) if view.now >= self.began + BARRIER_MAX => {
                return Next::Apply(Decision::RollBack(format!(
                    "the balancers did not apply the shares: {waiting}"
                )));
            }
            Shares::Awaited(waiting) => return Next::WaitFor(waiting),
        };
        if deploy.stage().phase == Phase::Starting {
            let waited = held.min(view.now - self.ordered.1.max(self.last_stopping));
            self.last_incomplete = view.now;
            return start::next(rows, deploy, view, (self.began, waited)).or_time_out(deploy, waited);
        }
        // A new leader knows nothing about a worker, or about the hosts of a renewal, until they report.
        if let Some(host) =
            view.fleet.unheard_since(Duration::ZERO).filter(|_| deploy.workers || deploy.is_renewal())
        {
            self.last_healthy = view.now;
            return Next::WaitFor(format!("{host} to report"));
        }
        let late = view.present().find(|host| host.supervisor.is_some() && host.is_awaited(deploy));
        let late = late.filter(|_| (deploy.stage().phase, deploy.stage().share) == (Phase::Steps, 100));
        if late.is_some() {
            self.last_incomplete = view.now;
        }
        if !deploy.is_renewal() || deploy.stage().phase == Phase::Trial || deploy.undoes > 0 {
            return self.hold(deploy, view, held, late);
        }
        // The last hold of a renewal begins once all hosts run the new release.
        match (renewal::widen(rows, deploy, view), late) {
            (Some(decision), _) => Next::Apply(decision),
            (None, Some(host)) => {
                self.last_healthy = view.now;
                let what = with_detail(
                    format!("{} on {}", deploy.name(Side::New), host.name),
                    &host.status(deploy).detail,
                );
                time_out(
                    deploy,
                    view.now - self.ordered.1.max(self.last_unblocked).max(self.last_stopping),
                    what,
                )
            }
            (None, None) => self.hold(deploy, view, view.now - self.last_incomplete, None),
        }
    }

    /// Rolls the deploy back, unless the old version fails more than the new one. Then a person must choose.
    fn roll_back(&self, deploy: &Deploy, view: &DeployView<'_>, reason: String) -> Next {
        let can_stay = deploy.undoes == 0 && view.present().any(|host| any_healthy(&host.new));
        match self.evidence.whole().cost_of_rollback(deploy).filter(|_| can_stay) {
            None => Next::Apply(Decision::RollBack(reason)),
            Some(_) if deploy.skips_holds => Next::Apply(Decision::Advance),
            Some(_) if deploy.awaits_promotion => Next::WaitFor("a promotion or a rollback".to_owned()),
            Some(cost) => Next::Apply(Decision::AwaitPromotion(clip(format!(
                "it is not rolled back, because {}, although {reason}",
                cost.describe(deploy)
            )))),
        }
    }

    /// Checks whether the balancers have the shares of this stage.
    fn confirm(&mut self, deploy: &Deploy, view: &DeployView<'_>) -> Shares {
        if self.confirmed.is_none() && !deploy.is_renewal() {
            let goal = Barrier::Settings { revision: self.barrier }.goal(view.fleet.catalog, &mut None);
            let goal = goal.map(|goal| goal.for_service(view.fleet.service));
            let verdict =
                goal.map(|goal| view.fleet.tracker.verdict(&goal, view.instant)).unwrap_or_default();
            if !verdict.holds {
                let names =
                    verdict.unconfirmed.iter().take(3).map(|it| format!("{} ({})", it.name, it.reason));
                return Shares::Awaited(clip(names.collect::<Vec<_>>().join(", ")));
            }
            for lost in verdict.lost {
                self.note(format!("did not wait for {}, which is unreachable", lost.name));
            }
        }
        Shares::Confirmed { since: *self.confirmed.get_or_insert(view.now) }
    }

    /// Decides whether the trial or a step is over. `held` is the time since its barrier, and `late` a host that the last
    /// step still waits for.
    fn hold(
        &mut self,
        deploy: &Deploy,
        view: &DeployView<'_>,
        held: Duration,
        late: Option<&HostView<'_>>,
    ) -> Next {
        let (plan, to, present) = (&deploy.plan, deploy.name(Side::New), || view.present());
        if !present().any(|host| any_healthy(&host.new)) {
            let lasted = view.now - self.last_healthy;
            let has_fallback = deploy.is_direct()
                || plan.stop_first
                || present().any(|host| host.old.contains(&Readiness::Ready));
            if lasted >= evidence::DOWN_MAX && has_fallback {
                return Next::Apply(Decision::RollBack(format!("no instance of {to} is ready any more")));
            }
            return time_out(deploy, lasted, format!("a ready instance of {to}"));
        }
        self.last_healthy = view.now;
        // Only the time spent waiting for hosts counts towards their timeout.
        let blocked_since = std::mem::replace(&mut self.last_unblocked, view.now);
        if deploy.undoes > 0 {
            return Next::Apply(Decision::Advance);
        }
        if deploy.findings.lead.is_none()
            && let Some(lead) = self.evidence.whole().lead(deploy)
        {
            return Next::Apply(Decision::RecordLead(lead));
        }
        let planned = deploy.planned_hold();
        // The balancers cannot see the requests inside a TCP connection.
        let is_quiet = view.is_quiet && !view.fleet.tracker.has_tcp_traffic(view.fleet.service);
        let hold = if is_quiet && deploy.holds_only_for_requests() {
            self.note("the steps had no hold, because the service had no request for ten minutes".to_owned());
            Duration::ZERO
        } else {
            planned
        };
        self.progress.hold_left = hold.saturating_sub(held);
        let (warm_up, inherited, now) = (&self.evidence.warm_up, self.inherited, view.now);
        let overtime = held.saturating_sub(hold);
        let of_host = self.evidence.host_doubt(deploy, |measured| {
            Hold { deploy, measured, warm_up, inherited, now, overtime }.doubt()
        });
        // A new leader would not see the failures of a copy that the balancers avoid by then.
        if let Some(doubt) = of_host.as_ref().filter(|it| !deploy.findings.doubted[it.kind]) {
            return Next::Apply(Decision::RecordDoubt(doubt.kind));
        }
        if held < hold {
            return Next::Hold;
        }
        if let Some(host) = self.evidence.doubtful_host(deploy, view.hosts) {
            self.last_unblocked = blocked_since;
            return time_out(deploy, view.now - blocked_since, format!("{to} on {host}"));
        }
        if !deploy.skips_holds {
            let is_fresh =
                |reason: &String| *reason == deploy.reason || view.now < self.explained + REASON_INTERVAL;
            let hold =
                Hold { deploy, measured: &self.evidence.with_pending(), warm_up, inherited, now, overtime };
            let doubt = of_host.or_else(|| hold.doubt());
            if let Some(doubt) = doubt.as_ref().filter(|it| !deploy.findings.doubted[it.kind]) {
                return Next::Apply(Decision::RecordDoubt(doubt.kind));
            }
            match hold.decide(doubt) {
                Verdict::Pass => {}
                Verdict::Extend(what) => return Next::WaitFor(what),
                Verdict::Await(reason) if deploy.awaits_promotion && is_fresh(&reason) => {
                    return Next::WaitFor("a promotion or a rollback".to_owned());
                }
                Verdict::Await(reason) => {
                    self.explained = view.now;
                    return Next::Apply(Decision::AwaitPromotion(reason));
                }
            }
        }
        // A supervisor that has joined late must not be left with the old version alone, nor with copies that are about to crash.
        let Some(host) = late else {
            let steady = view.now - self.last_incomplete;
            self.progress.hold_left = planned.min(LATE_HOLD_MAX).saturating_sub(steady);
            return if self.progress.hold_left.is_zero() {
                Next::Apply(Decision::Advance)
            } else {
                Next::Hold
            };
        };
        self.last_unblocked = blocked_since;
        time_out(deploy, view.now - blocked_since, format!("{to} on {}", host.name))
    }

    /// Returns the next transition of a decided deploy, or what it waits for.
    fn wind_down(&mut self, rows: &ServiceDeploys, deploy: &Deploy, view: &DeployView<'_>) -> Next {
        let lasted = view.now - self.began;
        // The barrier protects the requests at the losing copies. If there are none, the old copies need not stay stopped for it.
        let may_start_old = rows.versions.orders.stops_old && !rows.versions.has_candidate;
        match self.confirm(deploy, view) {
            Shares::Awaited(_) if may_start_old => {}
            Shares::Awaited(waiting) if lasted < BARRIER_MAX => return Next::WaitFor(waiting),
            Shares::Awaited(waiting) => {
                self.note(format!("the balancers did not confirm the last shares: {waiting}"));
                self.confirmed = Some(view.now);
            }
            Shares::Confirmed { .. } => {}
        }
        finish::next(rows, deploy, view, view.now - self.ordered.1)
    }
}

/// Stores the image that a host has loaded, so that the other hosts run the same one even if its tag moves again.
fn pin_image(deploy: &mut Deploy, view: &DeployView<'_>) {
    let is_open = deploy.release.image.is_none() && deploy.outcome.is_none() && deploy.undoes == 0;
    if is_open {
        let loaded = view
            .supervisors()
            .filter(|it| it.report.deploy_id == deploy.id && it.report.state.next_image.is_some());
        // A host that could not pull the image still has the old one.
        let first = loaded.min_by_key(|it| (it.has_task(TaskState::Unchanged), &it.report.host));
        deploy.release.image = first.and_then(|it| it.report.state.next_image.clone());
    }
}
