//! Tests of lease renewal, re-registration and shutdown.

use std::time::Duration;

use flux::{
    Client, Code, Instance, Registration, RegistrationState, ShutdownOptions, Status, Transport, WriteOptions,
};
use tokio::time::Instant;

use crate::fake::{Catalog, Node};
use crate::middlebox::{Middlebox, Mode};
use crate::{DEADLINE, eventually, within_deadline};

fn instance() -> Instance {
    Instance::new("pay", "h", 80).ttl(Duration::from_secs(3))
}

fn drain() -> ShutdownOptions {
    ShutdownOptions::default()
}

#[tokio::test]
async fn lost_lease_is_reregistered_with_a_new_token() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::connect([node.url()]).expect("a client");
    let registration = client.register(instance()).await.expect("registered");
    assert_eq!(registration.reg_rev(), 1);
    registration.set_status(Status::Maintenance).await.expect("set");
    catalog.expire("pay-h-80");
    let mut state = registration.state();
    within_deadline(
        "a new registration",
        state.wait_for(|s| *s == RegistrationState::Registered { reg_rev: 4 }),
    )
    .await
    .expect("the task is running");
    assert_eq!(registration.reg_rev(), 4);
    assert_eq!(registration.instance().status, Status::Maintenance, "the status survives re-registration");
    registration.shutdown(drain()).await.expect("deregistered");
}

/// A process that was paused for longer than its TTL finds that another process has registered its id.
#[tokio::test]
async fn stale_process_does_not_replace_its_successor() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::connect([node.url()]).expect("a client");
    let late = client.register(instance()).await.expect("registered");
    let successor = Instance::new("pay", "elsewhere", 80).id("pay-h-80");
    let successor = client.put(&successor, WriteOptions::default()).await.expect("registered").value;
    let mut state = late.state();
    let told = |state: &RegistrationState| matches!(state, RegistrationState::Lost { reason } if reason.contains("the id pay-h-80 is registered by another process at http://elsewhere:80"));
    within_deadline("the conflict to be reported", state.wait_for(told)).await.expect("the task is running");
    within_deadline("the shutdown", late.shutdown(drain())).await.expect("there is nothing to deregister");
    assert_eq!(client.get("pay-h-80").await.expect("still there").value, successor);
}

#[tokio::test]
async fn register_waits_for_the_registry() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let front = Middlebox::before(node.address, Mode::Refuse).await;
    let client = Client::builder([front.url.clone()])
        .call_timeout(Duration::from_millis(300))
        .build()
        .expect("a client");
    let registering = tokio::spawn(async move { client.register(instance()).await });
    tokio::time::timeout(Duration::from_millis(800), async {
        while !registering.is_finished() {
            tokio::task::yield_now().await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
    .expect_err("it is still trying");
    front.set(Mode::Pass);
    let registration =
        within_deadline("the registration", registering).await.expect("no panic").expect("registered");
    assert_eq!(catalog.ids(), ["pay-h-80"]);
    registration.abandon();
}

#[tokio::test]
async fn invalid_instance_fails_immediately() {
    let client = Client::connect(["http://127.0.0.1:1"]).expect("a client");
    let wrong = [
        ("id", instance().id("")),
        ("ttl", instance().ttl(Duration::ZERO)),
        ("weight", instance().weight(0)),
    ];
    for (what, instance) in wrong {
        let error = client.register(instance).await.expect_err(what);
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.to_string().starts_with(&format!("the instance has no {what}")), "{error}");
    }
}

/// A registry with a full disk rejects writes but accepts heartbeats.
#[tokio::test]
async fn heartbeats_continue_while_a_status_change_is_rejected() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let patient = Client::builder([node.url()]).call_timeout(Duration::MAX).build().expect("a client");
    let registration = patient.register(instance()).await.expect("registered");
    node.set(|settings| settings.heartbeats_before_status_change = 2);
    within_deadline("two heartbeats", registration.set_status(Status::Maintenance))
        .await
        .expect("the status is set");
    registration.abandon();
}

#[tokio::test]
async fn shutdown_drains_and_deregisters_once() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::connect([node.url()]).expect("a client");
    let registration = client.register(instance()).await.expect("registered");
    let begun = Instant::now();
    let (first, second) = tokio::join!(registration.shutdown(drain()), registration.shutdown(drain()));
    assert!(begun.elapsed() >= flux::DRAIN_MIN, "took {:?}", begun.elapsed());
    first.and(second).expect("deregistered");
    registration.shutdown(drain()).await.expect("shutdown is idempotent");
    assert_eq!(catalog.log(), ["register pay-h-80", "draining pay-h-80", "delete pay-h-80"]);
    assert_eq!(*registration.state().borrow(), RegistrationState::Stopped);
    let late = registration.set_status(Status::Up).await.expect_err("shut down");
    assert!(late.had_no_effect());
}

#[tokio::test]
async fn shutdown_outlasts_its_future_and_its_handle() {
    let catalog = Catalog::new("c1");
    let client = Client::connect([Node::start(&catalog).await.url()]).expect("a client");
    let registration = client.register(instance()).await.expect("registered");
    let (options, begun) = (ShutdownOptions { drain: flux::DRAIN_MIN * 3 }, Instant::now());
    tokio::time::timeout(Duration::ZERO, registration.shutdown(options)).await.expect_err("it drains");
    drop(registration);
    eventually("it deregisters", DEADLINE, async || catalog.ids().is_empty()).await;
    assert!(begun.elapsed() >= options.drain, "took {:?}", begun.elapsed());
    assert_eq!(catalog.log(), ["register pay-h-80", "draining pay-h-80", "delete pay-h-80"]);
}

