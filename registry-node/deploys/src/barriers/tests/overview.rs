//! The states of instances and the list of barriers.

use registry_catalog::Provenance;

use super::*;

const MS: Duration = Duration::from_millis(1);

impl Leader {
    /// Returns a complete acknowledgement of the current revision.
    fn current(&mut self, participant: &str) -> Acknowledgement {
        self.seq += 1;
        let (revision, seq) = (self.catalog.revision(), self.seq);
        Acknowledgement { id: participant.into(), revision, seq, ..Acknowledgement::default() }
    }

    fn select(&mut self, participant: &str, service: &str, version: &str) {
        let selectors = Some([(service.to_owned(), version.to_owned())].into_iter().collect());
        let ack = Acknowledgement { selectors, ..self.current(participant) };
        assert_eq!(self.send(&ack), Receipt::Accepted);
    }

    fn states(&self, name: &str) -> Vec<RotationState> {
        let record = self.catalog.get(&id(name)).expect("it is registered");
        self.tracker.rotation(&self.catalog, record, self.now).iter().map(|it| it.state).collect()
    }

    fn summaries(&self) -> Vec<String> {
        let list = self.tracker.list_rotation(&self.catalog, None, self.now);
        let describe = |it: &RotationSummary| {
            let name = it.instance.as_ref().map_or("*", InstanceId::as_str);
            let exception = it.exception.as_ref().map(|at| format!(", {}: {}", at.name, at.reason));
            format!("{name} {}/{}{}", it.in_rotation, it.total, exception.unwrap_or_default())
        };
        list.versions.iter().chain(&list.instances).map(describe).collect()
    }

    /// Starts a call that may be held for a second.
    fn begin(&self, log: &mut BarrierLog, barrier: &Barrier) {
        let cause = Provenance { by: "deployer".into(), at_ms: 9, ..Provenance::default() };
        log.begin(&self.catalog, barrier, &cause, self.now, self.now + 1_000 * MS);
        if let Ok(goal) = barrier.goal(&self.catalog, &mut None) {
            log.set_goal(barrier, &goal, self.now);
        }
    }

    fn barriers(&self, log: &BarrierLog) -> Vec<BarrierRecord> {
        log.list(&self.tracker, &BarrierFilter::default(), self.now).barriers
    }
}

fn ready(name: &str) -> Barrier {
    Barrier::Ready { id: id(name), reg_rev: None, reachable_only: false }
}

#[test]
fn the_state_of_an_instance_follows_routes_and_shares() {
    use RotationState::{InRotation, NotRouted, Standby};
    let mut leader = Leader::new(0, &["p", "q", "r", "s"]);
    let spec = Spec { version: "v2".into(), ..Spec::new(id("new"), web(), "http://h") };
    leader.apply(Command::Register { spec: spec.into(), expected: None });
    for (participant, service, version) in
        [("p", "web", ""), ("q", "web", "v2"), ("r", "api", ""), ("s", "", "")]
    {
        leader.select(participant, service, version);
    }
    assert_eq!(leader.states("a"), [InRotation, NotRouted, NotRouted, InRotation]);
    assert_eq!(leader.states("new"), [InRotation, InRotation, NotRouted, InRotation]);

    let change =
        SettingsChange { traffic: Some([("v1".to_owned(), 100)].into()), ..SettingsChange::default() };
    leader.apply(Command::SetSettings { service: web(), change });
    assert_eq!(leader.states("new"), [Standby, InRotation, NotRouted, Standby]);

    leader.select("r", "api", "");
    let update = Acknowledgement { base_seq: leader.seq, ..leader.current("r") };
    assert_eq!(leader.send(&update), Receipt::Accepted);
    assert_eq!(leader.states("new")[2], NotRouted, "an update keeps the selectors");
    leader.ack("r", &[]);
    assert_eq!(leader.states("new")[2], Standby, "a complete set replaces them");
}

#[test]
fn a_summary_lists_only_exceptions() {
    let mut leader = Leader::new(0, &["p", "q"]);
    assert_eq!(leader.summaries(), ["* 2/2"]);
    leader.set_status("c", Status::Draining);
    leader.ack("p", &["a"]);
    assert_eq!(leader.summaries(), ["* 2/2", "a 1/2, p: 503", "c 0/2, q: has applied revision 3, not yet 4"]);
    assert_eq!(leader.states("c"), [RotationState::Drained, RotationState::Behind]);
    leader.pass(3);
    leader.ack("p", &[]);
    assert_eq!(leader.summaries(), ["* 1/2, q: unreachable for 3 s"]);
    leader.pass(12);
    leader.select("p", "api", "");
    assert_eq!(leader.summaries(), ["* 0/0, p: no route selects this service and version"], "q is lost");
}

