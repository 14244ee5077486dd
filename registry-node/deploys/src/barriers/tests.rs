mod health;
mod overview;
mod places;
mod shortages;
mod tables;

use std::sync::Arc;

use registry_catalog::{Command, Outcome, Proposal, SettingsChange, Spec, Status};

use super::{roster::CROWDED, *};

const LOST_AFTER: Duration = Duration::from_secs(15);

/// A catalog and its leader's tracker, on a fake clock.
struct Leader {
    catalog: Catalog,
    tracker: Tracker,
    now: Instant,
    seq: u64,
}

fn id(id: &str) -> InstanceId {
    InstanceId::new(id).expect("valid")
}

fn web() -> ServiceName {
    ServiceName::new("web").expect("valid")
}

impl Leader {
    /// Creates a leader with the instances `a`, `b` and `c`, and participants that have them all in rotation.
    fn new(min_ready: u32, participants: &[&str]) -> Leader {
        let (catalog, now) = (Catalog::default(), Instant::now());
        let mut leader = Leader { tracker: Tracker::new(&catalog, LOST_AFTER, now, 0), catalog, now, seq: 0 };
        leader.apply(Command::SetFeatureLevel { level: registry_catalog::FEATURE_LEVEL });
        let change = SettingsChange { min_ready: Some(min_ready), ..SettingsChange::default() };
        leader.apply(Command::SetSettings { service: web(), change });
        ["a", "b", "c"].into_iter().for_each(|name| leader.register(name));
        for participant in participants {
            leader.join(participant);
            leader.ack(participant, &[]);
        }
        leader
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let outcome = self
            .catalog
            .apply(7, &Proposal { command, cause: Arc::default(), origin: None, guard: None })
            .outcome;
        self.tracker.sync(&self.catalog, self.now);
        outcome
    }

    fn register(&mut self, name: &str) {
        self.apply(Command::Register { spec: Spec::new(id(name), web(), "http://h").into(), expected: None });
    }

    fn set_status(&mut self, name: &str, status: Status) {
        self.apply(Command::SetStatus { id: id(name), status, reg_rev: None });
    }

    fn join(&mut self, participant: &str) {
        let place = registry_catalog::Place::Machine(participant.to_owned());
        self.apply(Command::JoinAt { id: participant.into(), name: participant.into(), place });
    }

    fn send(&mut self, ack: &Acknowledgement) -> Receipt {
        self.tracker.acknowledge(&self.catalog, ack, self.now).expect("valid").0
    }

    /// Acknowledges the current revision with the instances in `not_ready` out of rotation.
    fn ack(&mut self, participant: &str, not_ready: &[&str]) {
        self.ack_because(participant, not_ready, "503", Cause::FailedCheck);
    }

    fn ack_because(&mut self, participant: &str, not_ready: &[&str], reason: &str, cause: Cause) {
        self.seq += 1;
        let obstacle =
            |name: &&str| (id(name), Obstacle { kind: ObstacleKind::NotReady, reason: reason.into(), cause });
        let ack = Acknowledgement {
            id: participant.into(),
            revision: self.catalog.revision(),
            seq: self.seq,
            obstacles: not_ready.iter().map(obstacle).collect(),
            ..Acknowledgement::default()
        };
        assert_eq!(self.send(&ack), Receipt::Accepted);
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.tracker.tick(self.now);
        }
    }

    /// Describes a barrier as "holds" or "waits", followed by the participants that have not confirmed.
    fn describe(&self, barrier: &Barrier) -> String {
        let verdict =
            self.tracker.verdict(&barrier.goal(&self.catalog, &mut None).expect("a goal"), self.now);
        let unconfirmed = verdict.unconfirmed.iter().map(|it| format!(", {}: {}", it.id, it.reason));
        let lost = verdict.lost.iter().map(|it| format!(", lost {}", it.id));
        unconfirmed
            .chain(lost)
            .fold(if verdict.holds { "holds" } else { "waits" }.to_owned(), |all, it| all + &it)
    }

    /// Returns the ids that the leader wants to remove from the roster.
    fn removals(&self) -> Vec<String> {
        let removal = |(command, _)| if let Command::Leave { id } = command { Some(id) } else { None };
        self.tracker.roster_changes(self.now).into_iter().filter_map(removal).collect()
    }

    fn plan(&mut self, name: &str) -> DrainPlan {
        self.tracker
            .plan_drain(&self.catalog, (&id(name), None), DrainKind::Operator, false, self.now)
            .expect("it is registered")
    }

    fn decision(&mut self, name: &str) -> &'static str {
        match self.plan(name) {
            DrainPlan::Done(_) => "done",
            DrainPlan::Propose(_, None) => "at once",
            DrainPlan::Propose(_, Some(_)) => "guarded",
            DrainPlan::Wait(_) => "wait",
        }
    }
}

