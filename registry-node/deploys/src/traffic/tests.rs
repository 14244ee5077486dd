use std::sync::Arc;

use proptest::prelude::*;
use registry_catalog::{Catalog, Command, Proposal, Spec};

use super::*;

/// A catalog and its leader's record, on a fake clock.
struct Leader {
    catalog: Catalog,
    log: TrafficLog,
    now: Instant,
    number: u64,
}

fn web() -> ServiceName {
    ServiceName::new("web").unwrap()
}

fn sample(id: &str, version: &str, attempts: u64, failures: u64) -> Sample {
    let mut counts = Counts { safe: Tally { attempts, failures }, ..Counts::default() };
    counts.latency.record(Duration::from_millis(10), attempts);
    Sample { service: web(), version: version.into(), instance: InstanceId::new(id).unwrap(), counts }
}

impl Leader {
    fn new(instances: &[(&str, &str)]) -> Leader {
        let (catalog, now) = (Catalog::default(), Instant::now());
        let mut leader = Leader { log: TrafficLog::new(&catalog, now, 1_000), catalog, now, number: 0 };
        for (id, version) in instances {
            let spec = Spec::new(InstanceId::new(id).unwrap(), web(), "http://h");
            let spec = Arc::new(Spec { version: (*version).into(), ..spec });
            leader.apply(Command::Register { spec, expected: None });
        }
        leader
    }

    fn apply(&mut self, command: Command) {
        self.catalog.apply(1, &Proposal { command, cause: Arc::default(), origin: None, guard: None });
    }

    fn record(&mut self, samples: Vec<Sample>) -> bool {
        self.number += 1;
        self.log.record("lb", Batch { number: self.number, age: Duration::ZERO, samples }, self.now)
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.log.tick(self.now);
    }

    fn list(&self) -> TrafficList {
        self.log.list(&self.catalog, &TrafficFilter { history: true, ..TrafficFilter::default() }, self.now)
    }
}

#[test]
fn a_repeated_or_overtaken_batch_counts_once() {
    let mut leader = Leader::new(&[]);
    for (participant, number) in [("a", 1), ("a", 1), ("a", 2), ("a", 1), ("b", 1)] {
        let batch = Batch { number, age: Duration::ZERO, samples: vec![sample("x", "v1", 10, 0)] };
        leader.log.record(participant, batch, leader.now);
    }
    assert_eq!(leader.list().services[0].summary.total().attempts, 30);
}

#[test]
fn the_summary_covers_a_minute_and_the_history_fifteen() {
    let mut leader = Leader::new(&[("a", "v1")]);
    for _ in 0..20 * 60 {
        leader.record(vec![sample("a", "v1", 50, 0)]);
        leader.pass(Duration::from_secs(1));
    }
    let service = &leader.list().services[0];
    assert_eq!((service.summary.rate, service.summary.safe.attempts), (50.0, 3_000));
    let version = &service.versions[0];
    assert_eq!((version.history.len(), version.history[0].step, version.total.attempts), (180, 60, 60_000));
    assert!(version.history.iter().all(|point| point.tally.attempts == 250 && point.p95.is_some()));

    leader.pass(WINDOW + STEP);
    assert_eq!((leader.list().services[0].summary.rate, leader.log.instance_count), (0.0, 0));
    leader.pass(HISTORY);
    assert!(leader.list().services.is_empty() && leader.log.batches.is_empty());
}

#[test]
fn a_service_fails_until_its_failing_version_is_gone() {
    let mut leader = Leader::new(&[("a", "v1"), ("b", "v2")]);
    let failing = |leader: &Leader| {
        let service = &leader.list().services[0];
        (service.summary.failing, service.instances.iter().map(|of| of.id.to_string()).collect::<String>())
    };
    leader.record(vec![sample("a", "v1", 100, 0), sample("b", "v2", 2, 2)]);
    assert_eq!(failing(&leader), (false, String::new()));
    leader.record(vec![sample("b", "v2", 1, 1)]);
    assert_eq!(failing(&leader), (false, "b".into()));
    leader.record(vec![sample("b", "v2", 9, 9)]);
    assert_eq!(failing(&leader), (true, "b".into()));
    leader.apply(Command::Deregister { id: InstanceId::new("b").unwrap(), reg_rev: None });
    assert_eq!(failing(&leader), (false, String::new()));
    assert_eq!(leader.list().services[0].summary.total().failures, 12);
}

#[test]
fn a_subscriber_gets_each_count_once_even_beyond_the_limits() {
    let mut leader = Leader::new(&[]);
    assert!(!leader.record((0..VERSIONS_MAX).map(|n| sample("a", &n.to_string(), 1, 0)).collect()));
    assert!(!leader.list().more);
    leader.log.subscribe(&web());
    assert!(leader.record(vec![sample("a", "new", 2, 1)]));
    assert!(leader.record(vec![sample("a", "new", 3, 0)]));
    assert_eq!(leader.log.take(&web(), leader.now).samples, [sample("a", "new", 5, 1)]);
    assert!(leader.log.take(&web(), leader.now).samples.is_empty());
    let list = leader.list();
    assert_eq!((list.more, list.services[0].versions.len()), (true, VERSIONS_MAX));
    leader.log.retain_subscriptions(|_| false);
    assert!(!leader.record(vec![sample("a", "new", 1, 0)]));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn quantiles_are_within_7_percent(mut micros in prop::collection::vec(256..100_000_000u64, 1..200)) {
        let mut histogram = Histogram::default();
        micros.iter().for_each(|&micros| histogram.record(Duration::from_micros(micros), 1));
        micros.sort_unstable();
        let exact = micros[(micros.len() as f64 * 0.95).ceil() as usize - 1];
        let estimate = histogram.quantile(0.95).unwrap().as_micros() as f64;
        prop_assert!((estimate / exact as f64 - 1.0).abs() < 0.07);
        let slower = micros.iter().filter(|&&micros| micros >= exact).count() as u64;
        prop_assert!(histogram.slower_than(Duration::from_micros(exact)) <= slower);
    }
}

#[test]
fn a_service_is_quiet_ten_minutes_after_its_last_request_or_a_change_of_the_leader() {
    let mut leader = Leader::new(&[("a", "v1")]);
    assert!(leader.log.is_quiet(&web(), leader.now), "the first leader has seen every request");
    let new_leader = |leader: &mut Leader| leader.log = TrafficLog::new(&leader.catalog, leader.now, 0);
    let request = |leader: &mut Leader| assert!(!leader.record(vec![sample("a", "v1", 1, 0)]));
    for event in [request as fn(&mut Leader), request, new_leader] {
        event(&mut leader);
        leader.pass(QUIET_AFTER - STEP);
        assert!(!leader.log.is_quiet(&web(), leader.now));
        leader.pass(STEP);
        assert!(leader.log.is_quiet(&web(), leader.now));
    }
}
