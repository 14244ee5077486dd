//! How often a request reaches an instance, whatever the causes of its repetitions are.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually, system_with};
use crate::client;
use crate::registry::Registry;
use crate::scripted::ScriptedBackend;

const IDS: [&str; 4] = ["s0", "s1", "s2", "s3"];

/// What an instance does with a request.
#[derive(Clone, Copy, Debug)]
enum Failure {
    Close,
    Error,
}

/// Four instances, to each of which the balancer has an idle connection.
struct System {
    lb: Balancer,
    /// What happens to the next deliveries, last first. Further ones succeed.
    failures: Arc<Mutex<Vec<Failure>>>,
    deliveries: Arc<AtomicUsize>,
    _servers: (Registry, Vec<ScriptedBackend>),
}

impl System {
    async fn start(settings: &str) -> System {
        let (registry, _, lb) = system_with(0, &format!("workers: 1\nstrategy: adaptive\n{settings}")).await;
        let failures = Arc::<Mutex<Vec<Failure>>>::default();
        let deliveries = Arc::<AtomicUsize>::default();
        let mut servers = Vec::new();
        for id in IDS {
            let shared = (failures.clone(), deliveries.clone());
            let server = ScriptedBackend::start(move |mut connection| {
                let (failures, deliveries) = shared.clone();
                async move {
                    while connection.request().await.is_some() {
                        deliveries.fetch_add(1, Ordering::SeqCst);
                        let failure = failures.lock().unwrap().pop();
                        match failure {
                            Some(Failure::Close) => return,
                            Some(Failure::Error) => connection.respond("500 No", id).await,
                            None => connection.respond("200 OK", id).await,
                        }
                    }
                }
            })
            .await;
            registry.register(id, &server.url);
            servers.push(server);
        }
        lb.wait_for_rotation(&IDS).await;
        for id in IDS {
            eventually("it has a connection", async || client::get(lb.http, "/").await.unwrap().text() == id)
                .await;
        }
        System { lb, failures, deliveries, _servers: (registry, servers) }
    }

    /// Sends one request that meets `failures`. Returns its status and the number of its deliveries.
    async fn get(&self, failures: &[Failure]) -> (u16, usize) {
        *self.failures.lock().unwrap() = failures.iter().rev().copied().collect();
        self.deliveries.store(0, Ordering::SeqCst);
        let status = client::get(self.lb.http, "/").await.unwrap().status;
        (status, self.deliveries.load(Ordering::SeqCst))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_is_delivered_twice_at_most() {
    for first in [Failure::Close, Failure::Error] {
        for (second, status) in [(Failure::Close, 502), (Failure::Error, 500)] {
            let system = System::start("").await;
            assert_eq!(system.get(&[first, second]).await, (status, 2), "{first:?}, then {second:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repetition_leaves_a_machine_whose_copies_all_fail() {
    let (registry, _, lb) = system_with(0, "workers: 1").await;
    let mut dying = Vec::new();
    for id in IDS {
        let server =
            ScriptedBackend::start(|mut connection| async move { _ = connection.request().await }).await;
        registry.register(id, &server.url);
        dying.push(server);
    }
    let other = Backend::at("other", ([127, 0, 0, 2], 0).into());
    registry.register("other", &other.url());
    lb.wait_for_rotation(&["other", "s0", "s1", "s2", "s3"]).await;
    for _ in 0..10 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn route_that_sets_its_attempts_gets_them_all() {
    let system = System::start("routes: [{ service: '*', retry: { attempts: 4 } }]").await;
    assert_eq!(system.get(&[Failure::Close; 3]).await, (200, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn url_that_breaks_every_connection_does_not_suspend_repetitions() {
    let system = System::start("").await;
    for _ in 0..8 {
        assert_eq!(system.get(&[Failure::Close; 4]).await.0, 502);
    }
    assert_eq!(system.get(&[Failure::Close]).await, (200, 2));
}
