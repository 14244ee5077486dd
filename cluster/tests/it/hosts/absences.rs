//! A host that is down, a balancer that is given up, and the heartbeats that report on them.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU16, AtomicUsize, Ordering::SeqCst},
};

use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    time::{Instant, sleep},
};

use super::machine::{Machine, get, text};
use crate::support::{TIMEOUT, eventually, run};

const SECRET: &str = "7f3a9c";

/// Counts the heartbeats, and responds to them with `status` and `body`.
struct Monitor {
    url: String,
    beats: AtomicUsize,
    status: AtomicU16,
    body: Mutex<&'static str>,
}

impl Monitor {
    async fn start() -> Arc<Monitor> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("http://{}/ping?key={SECRET}", listener.local_addr().expect("it is bound"));
        let monitor = Arc::new(Monitor { url, beats: 0.into(), status: 200.into(), body: "".into() });
        let own = monitor.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut lines = BufReader::new(stream).lines();
                while let Some(line) = lines.next_line().await.ok().flatten().filter(|line| !line.is_empty())
                {
                    own.beats.fetch_add((line == format!("GET /ping?key={SECRET} HTTP/1.1")).into(), SeqCst);
                }
                let (status, body) = (own.status.load(SeqCst), *own.body.lock().expect("nothing panics"));
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                lines.get_mut().write_all(response.as_bytes()).await.expect("the client waits");
            }
        });
        monitor
    }
}

/// Returns a node, and a second host without one. Both serve `web`.
async fn two_hosts(test: &str) -> (Machine, Machine) {
    let (mut first, _) = Machine::first(test, "").await;
    let mut second = Machine::new(test, "second");
    second.join(&first.invite("--roles balancer,services").await).await.ok();
    for host in [&mut first, &mut second] {
        host.install().await;
        host.start_service();
        host.start_balancer();
    }
    // A request that finds no instance counts as failed, so the first one waits for the copies.
    eventually("both copies run", TIMEOUT, async || first.ctl("services").await.out.contains("2/2")).await;
    await_state(&first, "up").await;
    eventually("the balancer serves", TIMEOUT, async || get(second.address).await).await;
    (first, second)
}

async fn await_lost_balancer(operator: &Machine) {
    let is_lost = async || operator.ctl("balancers").await.out.contains("lost");
    eventually("the balancer is lost", TIMEOUT, is_lost).await;
}

async fn await_state(operator: &Machine, state: &str) {
    let has_state = async || operator.json("hosts").await["hosts"][1]["state"] == state;
    eventually(&format!("the second host is {state}"), TIMEOUT, has_state).await;
}

#[test]
fn dead_host_is_one_problem_and_stops_the_heartbeats_until_it_is_drained() {
    run(async {
        let (first, mut second) = two_hosts("dead").await;
        let monitor = Monitor::start().await;
        first.ctl(&format!("hosts heartbeat {}", monitor.url)).await.ok();
        first.ctl("hosts heartbeat").await.ok();

        second.kill().await;
        await_state(&first, "down").await;
        await_lost_balancer(&first).await;
        let report = first.ctl("doctor").await.out;
        let problems = Vec::from_iter(report.lines().filter(|line| line.starts_with("PROBLEM")));
        assert!(matches!(problems[..], [only] if only.contains("second is down")), "{report}");
        first.ctl("hosts heartbeat").await.fails(6, "second is down");
        assert_eq!(monitor.beats.load(SeqCst), 2);
        first.ctl("deploy web v2 --stop-first --hold 1s").await.ok();

        first.ctl("hosts drain second").await.ok();
        await_state(&first, "off").await;
        first.ctl("hosts heartbeat").await.ok();
        assert_eq!(monitor.beats.load(SeqCst), 3);
        first.ctl("hosts resume second --deadline 1s").await.fails(4, "has missed the deploy of web v2");
    });
}

#[test]
fn forgotten_pause_is_a_problem_once_requests_fail() {
    run(async {
        let (mut first, _) = Machine::first("forgotten_pause", "").await;
        first.install().await;
        first.start_service();
        first.start_balancer();
        eventually("the copy runs", TIMEOUT, async || first.ctl("services").await.out.contains("1/1")).await;
        eventually("there is no problem", TIMEOUT, async || first.ctl("doctor").await.code == 0).await;
        first.ctl("service pause web --max-hold 1s --wait").await.ok();
        assert!(first.ctl("doctor").await.ok().out.contains("web: it is paused"));
        get(first.address).await.expect_err("the hold ends");
        eventually("doctor fails", TIMEOUT, async || first.ctl("doctor").await.code == 1).await;
        first.ctl("service set web --alerts off").await.ok();
        assert!(first.ctl("doctor").await.ok().out.contains("web (alerts off): it is paused"));
        first.ctl("service set web --alerts on").await.ok();
        assert_eq!(first.ctl("doctor").await.code, 1);
        first.ctl("service resume web").await.ok();
        first.ctl("doctor").await.ok();
    });
}

