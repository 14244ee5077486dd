use std::sync::Arc;

use flux_records::{Pause, PlacementRow, supervision::Profile};
use proptest::prelude::*;
use registry_catalog::{Command, FEATURE_LEVEL, Outcome, Proposal};

use super::*;
use crate::{
    barriers::Tracker,
    engine::{Engine, SupervisorReport},
    service_states::Knowledge,
    traffic::TrafficLog,
};

/// A full minute.
const START_MS: u64 = 1_800_000_000_000;
const TTL_MS: u32 = 20_000;
const EACH_MINUTE: &str = "* * * * *";

/// A leader with the job `report`, which is placed on the host `a`.
struct Leader {
    catalog: Catalog,
    scheduler: Scheduler,
    now: Now,
}

fn report() -> ServiceName {
    ServiceName::new("report").unwrap()
}

fn profile() -> Profile {
    Profile { copies: 1, worker: true, job: true, fixed: true, ..Profile::default() }
}

fn claim(id: &str, step: Step) -> Claim {
    Claim {
        id: id.to_owned(),
        step,
        host: "a".to_owned(),
        version: "v1".to_owned(),
        fixed: false,
        schedule: EACH_MINUTE.parse().unwrap(),
        ttl_ms: TTL_MS,
    }
}

impl Leader {
    fn new() -> Leader {
        let now = Now { instant: Instant::now(), ms: START_MS };
        let mut leader = Leader { catalog: Catalog::default(), scheduler: Scheduler::default(), now };
        leader.apply(Command::SetFeatureLevel { level: FEATURE_LEVEL });
        let row = PlacementRow { profile: profile(), owner: String::new() };
        leader.write(Table::Placements, RowWrite::put(PlacementRow::key("report", "a"), row.encode()));
        assert_eq!(leader.call("first", Step::Ask), None);
        leader
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.catalog.apply(7, &Proposal::new(command, Arc::default())).outcome
    }

    fn write(&mut self, table: Table, write: RowWrite) -> bool {
        matches!(self.apply(Command::WriteRows { table, writes: vec![write] }), Outcome::RowsWritten(_))
    }

    fn settle(
        &mut self,
        decide: impl Fn(&mut Scheduler, &Catalog, Now) -> Decision,
    ) -> Result<Reply, String> {
        for _ in 0..4 {
            match decide(&mut self.scheduler, &self.catalog, self.now) {
                Decision::Change(change) => assert!(self.write(Table::Jobs, change.write)),
                Decision::Reply(reply) => return Ok(reply),
                Decision::Refuse(why) => return Err(why),
            }
        }
        panic!("the changes do not end");
    }

    fn send(&mut self, claim: &Claim) -> Option<Run> {
        self.settle(|scheduler, catalog, now| scheduler.claim(catalog, &report(), claim, now)).unwrap().run
    }

    /// Returns the id and the state of the claim's run.
    fn call(&mut self, id: &str, step: Step) -> Option<(u64, RunState)> {
        self.send(&claim(id, step)).map(|run| (run.id, run.state))
    }