#[test]
fn a_record_shows_when_each_participant_confirmed() {
    let (mut leader, mut log) = (Leader::new(0, &["early", "slow", "stuck"]), BarrierLog::new(1));
    leader.register("d");
    leader.ack("early", &[]);
    leader.begin(&mut log, &ready("d"));
    leader.now += 40 * MS;
    leader.begin(&mut log, &ready("d"));
    for participant in ["early", "slow", "slow"] {
        let ack = leader.current(participant);
        log.acknowledge(&mut leader.tracker, &leader.catalog, &ack, leader.now).expect("valid");
        leader.now += 10 * MS;
    }
    log.responded(&leader.tracker, &ready("d"), false, leader.now);
    let expected = [
        ("stuck", Confirmation::Waiting("has applied revision 3, not yet 4".into())),
        ("slow", Confirmation::Confirmed(50 * MS)),
        ("early", Confirmation::Confirmed(Duration::ZERO)),
    ]
    .map(|(name, part)| (name.to_owned(), name.to_owned(), part));
    let [open] = &leader.barriers(&log)[..] else { panic!("the calls share one record") };
    assert_eq!((open.state, open.counts, open.by.as_str()), (BarrierState::Waiting, [1, 0, 2], "deployer"));
    assert_eq!(open.participants, expected);

    leader.pass(3);
    assert!(log.tick(&leader.tracker, leader.now).is_empty(), "the client may still call again");
    leader.pass(1);
    assert_eq!(log.tick(&leader.tracker, leader.now), [(BarrierKind::Ready, BarrierState::TimedOut)]);
    let [ended] = &leader.barriers(&log)[..] else { panic!("the record is kept") };
    assert_eq!((ended.duration, &ended.participants[..]), (70 * MS, &expected[..]), "as the client was told");
}

#[test]
fn the_list_is_bounded() {
    let names: Vec<String> = (0..40).map(|number| format!("p{number}")).collect();
    let leader = Leader::new(0, &names.iter().map(String::as_str).collect::<Vec<_>>());
    let mut log = BarrierLog::new(1);
    for _ in 0..300 {
        leader.begin(&mut log, &ready("a"));
        log.responded(&leader.tracker, &ready("a"), true, leader.now);
    }
    leader.begin(&mut log, &ready("b"));
    leader.begin(&mut log, &ready("unknown"));
    let ids: Vec<u64> = leader.barriers(&log).iter().map(|record| record.id).collect();
    assert_eq!(ids, (45..=301).rev().collect::<Vec<u64>>());
    let last = &leader.barriers(&log)[1];
    assert_eq!((last.state, last.counts, last.participants.len()), (BarrierState::Confirmed, [0, 0, 40], 32));
    let filter = BarrierFilter { service: Some(web()), instance: Some(id("b")) };
    assert_eq!(log.list(&leader.tracker, &filter, leader.now).barriers.len(), 1);
}

#[test]
fn a_ready_barrier_warns_if_no_route_selects_the_instance() {
    let mut leader = Leader::new(0, &["p", "q"]);
    let goal = ready("a").goal(&leader.catalog, &mut None).expect("a goal");
    leader.select("p", "api", "");
    assert!(leader.tracker.verdict(&goal, leader.now).warnings.is_empty());
    leader.select("q", "web", "v2");
    let verdict = leader.tracker.verdict(&goal, leader.now);
    assert!(verdict.holds);
    assert_eq!(verdict.warnings, ["no balancer has a route to the instance, so it gets no requests"]);
}

#[test]
fn an_instance_with_less_traffic_is_listed_but_stays_ready() {
    let mut leader = Leader::new(0, &["p", "q"]);
    let notices = vec![flux_records::Notice::LessTraffic {
        service: "web".into(),
        id: "a".into(),
        reason: "slow".into(),
    }];
    let (ack, extension) = (leader.current("q"), Extension { notices, ..Extension::default() });
    let (catalog, now) = (&leader.catalog, leader.now);
    let record = |tracker: &mut Tracker| tracker.acknowledge(catalog, &ack, now);
    assert!(leader.tracker.acknowledge_with(catalog, &ack, Some(&extension), record).is_ok());
    assert_eq!(leader.summaries(), ["* 2/2", "a 2/2, q: slow"]);
    assert_eq!(leader.describe(&ready("a")), "holds");
}
