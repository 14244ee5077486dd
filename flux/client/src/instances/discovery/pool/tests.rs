use flux_records::{ON_AUTOMATIC_PORT, ON_FIXED_PORT, SUPERVISOR_KEY};

use super::*;
use crate::{DeployPhase, DeployRouting, Event};

/// A pool whose instances are named by a letter and the digit of their version, as in `a1`.
struct Script {
    pool: Pool,
    now: Instant,
    /// The results of the checks that do not pass. `None` never ends.
    results: BTreeMap<String, Option<Verdict>>,
}

fn instance(id: &str) -> Instance {
    Instance::new("pay", &id[..1], 80)
        .id(id)
        .version(&id[1..])
        .tag("primary")
        .meta(SUPERVISOR_KEY, ON_AUTOMATIC_PORT)
}

fn shares(old: u32) -> Shares {
    [("1".to_owned(), old), ("2".to_owned(), 100 - old)].into()
}

impl Script {
    fn new(settings: ServiceSettings) -> Script {
        let now = Instant::now();
        let mut pool = Pool { rng: fastrand::Rng::with_seed(1), ..Pool::default() };
        pool.configure(settings, now);
        Script { pool, now, results: BTreeMap::new() }
    }

    /// Runs steps that are separated by commas, and returns the callable instances.
    fn run(&mut self, steps: &str) -> String {
        for step in steps.split(", ") {
            let (verb, words) = step.split_once(' ').unwrap();
            words.split(' ').for_each(|word| self.step(verb, word));
            self.pass(100);
        }
        Vec::from_iter(self.pool.callable().map(|instance| instance.id.as_str())).join(" ")
    }

    fn step(&mut self, verb: &str, word: &str) {
        let mut event = |kind, instance| {
            let events = vec![Event { revision: 1, kind, instance: Arc::new(instance) }];
            self.pool.apply(&Update::Events { revision: 1, events }, self.now);
        };
        match verb {
            "put" => event(EventKind::Put, instance(word)),
            "fixed" => event(EventKind::Put, instance(word).meta(SUPERVISOR_KEY, ON_FIXED_PORT)),
            "portless" => event(EventKind::Put, instance(word).url("")),
            "heavy" => event(EventKind::Put, instance(word).weight(3 * crate::WEIGHT_DEFAULT)),
            "drain" => event(EventKind::Put, Instance { status: Status::Draining, ..instance(word) }),
            "replace" => {
                let marked = instance(word).meta(flux_records::wait::REPLACED_KEY, "true");
                event(EventKind::Put, Instance { status: Status::Draining, ..marked });
            }
            "delete" => event(EventKind::Delete, instance(word)),
            "expire" => event(EventKind::Expire, instance(word)),
            "reset" => {
                self.pool
                    .apply(&Update::Reset { revision: 1, instances: vec![instance(word).into()] }, self.now);
            }
            "call" => self.pool.begin(word, self.now),
            "doubt" => self.pool.doubt(word),
            "fail" => _ = self.results.insert(word.to_owned(), Some(Verdict::Failing)),
            "refuse" => _ = self.results.insert(word.to_owned(), Some(Verdict::Refusing)),
            "silence" => _ = self.results.insert(word.to_owned(), Some(Verdict::Silent)),
            "freeze" => _ = self.results.insert(word.to_owned(), None),
            "heal" => _ = self.results.remove(word),
            "wait" => self.pass(word.parse().unwrap()),
            _ => panic!("unknown step {verb}"),
        }
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.now += Duration::from_millis(100);
            for check in self.pool.tick(self.now, usize::MAX) {
                if let Some(result) =
                    self.results.get(&check.instance.id).copied().unwrap_or(Some(Verdict::Up))
                {
                    self.pool.checked(&check, result, self.now);
                }
            }
            self.pool.review(self.now);
        }
    }
}

fn assert_callable(settings: &ServiceSettings, cases: &[(&str, &str)]) {
    for (steps, expected) in cases {
        assert_eq!(Script::new(settings.clone()).run(steps), *expected, "{steps}");
    }
}