#[test]
fn silence_keeps_a_drain_confirmed_but_not_readiness() {
    let mut leader = Leader::new(0, &["p", "q"]);
    let ready = |reachable_only| Barrier::Ready { id: id("b"), reg_rev: None, reachable_only };
    let drained = Barrier::Drained { id: id("a"), reg_rev: 1, service: web() };
    leader.set_status("a", Status::Draining);
    leader.ack("p", &[]);
    assert_eq!(leader.describe(&drained), "waits, q: has applied revision 3, not yet 4");
    assert_eq!(leader.describe(&ready(false)), "holds");
    leader.pass(3);
    assert_eq!(leader.describe(&drained), "waits, q: unreachable for 3 s");
    assert_eq!(leader.describe(&ready(false)), "waits, p: unreachable for 3 s, q: unreachable for 3 s");
    assert_eq!(leader.describe(&ready(true)), "holds, lost p, lost q");
    leader.pass(12);
    assert_eq!(leader.describe(&drained), "holds, lost q");
    leader.ack("q", &[]);
    assert_eq!(leader.describe(&drained), "holds");
    leader.pass(REMOVE_AFTER.as_secs() - 15);
    assert_eq!(leader.removals(), ["p"]);
}

#[test]
fn a_silent_caller_delays_only_the_deploys_of_its_service_and_is_soon_forgotten() {
    let mut leader = Leader::new(1, &[]);
    leader.apply(Command::Join { id: "shop".into(), name: "shop".into(), service: Some(web()) });
    let settings = Barrier::Settings { revision: leader.catalog.settings().revision() };
    let goal = settings.goal(&leader.catalog, &mut None).expect("a goal");
    assert!(!leader.tracker.holds(&goal.clone().for_service(&web())));
    assert!(leader.tracker.holds(&goal.for_service(&ServiceName::new("pay").expect("valid"))));
    leader.pass(3);
    let ready = Barrier::Ready { id: id("a"), reg_rev: None, reachable_only: false };
    assert_eq!(leader.describe(&ready), "holds, lost shop");
    leader.pass(12);
    assert_eq!(leader.describe(&settings), "holds");
    assert_eq!(leader.tracker.count(State::Lost), 0);
    leader.pass(45);
    assert_eq!(leader.removals(), ["shop"]);
}

#[test]
fn a_stalled_leader_does_not_blame_the_participants() {
    let mut leader = Leader::new(0, &["p"]);
    leader.now += 2 * LOST_AFTER;
    leader.tracker.tick(leader.now);
    assert_eq!(leader.tracker.count(State::Connected), 1);
}

#[test]
fn a_participant_that_is_always_slow_stays_connected() {
    let mut leader = Leader::new(0, &["lb"]);
    for (silent_s, is_connected) in [(4, false), (4, false), (4, true), (1, true), (4, false)] {
        leader.pass(silent_s);
        assert_eq!(leader.tracker.count(State::Connected) == 1, is_connected);
        leader.ack("lb", &[]);
    }
}

#[test]
fn a_crash_loop_cannot_fill_the_roster() {
    let mut leader = Leader::new(0, &["oldest"]);
    leader.pass(1);
    for number in 0..CROWDED {
        let command = Command::Join { id: number.to_string(), name: String::new(), service: None };
        leader.catalog.apply(7, &Proposal { command, cause: Arc::default(), origin: None, guard: None });
    }
    leader.tracker.sync(&leader.catalog, leader.now);
    assert!(leader.removals().is_empty(), "only lost participants are removed");
    leader.pass(15);
    assert_eq!(leader.removals(), ["oldest"]);
}

#[test]
fn a_removed_instance_needs_the_revision_of_its_removal() {
    let mut leader = Leader::new(0, &["p"]);
    leader.set_status("a", Status::Draining);
    leader.ack("p", &[]);
    leader.set_status("a", Status::Up);
    leader.apply(Command::Deregister { id: id("a"), reg_rev: None });
    let drained = Barrier::Drained { id: id("a"), reg_rev: 1, service: web() };
    assert_eq!(leader.describe(&drained), "waits, p: has applied revision 4, not yet 6");
}

#[test]
fn updates_apply_only_in_order() {
    let mut leader = Leader::new(0, &[]);
    let ready = Barrier::Ready { id: id("a"), reg_rev: None, reachable_only: false };
    let ack =
        |seq, base_seq| Acknowledgement { id: "p".into(), revision: 3, seq, base_seq, ..Default::default() };
    let obstacles = vec![(
        id("a"),
        Obstacle { kind: ObstacleKind::NotReady, reason: "503".into(), cause: Cause::BadStatus },
    )];
    assert_eq!(leader.send(&ack(1, 0)), Receipt::NotJoined);
    leader.join("p");
    assert_eq!(leader.send(&Acknowledgement { obstacles, ..ack(3, 0) }), Receipt::Accepted);
    assert_eq!(leader.send(&ack(2, 0)), Receipt::SendAll, "a delayed call");
    assert_eq!(leader.send(&ack(4, 3)), Receipt::Accepted);
    assert_eq!(leader.send(&ack(4, 3)), Receipt::Accepted, "a duplicate");
    assert_eq!(leader.send(&Acknowledgement { cleared: vec![id("a")], ..ack(6, 5) }), Receipt::SendAll);
    assert_eq!(leader.describe(&ready), "waits, p: 503");
    assert_eq!(leader.send(&Acknowledgement { cleared: vec![id("a")], ..ack(7, 4) }), Receipt::Accepted);
    assert_eq!(leader.describe(&ready), "holds");
    leader.join("p");
    assert_eq!(leader.describe(&ready), "waits, p: has not reported to the current leader yet");
}

