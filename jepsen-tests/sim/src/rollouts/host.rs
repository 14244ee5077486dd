//! A host with `run --follow --restart always`. The production [`HostPlan`] makes every decision, and this module only carries
//! out its actions. The host is sometimes cut off from the registry, and its supervisor is sometimes killed or stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use flux_plan::{Action, Failure, HostPlan, Settings, Start, Work};
use registry_catalog::{InstanceId, Status, tables::Table};
use registry_core::registry::Registry;
use registry_deploys::engine::{Assignment, CopyState, DeployOutcome, FollowerReport, HISTORY_MAX};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    balancer::EDGE,
    replica::{Event, Order, Replica},
    site::{FIRST_VERSION, Site, read, service},
};
use crate::actor::Actor;

/// How long a supervisor waits for its first assignment, as with `--timeout-s`.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// One `run` process. Dropping it ends its copies and its work.
struct Supervisor {
    actor: Actor,
    site: Site,
    host: usize,
    id: String,
    plan: HostPlan,
    assignment: Assignment,
    /// The copies whose release has been the wanted one, and those that are ready or were so when they began to drain.
    served: BTreeSet<u64>,
    ready: BTreeSet<u64>,
    /// While the primary's plan asks for a pause: the revisions of the catalog and of the pauses when it began to.
    asked_at: Option<(u64, u64)>,
    copies: BTreeMap<u64, mpsc::UnboundedSender<Order>>,
    events: mpsc::UnboundedSender<(u64, Event)>,
    tasks: JoinSet<()>,
}

/// Runs one supervisor after another.
pub async fn run(mut actor: Actor, site: Site, host: usize) {
    let mut served = None;
    for generation in 1.. {
        let supervisor = supervise(actor.fork(actor.number), site.clone(), host, generation, &mut served);
        tokio::select! {
            biased;
            () = disturb(&mut actor, &site, host) => {}
            () = supervisor => {}
        }
        site.lock().hosts[host].processes.clear();
        if site.lock().hosts[host].is_stopped {
            leave(&mut actor, &site, host, generation).await;
        } else {
            actor.trace.note(&[18, actor.number], "supervisor killed");
            actor.checker().count(|counts| counts.supervisor_kills += 1);
            sleep(actor.up_to_ms(1_000)).await;
        }
        site.lock().hosts[host].started_after = actor.checker().read(|it| it.versions(&service()).latest);
    }
}

/// Sends the last report of a supervisor that the user has stopped, and waits until the user starts the next.
async fn leave(actor: &mut Actor, site: &Site, host: usize, generation: u32) {
    actor.trace.note(&[18, actor.number], "supervisor stopped");
    let name = site.lock().hosts[host].name.clone();
    let profile = Some(site.lock().hosts[host].profile.clone());
    let id = format!("{name}.{generation}");
    let last = FollowerReport { id, host: name, seq: u64::MAX, leaving: true, profile, ..Default::default() };
    loop {
        let report = last.clone();
        let send = async |registry: Registry| registry.follow_deploys(service(), report, u64::MAX).await;
        if actor.call("leave", Duration::ZERO, send).await.is_some() {
            break;
        }
    }
    site.lock().hosts[host].has_left = true;
    while site.lock().hosts[host].is_stopped {
        sleep(Duration::from_millis(50)).await;
    }
}

/// Cuts the host off now and then, and returns when its supervisor is to be killed or stopped.
async fn disturb(actor: &mut Actor, site: &Site, host: usize) {
    while !site.fault(actor, 500) && !site.lock().hosts[host].is_stopped {
        if site.fault(actor, 200) {
            let most = [1_000, 12_000][actor.rng.usize(..2)];
            site.lock().hosts[host].cut_off_until = Instant::now() + actor.up_to_ms(most);
            actor.trace.note(&[18, actor.number], "host cut off");
        }
        sleep(actor.up_to_ms(300)).await;
    }
}