#[test]
fn healthiest_instances_in_service_are_callable() {
    assert_callable(
        &ServiceSettings::default(),
        &[
            ("put a1 b1 c1, drain a1, delete b1, portless d1", "c1"),
            ("put a1 b1, doubt a1", "b1"),
            ("put a1 b1, doubt a1, wait 300", "a1 b1"),
            ("put a1 b1, fail a1, wait 5000", "b1"),
            ("put a1 b1, fail a1, wait 9000, heal a1, wait 6000", "a1 b1"),
            ("put a1 b1, wait 1000, freeze a1, call a1, wait 500", "b1"),
            // A long request is no fault.
            ("put a1 b1, call a1, wait 9000", "a1 b1"),
            ("freeze a1, put a1 b1", "b1"),
            // The only instance may just be busy.
            ("freeze a1, put a1, wait 1000", "a1"),
            ("refuse a1, put a1", ""),
            ("refuse a1, put a1, wait 60000, heal a1, wait 2000", "a1"),
            // The service has no health check.
            ("fail a1 b1, put a1 b1", "a1 b1"),
            ("fail a1 b1, put a1 b1, freeze a1, call a1, wait 2000", "b1"),
        ],
    );
}

#[test]
fn expired_instances_are_callable_while_they_outnumber_the_registered_ones() {
    assert_callable(
        &ServiceSettings::default(),
        &[
            ("put a1, expire a1, wait 3500000", "a1"),
            ("put a1, expire a1, wait 3606000", ""),
            ("put a1 b1, expire a1", "b1"),
            ("put a1 b1 c1, expire a1, wait 4000, expire b1", "a1 b1 c1"),
            ("put a1 b1 c1, expire a1, wait 70000, expire b1", "c1"),
            ("put a1, expire a1, put b1", "b1"),
            ("put a1 b1, expire a1 b1, put c2", "c2"),
            ("put a1 b1, expire a1 b1, put c2, drain c2", "a1 b1"),
            ("put a1 b1, expire a1 b1, put c2, wait 70000, drain c2", ""),
            ("put a1, expire a1, fail a1, wait 5000, heal a1, wait 9000", ""),
            ("put a1, refuse a1, wait 5000, heal a1, wait 2000, expire a1", ""),
            ("put a1, expire a1, silence a1, wait 9000, heal a1, wait 9000", ""),
            ("put a1, expire a1, call a1, silence a1, wait 9000, heal a1, wait 9000", "a1"),
            ("put a1, call a1, silence a1, wait 9000, expire a1", "a1"),
            ("put a1, drain a1, expire a1", ""),
            ("put a1, expire a1, drain a2", ""),
            ("put a1, refuse b1, reset b1", "a1"),
            ("fixed a1, expire a1", ""),
            ("fixed a1 b1, expire a1, delete b1", ""),
            ("fixed a1 b1, expire a1, wait 70000, expire b1", ""),
            ("fixed a1 b1, expire a1, wait 9000, expire b1, wait 900000", "a1 b1"),
            ("fixed a1 b1, expire a1 b1, delete b1, wait 900000", "a1"),
        ],
    );
    let mut script = Script::new(ServiceSettings::default());
    script.run("put a1, expire a1");
    assert!(script.pool.pick(script.now).unwrap().tags.is_empty());
}

#[test]
fn version_without_a_share_is_only_a_fallback() {
    let previous_traffic = vec![shares(0)];
    assert_callable(
        &ServiceSettings { traffic: shares(100), previous_traffic, ..ServiceSettings::default() },
        &[
            ("put a1 b2 c3", "a1"),
            ("put a1 b2 c3, doubt a1", "a1"),
            ("freeze a1, put a1 b2", ""),
            ("fail a1, put a1 b2 c3", "b2"),
            ("fail a1 b2, put a1 b2 c3", "c3"),
            ("fail a1 b2, put a1 b2", "a1"),
        ],
    );
}