    fn request(&mut self, id: &str) -> Result<u64, String> {
        let reply = self.settle(|scheduler, catalog, now| scheduler.request(catalog, &report(), id, now))?;
        Ok(reply.run.unwrap().id)
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = Now { instant: self.now.instant + Duration::from_secs(1), ms: self.now.ms + 1000 };
            for change in self.scheduler.sweep(&self.catalog, self.now) {
                assert!(self.write(Table::Jobs, change.write));
            }
        }
    }

    fn job(&self) -> Job {
        Job::read(&self.catalog, &report()).unwrap()
    }

    /// Waits for the next minute, and gives its run the last step `end`.
    fn run_once(&mut self, id: &str, end: Step) {
        self.pass(60);
        assert_eq!(self.call(id, Step::Ask).unwrap().1, RunState::Running);
        self.call(id, end);
    }

    /// Returns the state and the causes, while the supervisor on `a` is ready.
    fn verdict(&self) -> String {
        use flux_records::supervision::{Assignment, CopyReport, CopyState, SupervisorState};
        let (catalog, now) = (&self.catalog, self.now.instant);
        let (tracker, traffic) =
            (&Tracker::new(catalog, Duration::MAX, now, 0), &TrafficLog::new(catalog, now, 0));
        let state =
            SupervisorState { copies: vec![CopyReport::new("", CopyState::Ready)], ..Default::default() };
        let mut engine = Engine::default();
        let heard = SupervisorReport::new("id", "a", 1, &Assignment::default(), profile(), state);
        engine.hear((catalog, tracker), &report(), &heard, now);
        let known = Knowledge { catalog, tracker, engine: &engine, traffic, now, now_ms: self.now.ms };
        let state = known.states(Some(&report()), "").next().unwrap();
        let causes = state.problems.iter().map(|problem| problem.cause.name());
        Vec::from_iter([state.state.name()].into_iter().chain(causes)).join(" ")
    }
}

#[test]
fn one_claim_gets_a_time_and_the_next_waits_for_its_end() {
    let mut leader = Leader::new();
    leader.pass(59);
    assert_eq!(leader.call("x", Step::Ask), None);
    leader.pass(1);
    assert_eq!(leader.call("x", Step::Ask), Some((1, RunState::Running)));
    assert_eq!(leader.call("x", Step::Ask), Some((1, RunState::Running)), "a repeated call");
    for _ in 0..20 {
        leader.pass(10);
        assert_eq!(leader.call("x", Step::Renew), Some((1, RunState::Running)));
        assert_eq!(leader.call("y", Step::Ask), None);
    }
    assert_eq!(leader.verdict(), "degraded overdue_run");
    assert_eq!(leader.call("x", Step::Succeeded), Some((1, RunState::Succeeded)));
    assert_eq!(leader.call("x", Step::Ask), Some((1, RunState::Succeeded)), "a delayed call");

    let late = leader.send(&claim("y", Step::Ask)).unwrap();
    assert_eq!((late.id, late.due_ms), (2, START_MS + 240_000));
    leader.call("y", Step::Succeeded);
    assert_eq!(leader.call("z", Step::Ask), None, "three missed times have one run");
    assert_eq!(leader.verdict(), "ok");
}

#[test]
fn a_silent_run_is_lost_after_its_ttl_which_a_new_leader_counts_anew() {
    let mut leader = Leader::new();
    leader.run_once("x", Step::Renew);
    leader.pass(19);
    leader.scheduler = Scheduler::default();
    leader.pass(20);
    assert_eq!(leader.job().runs[0].state, RunState::Running);
    leader.pass(1);
    assert_eq!(leader.call("x", Step::Renew), Some((1, RunState::Lost)));
    assert_eq!(leader.verdict(), "failing lost_run");
    assert_eq!(leader.call("y", Step::Ask), None, "a lost run is not repeated");
    assert_eq!(leader.call("x", Step::Succeeded), Some((1, RunState::Succeeded)));
    assert_eq!(leader.verdict(), "ok");
}

#[test]
fn a_failure_is_a_warning_after_a_success_and_stays_in_the_history() {
    let mut leader = Leader::new();
    leader.run_once("failed", Step::Failed("exited with 3".into()));
    assert_eq!(leader.verdict(), "failing failed_run");
    leader.run_once("next", Step::Succeeded);
    assert_eq!(leader.verdict(), "warning failed_run");
    (0..20).for_each(|number| leader.run_once(&number.to_string(), Step::Succeeded));
    assert_eq!(leader.verdict(), "ok");
    let ids = Vec::from_iter(leader.job().runs.iter().map(|run| run.id));
    assert_eq!(ids, [22, 21, 20, 19, 18, 17, 16, 15, 14, 13, 1]);
    leader.pass(119);
    assert_eq!(leader.verdict(), "ok");
    leader.pass(1);
    assert_eq!(leader.verdict(), "failing overdue_run");
}