/// `served` is the version in the state directory. Never returns.
async fn supervise(mut actor: Actor, site: Site, host: usize, generation: u32, served: &mut Option<String>) {
    let name = site.lock().hosts[host].name.clone();
    let profile = site.lock().hosts[host].profile.clone();
    let id = format!("{name}.{generation}");
    actor.trace.note(&[18, actor.number], &format!("{id} starts with {profile:?}"));
    let report = |acted_on: &Assignment, state| {
        FollowerReport::new(&id, &name, 0, acted_on, Some(profile.clone()), state)
    };
    let (reports, latest) = watch::channel(report(&Assignment::default(), Default::default()));
    let ((assigned, mut assignments), (sender, mut events)) =
        (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let mut tasks = JoinSet::new();
    tasks.spawn(follow(actor.fork(actor.number), site.clone(), host, latest, assigned));

    let first = match profile.before_deploy && served.is_none() {
        true => assignments.recv().await,
        false => timeout(FIRST_WAIT, assignments.recv()).await.ok().flatten(),
    };
    site.lock().hosts[host].was_away |= first.is_none();
    let version = served.as_deref().filter(|_| first.is_none()).unwrap_or(FIRST_VERSION);
    let mut supervisor = Supervisor {
        actor,
        site,
        host,
        id: id.clone(),
        plan: HostPlan::new(Settings { profile: profile.clone(), restarts: true }, version),
        assignment: Assignment::default(),
        served: BTreeSet::new(),
        ready: BTreeSet::new(),
        asked_at: None,
        copies: BTreeMap::new(),
        events: sender,
        tasks,
    };
    first.into_iter().for_each(|assignment| supervisor.assign(assignment));
    loop {
        let now = Instant::now().into_std();
        supervisor.plan.actions(now).into_iter().for_each(|action| supervisor.perform(action));
        supervisor.note_wanted();
        supervisor.note_request_for_pause();
        let Supervisor { plan, assignment, site, .. } = &supervisor;
        let next = report(assignment, plan.report());
        reports.send_if_modified(|last| std::mem::replace(last, next) != *last);
        *served = plan.serving().map(str::to_owned).or(served.take());
        site.lock().hosts[host].failure = plan.failure().map(str::to_owned);
        let pause = plan.wake_at(now).map(|at| at - now);
        tokio::select! {
            biased;
            Some((id, event)) = events.recv() => supervisor.handle(id, event),
            Some(assignment) = assignments.recv() => supervisor.assign(assignment),
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

/// Sends the latest report, and passes on each new assignment. As in the SDK, a new report replaces the waiting call.
async fn follow(
    mut actor: Actor,
    site: Site,
    host: usize,
    mut reports: watch::Receiver<FollowerReport>,
    assignments: mpsc::UnboundedSender<Assignment>,
) {
    let mut last: Option<Assignment> = None;
    for seq in 1.. {
        site.connected(host).await;
        let report = FollowerReport { seq, ..reports.borrow_and_update().clone() };
        let known = last.as_ref().map_or(u64::MAX, |it| it.revision);
        let follow = async |registry: Registry| registry.follow_deploys(service(), report, known).await;
        let answer = tokio::select! {
            biased;
            Ok(()) = reports.changed() => None,
            answer = actor.call("follow", Duration::from_millis(1_500), follow) => answer,
        };
        let Some(assignment) = answer.map(|it| it.value) else { continue };
        site.lock().hosts[host].answer();
        if last.replace(assignment.clone()) != last {
            let _ = assignments.send(assignment); // fails if the supervisor has just been killed
        }
    }
}

impl Supervisor {
    fn note(&self, what: impl std::fmt::Debug) {
        self.actor.trace.note(&[18, self.actor.number], &format!("{what:?}"));
    }

    fn check(&self, result: Result<(), String>) {
        result.unwrap_or_else(|violation| self.actor.checker().violated(violation));
    }

    fn note_request_for_pause(&mut self) {
        if self.host > 0 || !self.plan.report().wants_pause {
            self.asked_at = None;
        } else if self.asked_at.is_none() {
            self.asked_at = self.actor.checker().read(|catalog| {
                let has_port = catalog.settings().get(&service()).is_some_and(|it| it.calls.tcp_port > 0);
                has_port.then(|| (catalog.revision(), catalog.table(Table::Pauses).revision()))
            });
        }
    }

    /// Checks P12 for a supervisor that is allowed to stop its copies.
    fn check_held(&self) -> Result<(), String> {
        let Some((revision, pauses)) = self.asked_at else { return Ok(()) };
        let serving = self.actor.checker().read(|catalog| {
            let table = catalog.table(Table::Pauses);
            let was_paused = table.revision() != pauses || table.get(service().as_str()).is_some();
            let mut records = catalog.list(Some(&service()));
            records.retain(|it| !was_paused && it.mod_rev <= revision && it.spec.status == Status::Up);
            records
        });
        let site = self.site.lock();
        let runs_here =
            |id: &InstanceId| site.hosts[0].processes.values().any(|process| process.instance == *id);
        match serving.iter().find(|record| runs_here(&record.spec.id)) {
            Some(record) => Err(format!("P12: {} may stop, but its TCP port is not held", record.spec.id)),
            None => Ok(()),
        }
    }

    fn assign(&mut self, assignment: Assignment) {
        self.note(&assignment);
        if assignment.orders.as_ref().is_some_and(|orders| orders.may_stop) {
            self.check(self.check_held());
        }
        let old = self.plan.version().to_owned();
        self.plan.assign(&assignment);
        self.assignment = assignment;
        if self.plan.version() != old {
            let actor = self.actor.fork(self.actor.number);
            self.tasks.spawn(check_recorded(actor, self.id.clone(), self.plan.version().to_owned()));
        }
    }

    fn perform(&mut self, action: Action) {
        self.note(&action);
        // An order is lost if its copy has just ended.
        match action {
            Action::Work { release, version, work } => {
                self.work(release, version, work == Work::BeforeDeploy)
            }
            Action::Start(start) => self.start(start),
            Action::Stop { id, force } => _ = self.copies[&id].send(Order::Stop { force }),
            Action::Resume(id) => {
                self.ready.remove(&id);
                let _ = self.copies[&id].send(Order::Resume);
            }
            Action::Release(id) => self.release(id),
            Action::Exit(_) => self.check(Err(format!("P5: {} exits despite --restart always", self.id))),
            Action::Reloaded(_) | Action::AbortCommand => unreachable!("the user asks for neither"),
        }
    }

    fn note_wanted(&mut self) {
        let site = self.site.lock();
        let wanted =
            site.hosts[self.host].processes.iter().filter(|(_, it)| Some(it.release) == self.plan.wanted());
        self.served.extend(wanted.map(|(id, _)| *id));
    }

    fn release(&self, id: u64) {
        let (site, stops_old) =
            (self.site.lock(), self.assignment.orders.as_ref().is_some_and(|it| it.stops_old));
        let process = site.hosts[self.host].processes.get(&id).filter(|_| self.served.contains(&id));
        if let Some(process) =
            process.filter(|_| self.ready.contains(&id) && !stops_old && !self.plan.profile().stop_first)
        {
            self.check(site.release(self.host, &process.instance));
        }
        let _ = self.copies[&id].send(Order::Release);
    }

    fn work(&mut self, release: u64, version: String, is_command: bool) {
        if is_command {
            self.check(self.site.lock().run_command(self.host, &version));
            self.actor.checker().count(|counts| counts.commands += 1);
        }
        let (most_ms, fails_once_in) = if is_command { (500, 10) } else { (50, 60) };
        let (lasts, fails) = (self.actor.up_to_ms(most_ms), self.site.fault(&mut self.actor, fails_once_in));
        let (site, events) = (self.site.clone(), self.events.clone());
        self.tasks.spawn(async move {
            sleep(lasts).await;
            site.lock().prepared.extend((is_command && !fails).then_some(version));
            let _ = events.send((release, if fails { Event::Failed } else { Event::Finished }));
        });
    }

    fn start(&mut self, start: Start) {
        let instance = InstanceId::new(format!("{}-{}", self.id, start.id)).expect("a valid id");
        let stops_old = self.assignment.orders.as_ref().is_some_and(|orders| orders.stops_old);
        self.check(self.site.lock().start(self.host, &start, instance.clone(), stops_old));
        let (orders, inbox) = mpsc::unbounded_channel();
        self.copies.insert(start.id, orders);
        let replica = Replica {
            actor: self.actor.fork(self.actor.number),
            site: self.site.clone(),
            host: self.host,
            follower: self.id.clone(),
            instance,
            start,
            events: self.events.clone(),
            reg_rev: None,
            seq: 0,
        };
        self.tasks.spawn(replica.run(inbox));
    }

    fn handle(&mut self, id: u64, event: Event) {
        self.note((id, event));
        let now = Instant::now().into_std();
        match event {
            // An image's tag has moved before half of the pulls.
            Event::Finished => self.plan.finished(id, self.plan.profile().image && self.actor.rng.bool()),
            Event::Healthy => self.plan.healthy(id, now),
            Event::Ready => {
                let count = |plan: &HostPlan| {
                    plan.report().copies.iter().filter(|it| it.state == CopyState::Ready).count()
                };
                let before = count(&self.plan);
                self.plan.ready(id);
                // The plan ignores the event if it has just stopped the copy.
                self.ready.extend((count(&self.plan) > before).then_some(id));
            }
            Event::Kept => self.plan.kept(id, EDGE.to_owned()),
            Event::Failed => self.plan.failed(id, Failure::new("exited with 1"), now),
            Event::Ended => {
                self.copies.remove(&id);
                self.plan.ended(id);
            }
        }
    }
}

/// Checks P3 for a supervisor whose plan has given up its old version for `version`.
async fn check_recorded(mut actor: Actor, supervisor: String, version: String) {
    let (rows, _) = read(&mut actor, HISTORY_MAX).await;
    let is_recorded = rows.versions.current == version
        || rows.deploys.iter().any(|it| {
            it.from == version || (it.to == version && it.outcome == Some(DeployOutcome::Promoted))
        });
    let is_forgotten = rows.deploys.len() == HISTORY_MAX && rows.deploys.iter().all(|it| it.to != version);
    if !is_recorded && !is_forgotten {
        actor
            .checker()
            .violated(format!("P3: {supervisor} stops its old version, but {version} is not recorded"));
    }
}
