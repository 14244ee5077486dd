//! The SDK's barriers, its axum server and its tonic channel.

use std::{sync::Arc, time::Duration};

use axum::{Router, routing::post};
use cluster::{Cluster, Options};
use flux::{BarrierOutcome, Client, Instance, ShutdownOptions, Status, Transport};
use proto::registry::v1::{MembersRequest, admin_client::AdminClient};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout},
};

use super::client;
use crate::support::{TIMEOUT, eventually, options, rest_urls, with_cluster};

fn only_a_node(name: &str) -> Options {
    Options { nodes: 1, balancers: 0, backends: 0, ..options(name) }
}

async fn instances(cluster: &Cluster) -> Vec<Instance> {
    client(cluster).list(None).await.expect("the registry responds").value
}

#[test]
fn registration_waits_for_participants_over_both_protocols() {
    with_cluster(only_a_node("sdk_barriers"), async |cluster| {
        for transport in [Transport::Grpc, Transport::Rest] {
            let client = Client::builder(rest_urls(cluster).into_values())
                .transport(transport)
                .build()
                .expect("valid");
            let participant = client.participate("edge", None);
            let (mut feed, reporter) = (participant.feed(false), participant.clone());
            participant.report(|report| report.not_ready("pay-1", Default::default(), "warming up"));
            let following = tokio::spawn(async move {
                loop {
                    let step = feed.next().await;
                    reporter.report(|report| report.set_position(&step.position));
                }
            });
            participant.joined().await;
            let instance = Instance::new("pay", "127.0.0.1", 9).id("pay-1").meta("flux-deadline", "4s");
            let registration = client.register(instance).await.expect("valid");
            let blocked = async || {
                let report =
                    client.ready_barrier("pay-1").deadline(Duration::ZERO).wait().await.expect("a report");
                (report.to_string() == "waiting for edge (warming up)").then_some(())
            };
            eventually("the barrier names the reason", TIMEOUT, blocked).await;
            participant.report(|report| report.clear("pay-1"));
            assert_eq!(registration.ready().await.expect("it is ready").confirmed, 1);

            // The shutdown waits for the barrier until the instance's deadline.
            participant.report(|report| report.in_use("pay-1", "1 request in flight"));
            let begun = Instant::now();
            timeout(TIMEOUT / 2, registration.shutdown(ShutdownOptions::default()))
                .await
                .expect("bounded")
                .expect("ok");
            assert!(begun.elapsed() >= Duration::from_secs(4));
            following.abort();
            participant.leave().await;
            assert_eq!(client.participants().await.expect("the registry responds").value, []);
        }
    });
}

#[test]
fn requests_of_a_balancer_that_applies_the_drain_late_have_the_whole_deadline() {
    with_cluster(only_a_node("sdk_late_drain"), async |cluster| {
        let client = client(cluster);
        let participant = client.participate("edge", None);
        participant.joined().await;
        let instance = Instance::new("pay", "127.0.0.1", 9).id("pay-1").meta("flux-deadline", "6s");
        let registration = client.register(instance).await.expect("valid");
        let balancer = async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            let step = participant.feed(false).next().await;
            participant.report(|report| {
                report.set_position(&step.position);
                report.in_use("pay-1", "1 request in flight");
            });
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(instances(cluster).await.len(), 1, "the instance has left with a request open");
            participant.report(|report| report.clear("pay-1"));
        };
        let (result, ()) = tokio::join!(registration.shutdown(ShutdownOptions::default()), balancer);
        result.expect("it shuts down");
        assert_eq!(instances(cluster).await, []);
    });
}

#[test]
fn shutdown_goes_ahead_when_min_ready_is_not_met() {
    with_cluster(only_a_node("sdk_min_ready"), async |cluster| {
        let client = client(cluster);
        client
            .set_service_settings("pay", flux::SettingsChange::default().min_ready(1))
            .await
            .expect("valid");
        let registration = client.register(Instance::new("pay", "127.0.0.1", 9)).await.expect("valid");
        let report = registration.shutdown_within(Duration::from_millis(700)).await.expect("it shuts down");
        assert_eq!(report.outcome, BarrierOutcome::Confirmed);
        assert!(
            report.warnings.iter().any(|warning| warning.contains("regardless of minReady")),
            "{report:?}"
        );
        assert_eq!(instances(cluster).await, []);
    });
}