#[test]
fn another_claim_gets_a_run_that_was_withdrawn() {
    let mut leader = Leader::new();
    leader.run_once("x", Step::Withdraw);
    assert_eq!(leader.call("x", Step::Ask), Some((1, RunState::Waiting)));
    assert_eq!(leader.call("y", Step::Ask), Some((1, RunState::Running)));
    assert_eq!(leader.call("x", Step::Withdraw), None);
}

#[test]
fn a_request_adds_one_run_even_while_the_job_is_stopped() {
    let mut leader = Leader::new();
    let stop = Pause::Stopped { message: String::new(), allow: Vec::new() };
    leader.write(Table::Pauses, RowWrite::put("report", stop.encode()));
    leader.pass(300);
    assert_eq!((leader.call("x", Step::Ask), leader.verdict().as_str()), (None, "stopped pause"));
    assert_eq!((leader.request("one"), leader.request("one")), (Ok(1), Ok(1)));
    assert!(leader.request("two").unwrap_err().contains("already waiting"));
    assert_eq!(leader.call("x", Step::Ask), Some((1, RunState::Running)));
    assert_eq!((leader.request("one"), leader.request("two")), (Ok(1), Ok(2)));
    assert_eq!(leader.call("y", Step::Ask), None);
}

#[test]
fn the_schedule_changes_once_no_host_has_the_old_one() {
    let mut leader = Leader::new();
    let hourly = Claim { schedule: "0 * * * *".parse().unwrap(), ..claim("new", Step::Ask) };
    leader.pass(57);
    leader.call("old", Step::Ask);
    leader.pass(4);
    assert_eq!((leader.send(&hourly), leader.job().schedule.as_str()), (None, EACH_MINUTE));
    leader.pass(1);
    assert_eq!((leader.send(&hourly), leader.job().next_ms), (None, START_MS + 3_600_000));
}

#[test]
fn a_restored_job_waits_for_its_next_time() {
    let mut leader = Leader::new();
    leader.run_once("x", Step::Renew);
    let saved = for_backup(&leader.job().encode());
    leader.pass(630);
    leader.write(Table::Jobs, RowWrite::put("report", saved));
    assert_eq!(leader.verdict(), "ok");
    assert_eq!((leader.call("y", Step::Ask), leader.job().next_ms), (None, START_MS + 720_000));
}

#[test]
fn a_job_without_a_host_is_forgotten_after_an_hour() {
    let mut leader = Leader::new();
    leader.pass(4000);
    leader.write(Table::Placements, RowWrite::delete(PlacementRow::key("report", "a")));
    assert!(leader.request("one").unwrap_err().contains("no host"));
    leader.pass(3599);
    assert!(Job::read(&leader.catalog, &report()).is_some());
    leader.pass(1);
    assert_eq!(Job::read(&leader.catalog, &report()), None);
}

#[test]
fn the_largest_row_fits_its_table() {
    let mut leader = Leader::new();
    let text = "\"".repeat(256);
    for number in 0..30 {
        let id = format!("{}{number:02}", &text[..ID_BYTES_MAX - 2]);
        let ask = Claim { host: text.clone(), version: text.clone(), ..claim(&id, Step::Ask) };
        leader.request(&id).unwrap();
        leader.send(&ask);
        match number {
            0 => leader.pass(21),
            _ => _ = leader.call(&id, Step::Failed(text.clone())),
        }
    }
    assert_eq!(leader.job().runs.len(), 11);
}