#[tokio::test]
async fn each_write_has_its_own_sequence_number() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let catalog = Catalog::new("c1");
        let node = Node::start(&catalog).await;
        let client = Client::builder([node.url()]).transport(transport).build().expect("a client");
        let registration = client.register(instance()).await.expect("registered");
        registration.set_status(Status::Maintenance).await.expect("set");
        registration.shutdown(drain()).await.expect("deregistered");
        let (clients, numbers): (Vec<_>, Vec<_>) = catalog.idempotency_keys().into_iter().unzip();
        assert_eq!(numbers, [1, 2, 3], "{transport}: register, maintenance, deregister");
        assert!(!clients[0].is_empty() && clients.iter().all(|client| *client == clients[0]), "{clients:?}");
    }
}

#[tokio::test]
async fn stale_sequence_number_is_replaced() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let catalog = Catalog::new("c1");
        let node = Node::start(&catalog).await;
        // More rejections than one write retries, so that the registration loop must retry too.
        node.set(|settings| settings.stale_writes = 4);
        let client = Client::builder([node.url()]).transport(transport).build().expect("a client");
        let registration =
            within_deadline("registered", client.register(instance())).await.expect("registered");
        let numbers: Vec<u64> = catalog.idempotency_keys().into_iter().map(|(_, number)| number).collect();
        assert_eq!(numbers, [1, 2, 3, 4, 5], "{transport}");
        registration.abandon();
    }
}

/// The first attempt's outcome is unknown, whatever the result of the second.
#[tokio::test]
async fn rejection_after_stale_sequence_leaves_the_outcome_unknown() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::connect([node.url()]).expect("a client");
    let long = instance().ttl(Duration::from_secs(600));
    let registration = client.register(long).await.expect("registered");
    catalog.expire("pay-h-80");
    node.set(|settings| settings.stale_writes = 1);
    let error = registration.set_status(Status::Maintenance).await.expect_err("it is gone");
    assert_eq!((error.code(), error.had_no_effect()), (Code::NotFound, false), "{error}");
    registration.abandon();
}

/// Returns a registration that has lost its lease, and whose re-registration was applied but not answered.
async fn unanswered(catalog: &Catalog, node: &Node) -> Registration {
    let client =
        Client::builder([node.url()]).call_timeout(Duration::from_secs(1)).build().expect("a client");
    let registration = client.register(instance()).await.expect("registered");
    node.set(|settings| settings.drop_register_responses = true);
    catalog.expire("pay-h-80");
    eventually("an attempt is applied", DEADLINE, async || !catalog.ids().is_empty()).await;
    registration
}

#[tokio::test]
async fn shutdown_removes_an_unanswered_registration() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let registration = unanswered(&catalog, &node).await;
    within_deadline("the shutdown", registration.shutdown(drain())).await.expect("deregistered");
    assert_eq!(catalog.ids(), [""; 0]);
    let log = catalog.log();
    assert!(log.ends_with(&["draining pay-h-80".into(), "delete pay-h-80".into()]), "{log:?}");
}

/// The drain time may exceed the TTL.
#[tokio::test]
async fn unanswered_registration_is_renewed_while_draining() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let registration = unanswered(&catalog, &node).await;
    let patient = Client::builder([node.url()]).call_timeout(Duration::MAX).build().expect("a client");
    // Status changes are rejected until a heartbeat arrives.
    node.set(|settings| settings.heartbeats_before_status_change = 1);
    tokio::select! {
        left = registration.shutdown(ShutdownOptions { drain: Duration::from_secs(60) }) => {
            panic!("it drains for a minute: {left:?}")
        }
        marked = within_deadline("a heartbeat", patient.set_status("pay-h-80", Status::Maintenance, None)) => {
            marked.expect("the status is set after the heartbeat");
        }
    }
}

#[tokio::test]
async fn shutdown_cancels_a_pending_status_change() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let patient = Client::builder([node.url()]).call_timeout(Duration::MAX).build().expect("a client");
    let registration = patient.register(instance()).await.expect("registered");
    node.set(|settings| settings.heartbeats_before_status_change = usize::MAX);
    let (marked, left) = within_deadline("the shutdown", async {
        tokio::join!(registration.set_status(Status::Maintenance), registration.shutdown(drain()))
    })
    .await;
    left.expect("deregistered");
    assert!(!marked.expect_err("the status change is cancelled").had_no_effect(), "the outcome is unknown");
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn shutdown_is_bounded_when_the_registry_is_unreachable() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let front = Middlebox::before(node.address, Mode::Pass).await;
    let client = Client::connect([front.url.clone()]).expect("a client");
    let registration = client.register(instance().meta("flux-deadline", "1s")).await.expect("registered");
    front.set(Mode::Blackhole);
    let error = within_deadline("the shutdown", registration.shutdown(drain()))
        .await
        .expect_err("the deregistration is not confirmed");
    assert!(error.is_retryable());
}

#[tokio::test]
async fn heartbeats_resume_when_the_registry_returns() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let front = Middlebox::before(node.address, Mode::Pass).await;
    let metrics = prometheus::Registry::new();
    let client = Client::builder([front.url.clone()]).metrics(&metrics).build().expect("a client");
    let registration = client.register(instance()).await.expect("registered");
    front.set(Mode::Refuse);
    let mut state = registration.state();
    let lost = |state: &RegistrationState| matches!(state, RegistrationState::Lost { .. });
    within_deadline("the lease to lapse", state.wait_for(lost)).await.expect("the task is running");
    front.set(Mode::Pass);
    // The registry kept the lease, so the fencing token is unchanged.
    within_deadline(
        "heartbeats to resume",
        state.wait_for(|s| *s == RegistrationState::Registered { reg_rev: 1 }),
    )
    .await
    .expect("the task is running");
    assert_eq!(catalog.log(), ["register pay-h-80"]);
    registration.abandon();
}
