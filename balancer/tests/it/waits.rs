//! Requests that wait for a copy that is coming.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually};
use crate::pauses::wait_for_held;
use crate::registry::Registry;
use crate::{client, site};

/// Returns the fields of a supervisor's copy with `--wait-time`.
fn supervised(wait_time: &str) -> Value {
    json!({"metadata": {"flux-supervisor": "run", "flux-wait-time": wait_time}})
}

async fn system(fields: &Value) -> (Registry, Backend, Balancer) {
    let (registry, backend) = (Registry::start().await, Backend::start("old"));
    registry.register_as("old", &backend.url(), fields);
    let routes = "routes: [{ service: web }, { match: { path: /other }, service: other }]";
    let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, routes).await;
    site::wait_until_up(&lb, "old").await;
    (registry, backend, lb)
}

#[tokio::test(flavor = "multi_thread")]
async fn post_waits_for_the_successor_of_a_crashed_copy() {
    for is_deregistered in [false, true] {
        let (registry, mut old, lb) = system(&supervised("2m")).await;
        old.kill();
        if is_deregistered {
            registry.deregister("old");
            lb.wait_for_rotation(&[]).await;
        }
        let address = lb.http;
        let post = tokio::spawn(async move { client::post(address, "/post", "hello").await });
        wait_for_held(&lb, 1).await;
        let new = Backend::start("new");
        registry.register_as("new", &new.url(), &supervised("2m"));
        assert_eq!(post.await.unwrap().unwrap().json()["body_bytes"], 5);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn post_waits_although_more_copies_have_crashed_than_it_has_attempts() {
    let (registry, first, lb) = system(&supervised("2m")).await;
    let mut copies = vec![first];
    for id in ["b", "c", "d", "e", "f", "g", "h"] {
        let copy = Backend::start(id);
        registry.register_as(id, &copy.url(), &supervised("2m"));
        site::wait_until_up(&lb, id).await;
        copies.push(copy);
    }
    copies.iter_mut().for_each(Backend::kill);
    let address = lb.http;
    let post = tokio::spawn(async move { client::post(address, "/post", "hello").await });
    lb.wait_for_rotation(&[]).await;
    let new = Backend::start("new");
    registry.register_as("new", &new.url(), &supervised("2m"));
    assert_eq!(post.await.unwrap().unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn service_that_stays_dead_is_refused_at_once_after_its_wait_time() {
    let (registry, mut old, lb) = system(&supervised("3s")).await;
    let other = Backend::start("other");
    registry.register_as("other", &other.url(), &json!({"service": "other"}));
    site::wait_until_up(&lb, "other").await;
    old.kill();
    let began = Instant::now();
    let held = tokio::spawn(client::get(lb.http, "/"));
    wait_for_held(&lb, 1).await;
    assert_eq!(site::get(&lb, "/other", &[]).await.status, 200);
    assert_eq!(held.await.unwrap().unwrap().status, 503);
    assert!(began.elapsed() >= Duration::from_secs(2));

    assert_eq!(site::get(&lb, "/late", &[]).await.status, 503);
    assert!(site::logged(&lb, "path", "/late").await["held_ms"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_drain_of_a_replacement_makes_requests_wait() {
    for is_replaced in [true, false] {
        let mut fields = supervised("2m");
        let (registry, old, lb) = system(&fields).await;
        fields["status"] = "DRAINING".into();
        if is_replaced {
            fields["metadata"]["flux-replaced"] = "true".into();
        }
        registry.register_as("old", &old.url(), &fields);
        eventually("it drains", async || lb.endpoint("old", "state").await == "draining").await;
        registry.deregister("old");
        let request = tokio::spawn(client::get(lb.http, "/"));
        let new = Backend::start("new");
        if is_replaced {
            wait_for_held(&lb, 1).await;
            registry.register_as("new", &new.url(), &supervised("2m"));
        }
        assert_eq!(request.await.unwrap().unwrap().status, if is_replaced { 200 } else { 503 });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_registers_itself_is_not_waited_for() {
    let (registry, _old, lb) = system(&json!({})).await;
    registry.deregister("old");
    lb.wait_for_rotation(&[]).await;
    assert_eq!(site::get(&lb, "/gone", &[]).await.status, 503);
    assert!(site::logged(&lb, "path", "/gone").await["held_ms"].is_null());
}