/// What happens next in the model.
#[derive(Clone, Debug)]
enum Event {
    /// A host makes its next call. The response may be lost.
    Call(usize, bool),
    /// An earlier call arrives again.
    Repeat(usize),
    Finish(usize),
    Withdraw(usize),
    Kill(usize),
    Pass(u64),
    Elect,
    /// The wall clock is set back by this many seconds.
    SetBack(u64),
    Request,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => (0..3usize, prop::bool::weighted(0.8)).prop_map(|(host, responds)| Event::Call(host, responds)),
        3 => any::<usize>().prop_map(Event::Repeat),
        3 => (0..3usize).prop_map(Event::Finish),
        1 => (0..3usize).prop_map(Event::Withdraw),
        1 => (0..3usize).prop_map(Event::Kill),
        5 => (1..15u64).prop_map(Event::Pass),
        1 => (50..200u64).prop_map(Event::Pass),
        1 => Just(Event::Elect),
        1 => (1..200u64).prop_map(Event::SetBack),
        1 => Just(Event::Request),
    ]
}

/// A supervisor. Its program runs while its next step is `Renew`, until `deadline`.
struct Host {
    claim: Claim,
    deadline: Instant,
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(110),
        failure_persistence: None,
        cases: 64,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_time_runs_twice_and_no_runs_overlap(events in prop::collection::vec(event(), 0..300)) {
        let mut leader = Leader::new();
        let (mut claims, start) = (0.., leader.now.instant);
        let mut new_host = || Host { claim: claim(&claims.next().unwrap().to_string(), Step::Ask), deadline: start };
        let mut hosts = [new_host(), new_host(), new_host()];
        let (mut sent, mut started) = (Vec::<Claim>::new(), Vec::<Run>::new());
        for (number, event) in events.into_iter().enumerate() {
            match event {
                Event::Call(host, responds) => {
                    sent.push(hosts[host].claim.clone());
                    let run = leader.send(&hosts[host].claim);
                    let is_busy = hosts.iter().any(|host| host.claim.step == Step::Renew);
                    let deadline = leader.now.instant + Duration::from_millis(TTL_MS.into());
                    match (hosts[host].claim.step.clone(), run) {
                        _ if !responds => {}
                        (Step::Ask, None) => {}
                        (Step::Ask, Some(run)) if run.state == RunState::Running => {
                            prop_assert!(!is_busy, "{run:?} starts beside another");
                            let is_same = |other: &Run| {
                                other.id == run.id
                                    || (other.due_ms, &other.request_id) == (run.due_ms, &run.request_id)
                            };
                            prop_assert!(!started.iter().any(is_same), "{run:?} runs twice");
                            started.push(run);
                            hosts[host].claim.step = Step::Renew;
                            hosts[host].deadline = deadline;
                        }
                        (Step::Renew, run) => {
                            prop_assert_eq!(run.map(|run| run.state), Some(RunState::Running));
                            hosts[host].deadline = deadline;
                        }
                        _ => hosts[host] = new_host(),
                    }
                }
                Event::Repeat(index) if !sent.is_empty() => _ = leader.send(&sent[index % sent.len()]),
                Event::Finish(host) if hosts[host].claim.step == Step::Renew => {
                    hosts[host].claim.step = Step::Succeeded;
                }
                Event::Withdraw(host) if hosts[host].claim.step == Step::Ask => {
                    hosts[host].claim.step = Step::Withdraw;
                }
                Event::Kill(host) => hosts[host] = new_host(),
                Event::Pass(seconds) => leader.pass(seconds),
                Event::Elect => leader.scheduler = Scheduler::default(),
                Event::SetBack(seconds) => leader.now.ms -= seconds * 1000,
                Event::Request => _ = leader.request(&number.to_string()),
                _ => {}
            }
            for host in hosts.iter_mut().filter(|host| host.claim.step == Step::Renew) {
                if leader.now.instant >= host.deadline {
                    host.claim.step = Step::Failed("was stopped".into());
                }
            }
        }

        // Once all hosts have died, a new one catches up with the schedule.
        leader.pass(21);
        for _ in 0..4 {
            let id = new_host().claim.id;
            leader.call(&id, Step::Ask);
            leader.call(&id, Step::Succeeded);
        }
        let job = leader.job();
        prop_assert!(job.next_ms > leader.now.ms && job.waiting().is_none() && job.running().is_none(), "{job:?}");
    }
}