#[test]
fn two_drains_cannot_take_the_same_slot() {
    let mut leader = Leader::new(2, &["p"]);
    let command = |plan, term| match plan {
        DrainPlan::Propose(record, ready) => {
            Command::Drain { term, id: record.spec.id.clone(), reg_rev: record.reg_rev, ready }
        }
        other => panic!("{other:?}"),
    };
    let (a, b) = (leader.plan("a"), leader.plan("b"));
    leader.tracker.begin_proposal(1);
    assert_eq!(leader.decision("b"), "wait");
    leader.tracker.end_proposal(1);
    assert_eq!(leader.apply(command(a.clone(), 6)), Outcome::Refused(Refusal::StaleTerm));
    assert!(matches!(leader.apply(command(a, 7)), Outcome::StatusSet(_)));
    assert_eq!(leader.apply(command(b.clone(), 7)), Outcome::Refused(Refusal::BudgetNotMet));
    assert_eq!(leader.decision("a"), "done");
    leader.set_status("a", Status::Up);
    assert_eq!(
        leader.apply(command(b, 7)),
        Outcome::Refused(Refusal::BudgetNotMet),
        "a is not confirmed again"
    );
}

#[test]
fn a_new_leader_waits_for_reports_before_it_drains() {
    let mut leader = Leader::new(2, &["p", "q"]);
    leader.tracker = Tracker::new(&leader.catalog, LOST_AFTER, leader.now, 0);
    assert_eq!(leader.decision("a"), "wait");
    leader.pass(2);
    leader.ack("p", &[]);
    assert_eq!(leader.decision("a"), "wait");
    leader.pass(1);
    assert_eq!(leader.decision("a"), "guarded", "an unreachable participant blocks no deploy");
}

#[test]
fn instance_drains_at_once_only_if_no_balancer_uses_it() {
    let mut leader = Leader::new(3, &["p", "q"]);
    leader.ack("q", &["a"]);
    assert_eq!(leader.decision("a"), "wait", "it still serves the requests of p");
    leader.ack("p", &["a"]);
    assert_eq!([leader.decision("a"), leader.decision("b")], ["at once", "wait"]);
    leader.join("new");
    leader.ack("new", &["a", "b", "c"]);
    assert_eq!([leader.decision("a"), leader.decision("b")], ["at once", "wait"]);
}

#[test]
fn instance_that_no_balancer_has_checked_yet_does_not_drain_at_once() {
    let mut leader = Leader::new(3, &["p"]);
    leader.ack_because("p", &["a"], "waiting for a health check", Cause::Unchecked);
    assert_eq!(leader.decision("a"), "wait");
    let record = leader.catalog.get(&id("a")).unwrap();
    assert!(matches!(leader.tracker.readiness(record), Readiness::Unsure(_)));
}

#[test]
fn operators_drain_does_not_count_the_copies_in_its_slot() {
    for (slot, is_retiring, expected) in
        [(0, false, "wait"), (0, true, "wait"), (1, false, "guarded"), (1, true, "guarded")]
    {
        let mut leader = Leader::new(1, &["p"]);
        for (name, slot) in [("a", 0), ("b", slot)] {
            let mut spec = Spec::new(id(name), web(), "http://h");
            spec.metadata =
                [(flux_records::slot::CLAIM_KEY, format!("1/{slot}/1/up/100"))].into_iter().collect();
            leader.apply(Command::Register { spec: spec.into(), expected: None });
        }
        leader.set_status("c", Status::Maintenance);
        if is_retiring {
            let reg_rev = leader.catalog.get(&id("a")).expect("it is registered").reg_rev;
            leader.apply(Command::Retire { term: 7, id: id("a"), reg_rev, ready: None });
        }
        leader.ack("p", &[]);
        assert_eq!(leader.decision("a"), expected, "{slot} {is_retiring}");
    }
}

#[test]
fn each_instance_counts_as_progress_once() {
    let mut leader = Leader::new(9, &["p"]);
    let since_progress = |leader: &mut Leader| {
        let DrainPlan::Wait(record) = leader.plan("a") else { panic!("the budget is not met") };
        leader
            .tracker
            .budget(&leader.catalog, &record, DrainKind::Operator, leader.now)
            .since_progress
            .map(|since| since.as_secs())
    };
    assert_eq!(since_progress(&mut leader), None);
    leader.register("d");
    leader.ack("p", &[]);
    assert_eq!(since_progress(&mut leader), Some(0));
    for not_ready in [&["d"][..], &[]] {
        leader.pass(1);
        leader.ack("p", not_ready);
        since_progress(&mut leader);
    }
    assert_eq!(since_progress(&mut leader), Some(2));
}
