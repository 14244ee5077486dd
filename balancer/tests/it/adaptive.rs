//! The strategy `adaptive`, and the request limits of services.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually, system_with};
use crate::client;
use crate::registry::Registry;
use crate::scripted::ScriptedBackend;

const ERROR: &str = "HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n";
const ERROR_IN_TRAILERS: &str = "HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ntransfer-encoding: chunked\r\n\r\n0\r\ngrpc-status: 13\r\n\r\n";
const EVENT_STREAM: &str = "content-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n";

struct System {
    lb: Balancer,
    good: Vec<Backend>,
    bad_requests: Arc<AtomicUsize>,
    _servers: (Registry, Vec<ScriptedBackend>),
}

impl System {
    /// Starts `good` backends, and then adds `s0`, `s1` and so on, each with a version and its answer to every request.
    async fn start(settings: &str, good: usize, bad: &[(&str, &'static str)]) -> System {
        let (registry, good, lb) =
            system_with(good, &format!("workers: 1\nstrategy: adaptive\n{settings}")).await;
        for _ in 0..60 * good.len() {
            client::get(lb.http, "/").await.unwrap();
        }
        let (bad_requests, mut servers) = (Arc::new(AtomicUsize::new(0)), Vec::new());
        for &(version, answer) in bad {
            let (id, requests) = (format!("s{}", servers.len()), bad_requests.clone());
            let server = ScriptedBackend::start(move |mut connection| {
                let requests = requests.clone();
                async move {
                    while connection.request().await.is_some() {
                        requests.fetch_add(1, Ordering::SeqCst);
                        connection.send(answer).await;
                    }
                }
            })
            .await;
            registry.register_as(&id, &server.url, &json!({"version": version}));
            eventually("the instance is up", async || lb.endpoint(&id, "state").await == "up").await;
            servers.push(server);
        }
        System { lb, good, bad_requests, _servers: (registry, servers) }
    }

    async fn get(&self) -> u16 {
        client::get(self.lb.http, "/").await.unwrap().status
    }

    fn bad_requests(&self) -> usize {
        self.bad_requests.load(Ordering::SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_instance_is_ejected_and_its_gets_are_repeated() {
    let check = async |answer| {
        let system = System::start("", 1, &[("", answer)]).await;
        eventually("the instance is ejected", async || {
            assert_eq!(system.get().await, 200);
            system.lb.endpoint("s0", "why").await.to_string().contains("against 0 of 58 elsewhere; ejected")
        })
        .await;
    };
    tokio::join!(check(ERROR), check(ERROR_IN_TRAILERS));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn only_instance_of_a_version_is_avoided_with_a_reason_but_not_ejected() {
    let system = System::start("", 1, &[("v2", ERROR)]).await;
    eventually("the evidence would do for an ejection", async || {
        assert_eq!(system.get().await, 200);
        let why = system.lb.endpoint("s0", "why").await.to_string();
        why.contains("gets less traffic: 5 of its last 5")
    })
    .await;
    assert_eq!(system.lb.metric("balancer_ejections_total").await, 0.0);
    eventually("it is logged once", async || system.lb.log().matches("avoiding an instance").count() == 1)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn posts_and_routes_that_opt_out_are_not_repeated() {
    let routes =
        "routes:\n- { match: { path: /once }, service: '*', retry: { on: [connect] } }\n- { service: '*' }\n";
    // Each case has its own balancer, because the failures of one would keep the other away from the instance.
    let check = async |is_post: bool| {
        let system = System::start(routes, 1, &[("", ERROR)]).await;
        let (before, mut sent) = (system.good[0].requests(), 0);
        let status = eventually("a request reaches the failing instance", async || {
            sent += 1;
            let response = match is_post {
                true => client::post(system.lb.http, "/", "").await,
                false => client::get(system.lb.http, "/once").await,
            };
            (system.bad_requests() > 0).then_some(response.unwrap().status)
        })
        .await;
        assert_eq!((status, system.good[0].requests() - before + system.bad_requests()), (500, sent));
    };
    tokio::join!(check(true), check(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_of_all_ejects_nothing_and_suspends_repeating_after_errors() {
    for (answer, status, deliveries) in [(ERROR, 500, 33), ("not HTTP\r\n\r\n", 502, 60)] {
        let system = System::start("", 0, &[("", answer); 3]).await;
        for _ in 0..30 {
            assert_eq!(system.get().await, status);
        }
        assert_eq!(
            (system.bad_requests(), system.lb.metric("balancer_ejections_total").await),
            (deliveries, 0.0)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gets_leave_an_instance_that_hangs_except_the_one_that_may_block_it() {
    let (system, mut calls) = (System::start("", 1, &[("", "")]).await, JoinSet::new());
    eventually("a request is repeated", async || {
        calls.spawn(client::get(system.lb.http, "/"));
        tokio::time::sleep(Duration::from_millis(20)).await;
        system.lb.metric("balancer_retries_total{reason=\"hung\"}").await > 0.0
    })
    .await;
    while calls.len() > 1 {
        assert_eq!(calls.join_next().await.unwrap().unwrap().unwrap().status, 200);
    }
    assert_eq!(
        system.lb.metric("balancer_retries_total{reason=\"hung\"}").await,
        system.bad_requests() as f64 - 1.0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn response_with_retry_after_is_not_repeated() {
    let system =
        System::start("", 1, &[("", "HTTP/1.1 503 No\r\nretry-after: 9\r\ncontent-length: 0\r\n\r\n")]).await;
    let status = eventually("a request is shed", async || {
        let status = system.get().await;
        (system.bad_requests() > 0).then_some(status)
    });
    assert_eq!(status.await, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_of_a_repetition_does_not_hide_the_first_error() {
    let first = "HTTP/1.1 500 No\r\nx-cause: disk\r\ncontent-length: 4\r\n\r\nfull";
    let system =
        System::start("", 0, &[("", first), ("", "HTTP/1.1 410 Gone\r\ncontent-length: 0\r\n\r\n")]).await;
    let response = eventually("a request is repeated", async || {
        let (before, response) = (system.bad_requests(), client::get(system.lb.http, "/").await.unwrap());
        (system.bad_requests() == before + 2).then_some(response)
    })
    .await;
    assert_eq!(
        (response.status, response.header("x-cause"), &response.body[..]),
        (500, "disk".to_owned(), &b"full"[..])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_refuses_or_stalls_alone_is_avoided_with_a_reason() {
    let check = async |answer, reason| {
        let (system, mut calls) = (System::start("", 1, &[("", answer)]).await, JoinSet::new());
        eventually(reason, async || {
            calls.spawn(client::get(system.lb.http, "/"));
            tokio::time::sleep(Duration::from_millis(20)).await;
            system.lb.endpoint("s0", "why").await.to_string().contains(reason)
        })
        .await;
    };
    tokio::join!(
        check("HTTP/1.1 401 No\r\ncontent-length: 0\r\n\r\n", "were refused, the last with 401"),
        check("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf", "got a response whose body stalled"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn service_limit_queues_requests_until_it_is_lifted() {
    let (registry, backend) = (Registry::start().await.over("grpc"), Backend::start("a"));
    registry.deploys().set_deploy(json!({"service": "web", "maxRequests": 1}));
    registry.register("a", &backend.url());
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\nqueue: {{ size: 1, timeout: 1m }}\n",
        registry.url()
    );
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_rotation(&["a"]).await;
    let mut calls = JoinSet::new();
    let refused = eventually("the queue overflows", async || {
        calls.spawn(client::get(lb.http, "/held"));
        calls.try_join_next().map(|call| call.unwrap().unwrap().status)
    })
    .await;
    assert_eq!(refused, 503);
    eventually("the refusal is logged", async || lb.log().contains("refusing requests")).await;
    let before = lb.endpoint("a", "in_flight").await.as_u64();
    registry.deploys().set_deploy(json!({"service": "web"}));
    eventually("the queued request starts", async || lb.endpoint("a", "in_flight").await.as_u64() > before)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn event_streams_also_go_to_a_slower_instance() {
    let (registry, _, lb) = system_with(0, "workers: 1\nstrategy: adaptive\n").await;
    let mut servers = Vec::new();
    for (id, delay) in [("near", 0), ("far", 60)] {
        // Neither is slow from its start, so neither counts as cold.
        let answered = Arc::new(AtomicUsize::new(0));
        let server = ScriptedBackend::start(move |mut connection| {
            let answered = answered.clone();
            async move {
                while connection.request().await.is_some() {
                    if answered.fetch_add(1, Ordering::SeqCst) >= 3 {
                        tokio::time::sleep(Duration::from_millis(delay)).await;
                    }
                    connection.send(format!("HTTP/1.1 200 OK\r\nx-instance: {id}\r\n{EVENT_STREAM}")).await;
                }
            }
        })
        .await;
        registry.register(id, &server.url);
        servers.push(server);
    }
    lb.wait_for_rotation(&["far", "near"]).await;
    let mut at_far = 0;
    for _ in 0..40 {
        at_far += u32::from(client::get(lb.http, "/events").await.unwrap().header("x-instance") == "far");
    }
    assert!(at_far >= 18, "{at_far} of 40");
}