/// A caller keeps the only instance of a service although its lease has expired.
#[test]
fn shutdown_waits_for_a_caller_after_the_registry_has_lost_the_record() {
    with_cluster(only_a_node("sdk_lost_record"), async |cluster| {
        let client = client(cluster);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        tokio::spawn(axum::serve(listener, Router::new().fallback(async || "ok")).into_future());
        for (service, is_rolled_back, is_guarded) in
            [("a", false, true), ("b", false, false), ("c", true, true), ("d", true, false)]
        {
            let ttl = Duration::from_secs(if is_rolled_back { 60 } else { 3 });
            let instance = Instance::new(service, "127.0.0.1", port).ttl(ttl);
            let caller = client.discover(service);
            let mut record = client.put(&instance, Default::default()).await.expect("valid").value;
            let open_request = caller.pick().await.expect("an instance");
            if is_rolled_back {
                // The registry has an earlier registration than the one that it has acknowledged.
                record.reg_rev += 1_000;
            } else {
                let expired = async || instances(cluster).await.is_empty().then_some(());
                eventually("the lease expires", TIMEOUT, expired).await;
            }

            let registration = client.resume_registration(record);
            let shutdown = async {
                match is_guarded {
                    true => {
                        assert!(registration.shutdown_within(TIMEOUT).await.expect("drained").is_confirmed())
                    }
                    false => registration.shutdown(ShutdownOptions::default()).await.expect("drained"),
                }
            };
            let mut shutdown = Box::pin(shutdown);
            timeout(Duration::from_secs(2), &mut shutdown).await.expect_err("a request is open");
            drop(open_request);
            timeout(TIMEOUT, shutdown).await.expect("the caller confirms the drain");
            assert_eq!(instances(cluster).await, []);
            caller.close().await;
        }
    });
}

#[test]
fn shutdown_leaves_a_successor_at_the_same_address_alone() {
    with_cluster(only_a_node("sdk_successor"), async |cluster| {
        let client = client(cluster);
        let instance = Instance::new("pay", "127.0.0.1", 9).ttl(Duration::from_secs(600));
        let registration = client.register(instance.clone()).await.expect("valid");
        let successor = client.put(&instance, Default::default()).await.expect("valid").value;
        let error = registration.shutdown_within(TIMEOUT).await.expect_err("it has no record");
        assert_eq!(error.code(), flux::Code::Superseded);
        assert_eq!(instances(cluster).await, [successor]);
    });
}

#[test]
fn served_router_drains_only_after_the_calls_of_a_channel() {
    with_cluster(only_a_node("sdk_channel"), async |cluster| {
        let (client, arrived, release) = (client(cluster), Arc::new(Notify::new()), Arc::new(Notify::new()));
        // A gRPC method that responds, with the status NOT_FOUND, when the test allows it.
        let method = {
            let (arrived, release) = (arrived.clone(), release.clone());
            async move || {
                arrived.notify_one();
                release.notified().await;
                [("content-type", "application/grpc"), ("grpc-status", "5"), ("grpc-message", "served")]
            }
        };
        let router = Router::new().route("/registry.v1.Admin/Members", post(method));
        let (stop, stopped) = oneshot::channel::<()>();
        let server = client.serve(Instance::new("pay", "127.0.0.1", 0), router).grace(Duration::ZERO);
        let server = tokio::spawn(server.shutdown_on(async { drop(stopped.await) }).into_future());
        let instance = eventually("it registers", TIMEOUT, async || instances(cluster).await.pop()).await;
        assert_eq!(instance.id, format!("pay-127.0.0.1-{}", instance.port));
        let health =
            crate::support::request(hyper::Method::GET, &format!("{}/health", instance.url), None).await;
        assert_eq!(health.expect("it listens").0, 200);

        // The call avoids this instance, which refuses connections.
        let closed = Instance::new("pay", crate::support::own_address().to_string(), 9).weight(1_000);
        client.put(&closed, Default::default()).await.expect("valid");
        let channel = client.channel("pay");
        let mut admin = AdminClient::new(channel.clone());
        let call = tokio::spawn(async move { admin.members(MembersRequest {}).await });
        timeout(TIMEOUT, arrived.notified()).await.expect("the call arrives");
        drop(stop);
        let draining =
            async || instances(cluster).await.into_iter().find(|one| one.status == Status::Draining);
        eventually("it drains", TIMEOUT, draining).await;
        let report =
            client.drain(&instance.id).deadline(Duration::from_secs(2)).wait().await.expect("a report");
        assert_eq!(report.to_string(), "waiting for flux (1 request in flight)");
        let check_fails = async || {
            let agent = [("user-agent", "flux-health-check")];
            let check = testkit::http::request("GET", &format!("{}/health", instance.url), &agent, "");
            testkit::http::Client::new(false).send(check).await.status == 503
        };
        eventually("a caller without the registry can notice the drain", TIMEOUT, check_fails).await;

        release.notify_one();
        assert_eq!(call.await.expect("no panic").expect_err("the method's status").message(), "served");
        timeout(TIMEOUT, server).await.expect("it stops").expect("no panic").expect("no error");
        assert_eq!(instances(cluster).await.len(), 1);
        channel.close().await;
    });
}