#[test]
fn version_on_trial_or_on_standby_gets_no_calls() {
    for (phase, stop_first, beside_old, alone) in [
        (DeployPhase::Trial, false, "a1", ""),
        (DeployPhase::Steps, false, "a1", "b2"),
        (DeployPhase::Steps, true, "b2", "b2"),
        (DeployPhase::RollingBack, false, "a1", ""),
        (DeployPhase::Finishing, false, "b2", "b2"),
    ] {
        let deploy = DeployRouting {
            old_version: "1".into(),
            new_version: "2".into(),
            phase,
            stop_first,
            ..Default::default()
        };
        let settings = ServiceSettings { traffic: shares(0), deploy: Some(deploy), ..Default::default() };
        assert_callable(&settings, &[("put a1 b2", beside_old), ("put b2", alone)]);
    }
    let settings =
        ServiceSettings { traffic: shares(0), standby_version: Some("1".into()), ..Default::default() };
    assert_callable(&settings, &[("refuse b2, put a1 b2", "")]);

    // The shares end with the last record of the version on standby.
    let mut script = Script::new(settings);
    script.run("put a1 b2");
    script.pool.configure(ServiceSettings::default(), script.now);
    assert_eq!(script.run("expire a1 b2"), "b2");
}

#[test]
fn version_is_checked_again_when_it_gets_a_share() {
    let settings = |old| ServiceSettings { traffic: shares(old), ..ServiceSettings::default() };
    let mut script = Script::new(settings(100));
    assert_eq!(script.run("put a1 b2 c2, refuse b2, wait 2000"), "a1");
    script.pool.configure(settings(0), script.now);
    assert_eq!(script.run("wait 0"), "c2");
}

#[test]
fn picks_follow_the_shares_and_the_weights() {
    let mut script = Script::new(ServiceSettings { traffic: shares(80), ..ServiceSettings::default() });
    script.run("put a1 c2, heavy b1");
    let mut picks = BTreeMap::<String, u32>::new();
    for _ in 0..10_000 {
        let picked = script.pool.pick(script.now).unwrap();
        script.pool.finish(&picked.id, script.now);
        *picks.entry(picked.id.clone()).or_default() += 1;
    }
    for (id, expected) in [("a1", 2_000), ("b1", 6_000), ("c2", 2_000)] {
        assert!(picks[id].abs_diff(expected) < 200, "{picks:?}");
    }
}

#[test]
fn error_names_the_cause() {
    for (steps, code, cause) in [
        ("wait 100", Code::Unavailable, "the registry has not responded"),
        ("delete a1", Code::NotFound, "no instance is registered"),
        ("drain a1", Code::Unavailable, "no instance is up"),
        ("refuse a1, put a1, drain b1", Code::Unavailable, "http://a:80 refuses connections"),
    ] {
        let mut script = Script::new(ServiceSettings::default());
        script.run(steps);
        let error = script.pool.unavailable("pay");
        assert!(error.code() == code && error.to_string().contains(cause), "{steps}: {error}");
    }
}

#[test]
fn caller_that_reports_results_follows_the_steps_of_a_deploy() {
    for (phase, expected) in [(DeployPhase::Trial, "a1"), (DeployPhase::Steps, "a1 b2")] {
        let deploy =
            DeployRouting { old_version: "1".into(), new_version: "2".into(), phase, ..Default::default() };
        let mut script =
            Script::new(ServiceSettings { traffic: shares(50), deploy: Some(deploy), ..Default::default() });
        assert_eq!(script.run("put a1 b2"), "a1");
        script.pool.expect_results(script.now);
        assert_eq!(script.run("wait 1000"), expected);
    }
}

#[test]
fn pick_is_held_after_a_crash_or_a_replacement_but_not_after_a_drain() {
    for (steps, seconds) in
        [("refuse a1, doubt a1, wait 300", 15), ("delete a1", 15), ("replace a1", 120), ("drain a1", 0)]
    {
        let mut script = Script::new(ServiceSettings::default());
        script.run("put a1");
        assert_eq!(script.run(steps), "");
        let is_held_after =
            |seconds| script.pool.holds(script.now, script.now + Duration::from_secs(seconds));
        assert_eq!((1..200).filter(|second| is_held_after(second - 1)).count() as u64, seconds, "{steps}");
    }
}
