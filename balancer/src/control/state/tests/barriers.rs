//! The obstacles that the state reports for deploy barriers.

use super::*;
use crate::picker::{self, Settings};
use crate::route::Limits;

/// A script, and the obstacles that the registry would have after each step.
struct Reported {
    script: Script,
    obstacles: BTreeMap<String, Obstacle>,
    idle: mpsc::Receiver<Arc<str>>,
}

impl Reported {
    fn new() -> Reported {
        let (sender, idle) = mpsc::channel(8);
        let mut script = Script::new(Policy::default());
        script.state = script.state.with_idle_channel(sender);
        Reported { script, obstacles: BTreeMap::new(), idle }
    }

    /// Starts with the healthy endpoint `a`.
    fn with_endpoint() -> (Reported, Arc<Endpoint>) {
        let mut r = Reported::new();
        r.after("0 put a");
        assert_eq!(r.after("1 ok a"), "");
        let endpoint = r.script.state.endpoints.by_id()["a"].endpoint.clone();
        (r, endpoint)
    }

    fn set_routes(&mut self, routes: Routes) {
        self.script.state.set_routes(Arc::new(routes), self.script.start);
    }

    /// Runs `line` and returns all obstacles.
    fn after(&mut self, line: &str) -> String {
        self.script.line(line);
        while let Ok(id) = self.idle.try_recv() {
            self.script.state.became_idle(&id);
        }
        let ms = line.split(' ').next().unwrap().parse().unwrap();
        for (id, obstacle) in
            self.script.state.take_obstacles(self.script.start + Duration::from_millis(ms)).unwrap()
        {
            match obstacle {
                Some(obstacle) => self.obstacles.insert(id, obstacle),
                None => self.obstacles.remove(&id),
            };
        }
        let text = |(id, obstacle): (&String, &Obstacle)| match obstacle {
            Obstacle::NotReady(_, reason) => format!("{id} not ready: {reason}"),
            Obstacle::InUse(reason) => format!("{id} in use: {reason}"),
        };
        self.obstacles.iter().map(text).collect::<Vec<_>>().join("; ")
    }
}

#[test]
fn instance_is_not_ready_until_its_own_incarnation_passes_a_probe() {
    let mut r = Reported::new();
    assert_eq!(r.after("0 put a"), "a not ready: waiting for a health check");
    r.script.answer("a", ProbeResult::BadStatus { path: "/health".into(), status: 503 }, r.script.start);
    assert_eq!(
        r.after("400 tick"),
        "a not ready: health check got 503 for /health, set by backendHealthPath"
    );
    assert!(r.after("401 ok a").starts_with("a not ready: waiting for more health checks"));
    r.after("800 tick");
    assert_eq!(r.after("801 ok a"), "");
    assert_eq!(r.after("1000 reborn a"), "a not ready: waiting for a health check");
    assert_eq!(r.after("1001 ok a"), "");
    assert_eq!(
        r.after("1002 put a ftp://a"),
        "a not ready: scheme \"ftp\" is not supported, only http and https are"
    );
}

#[test]
fn only_instances_that_a_route_selects_can_be_not_ready() {
    let mut r = Reported::new();
    let to = |service: &str| Routes::over(vec![Selector::of(service)]);
    r.set_routes(to("other"));
    assert_eq!(r.after("0 put a"), "");
    r.set_routes(to("web"));
    assert_eq!(r.after("1 tick"), "a not ready: waiting for a health check");
}

#[test]
fn nothing_is_acknowledged_before_the_table_is_published() {
    let (mut r, _) = Reported::with_endpoint();
    r.script.command(&["drain", "a"], r.script.start);
    assert_eq!(r.script.state.take_obstacles(r.script.start), None);
}

#[test]
fn drain_waits_for_requests_and_then_refuses_picks_from_old_tables() {
    let (mut r, endpoint) = Reported::with_endpoint();
    let (first, second) = (endpoint.begin(), endpoint.begin());
    assert_eq!(r.after("2 drain a"), "a in use: 2 requests in flight");
    assert!(endpoint.try_begin(u32::MAX).is_none() && endpoint.try_begin(10).is_none());
    drop(first);
    assert_eq!(r.after("102 tick"), "a in use: 1 request in flight");
    drop(second);
    assert_eq!(r.after("103 tick"), "", "the end of the last request is noticed before the next recount");
    r.after("104 put a");
    assert!(endpoint.try_begin(u32::MAX).is_some());
}

#[test]
fn requests_through_a_replaced_or_removed_record_count() {
    let (mut r, endpoint) = Reported::with_endpoint();
    let request = endpoint.begin();
    r.after("2 put a http://elsewhere:80");
    assert_eq!(r.after("3 drain a"), "a in use: 1 request in flight");
    assert_eq!(r.after("4 gone a"), "a in use: 1 request in flight");
    drop(request);
    assert_eq!(r.after("5 tick"), "");
}