#[test]
fn host_gives_up_its_balancer_until_one_starts_there_again() {
    run(async {
        let (first, mut second) = two_hosts("given_up").await;
        second.stop_last().await;
        await_state(&first, "degraded").await;
        assert_eq!(text(&first.json("hosts").await["hosts"][1]["silent"]), "its balancer");
        first.ctl("balancers remove second").await.ok();
        await_state(&first, "up").await;
        first.ctl("doctor").await.ok();

        second.start_balancer();
        eventually("the balancer joins", TIMEOUT, async || {
            first.ctl("balancers").await.out.contains("second")
        })
        .await;
        second.stop_last().await;
        await_state(&first, "degraded").await;

        // This host's balancer has never run.
        Machine::new("given_up", "third").join(&first.invite("--roles balancer,services").await).await.ok();
        first.ctl("balancers remove third").await.ok();
        first.ctl("balancers remove third").await.fails(3, "no balancer has");
    });
}

#[test]
fn removal_of_the_last_balancer_leaves_a_problem() {
    run(async {
        let (mut first, _) = Machine::first("last_balancer", "").await;
        first.install().await;
        first.start_service();
        first.start_balancer();
        eventually("the balancer serves", TIMEOUT, async || get(first.address).await).await;
        first.stop_last().await;
        first.ctl("balancers remove first").await.ok();
        let report = first.ctl("doctor").await;
        assert!(report.code == 1 && report.out.contains("no balancer is connected"), "{report:?}");
    });
}

#[test]
fn drain_during_the_checks_does_not_hide_the_loss_of_the_last_balancer() {
    run(async {
        let (first, _) = Machine::first("drain_during_checks", "").await;
        let mut second = Machine::new("drain_during_checks", "second");
        second.join(&first.invite("--roles balancer,services").await).await.ok();
        first.ctl("balancers remove first").await.ok();
        first.ctl("service set web --route web.test").await.ok();
        first.ctl("service stop web").await.ok();
        second.start_balancer();
        eventually("there is no problem", TIMEOUT, async || first.ctl("doctor").await.code == 0).await;
        second.kill().await;
        await_lost_balancer(&first).await;
        let began = Instant::now();
        first.ctl("doctor").await;
        let duration = began.elapsed();
        for tenths in 0..10 {
            let drain = async {
                sleep(duration * tenths / 10).await;
                first.ctl("hosts drain second --force").await.ok();
            };
            let (report, ()) = tokio::join!(first.ctl("doctor"), drain);
            assert_eq!(report.code, 1, "{report:?}");
            first.ctl("hosts resume second --deadline 1s").await.fails(4, "is resumed");
        }
    });
}

#[test]
fn failing_heartbeat_url_is_not_stored_or_shown() {
    run(async {
        let (mut first, _) = Machine::first("heartbeat", "").await;
        first.start_balancer();
        eventually("there is no problem", TIMEOUT, async || first.ctl("doctor").await.code == 0).await;
        let monitor = Monitor::start().await;
        let ctl = async |line: &str| {
            let outcome = first.ctl(line).await;
            assert!(!format!("{outcome:?}").contains(SECRET), "{outcome:?}");
            outcome
        };
        let set = format!("hosts heartbeat {}", monitor.url);
        ctl(&format!("hosts heartbeat monitor.test/{SECRET}")).await.fails(2, "https://");
        monitor.status.store(404, SeqCst);
        ctl(&set).await.fails(1, "404");
        ctl("hosts heartbeat").await.fails(3, "no heartbeat URL");

        monitor.status.store(200, SeqCst);
        for (body, error) in
            [("OK (not found)", "has no check"), ("\n<!DOCTYPE html><title>Log in", "web page")]
        {
            *monitor.body.lock().unwrap() = body;
            ctl(&set).await.fails(1, error);
        }
        *monitor.body.lock().unwrap() = "OK";
        ctl(&set).await.ok();
        monitor.status.store(500, SeqCst);
        ctl("hosts heartbeat").await.fails(1, "500");
        assert!(ctl("doctor").await.ok().out.contains("the last heartbeat of this node has failed"));
        ctl("hosts heartbeat --remove").await.ok();
        assert!(!ctl("doctor").await.out.contains("last heartbeat"));
        ctl("hosts heartbeat").await.fails(3, "no heartbeat URL");
    });
}