#[test]
fn requests_through_an_earlier_id_of_the_same_process_count() {
    let (mut r, endpoint) = Reported::with_endpoint();
    let request = endpoint.begin();
    let successor =
        Record { incarnation: 2, intent: InstanceStatus::Drain, ..record("b", Some("http://a:80")) };
    r.script.state.apply(Change::Events { revision: 9, events: vec![Event::Put(successor)] }, r.script.start);
    let superseded = "a not ready: the newer instance b has taken its address";
    assert_eq!(r.after("2 tick"), format!("{superseded}; b in use: 1 request in flight"));
    drop(request);
    assert_eq!(r.after("102 tick"), superseded);
}

/// A balancer that misses the drain and the deregistration of the last instance sees only an empty catalog.
#[test]
fn stale_endpoint_is_in_use() {
    let (mut r, _) = Reported::with_endpoint();
    assert_eq!(r.after("2 reset"), "a in use: still in use because the catalog suddenly became empty");
    assert_eq!(r.after("30002 tick"), "");
}

#[test]
fn kept_sessions_block_the_drain_until_they_are_idle() {
    const KEPT: &str = "a in use: keeping sticky sessions until none is used for 10s";
    let draining = |strategy: picker::Strategy| {
        let (mut r, endpoint) = Reported::with_endpoint();
        let settings = Settings { sticky_drain: Some(Duration::from_secs(10)), ..strategy.into() };
        r.set_routes(Routes::catch_all(settings, Limits::default()));
        let obstacles = r.after("1000 drain a");
        (r, endpoint, obstacles)
    };
    assert_eq!(draining(picker::Strategy::RoundRobin).2, "");

    let (mut r, endpoint, obstacles) = draining(picker::Strategy::StickySessions);
    assert_eq!(obstacles, KEPT);
    drop(endpoint.begin());
    assert_eq!(r.after("9000 tick"), KEPT);
    assert_eq!(r.after("18000 tick"), KEPT);
    assert_eq!(r.after("19000 tick"), "");
    assert!(endpoint.is_closed());
    assert_eq!(r.after("20000 drain a"), "", "a confirmed drain stays confirmed");

    let (mut r, ..) = draining(picker::Strategy::StickySessions);
    assert_eq!(r.after("1001 fail a refused"), "", "a dead endpoint keeps no sessions");

    let (mut r, ..) = draining(picker::Strategy::StickySessions);
    r.set_routes(Routes::catch_all(picker::Strategy::StickySessions, Limits::default()));
    assert_eq!(r.after("1001 tick"), "", "a reload can turn the setting off");
}

/// Threads start requests as workers with an old table would. None may be in progress once the drain is confirmed.
#[test]
fn no_request_starts_after_a_confirmed_drain() {
    use std::sync::atomic::{AtomicBool, Ordering};

    for _ in 0..20 {
        let (mut r, endpoint) = Reported::with_endpoint();
        let (confirmed, stop) = (AtomicBool::new(false), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let worker = || {
                let mut late = 0;
                for _ in 0..5_000_000 {
                    // The flag is read first, so that one more request is tried after it is set.
                    let is_last = stop.load(Ordering::SeqCst);
                    if let Some(_request) = endpoint.try_begin(u32::MAX) {
                        late += u32::from(confirmed.load(Ordering::SeqCst));
                    }
                    if is_last {
                        break;
                    }
                }
                late
            };
            let workers = [scope.spawn(worker), scope.spawn(worker)];
            while endpoint.served() == 0 {
                std::thread::yield_now();
            }
            let mut ms = 2;
            while !r.after(&format!("{ms} drain a")).is_empty() {
                ms += 100;
            }
            confirmed.store(true, Ordering::SeqCst);
            stop.store(true, Ordering::SeqCst);
            assert_eq!(workers.map(|worker| worker.join().unwrap()), [0, 0]);
        });
    }
}

#[test]
fn injected_early_acknowledgement_leaves_the_endpoint_open() {
    for bug in [None, Some(Bug::EarlyDrainAck)] {
        let (mut r, endpoint) = Reported::with_endpoint();
        let mut instance = flux_client::Instance::new("web", "a", 80).id("a");
        (instance.status, instance.reg_rev) = (flux_client::Status::Draining, 1);
        instance.health_path.clear();
        let update = flux_client::Update::Reset { revision: 5, instances: vec![Arc::new(instance)] };
        let change = failpoints::here(bug, || crate::control::discovery::change(update));
        r.script.state.apply(change, r.script.start);
        assert_eq!(r.after("2 tick"), "");
        assert_eq!(endpoint.try_begin(u32::MAX).is_some(), bug.is_some());
    }
}
