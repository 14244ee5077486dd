//! TCP connections in a drain, above all while the next copy waits for its end, as with `--stop-first`.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::balancer::{Balancer, eventually};
use crate::client::TIMEOUT;
use crate::registry::Registry;
use crate::scripted::ScriptedBackend;
use crate::{pauses, site};

/// The time between the queries of a busy client.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);

/// Registers a server of the service `db` that responds to each byte with `id` in a line.
async fn server(registry: &Registry, id: &'static str, mut fields: serde_json::Value) -> ScriptedBackend {
    let server = ScriptedBackend::start(move |mut connection| async move {
        while connection.stream.read_u8().await.is_ok() {
            connection.send(format!("{id}\n")).await;
        }
    })
    .await;
    fields["service"] = "db".into();
    registry.register_as(id, &server.url, &fields);
    server
}

struct Client(BufReader<TcpStream>);

impl Client {
    async fn connect(lb: &Balancer) -> Client {
        Client(BufReader::new(TcpStream::connect(lb.http).await.unwrap()))
    }

    /// Returns the server's id, or nothing if the connection has been closed.
    async fn query(&mut self) -> String {
        let mut line = String::new();
        if self.0.write_u8(b'?').await.is_ok() {
            let _ = timeout(TIMEOUT, self.0.read_line(&mut line)).await.unwrap();
        }
        line.trim_end().to_owned()
    }

    /// Sends queries until the connection is closed, and returns when that happened.
    async fn stay_busy(mut self) -> Instant {
        while !self.query().await.is_empty() {
            sleep(QUERY_INTERVAL).await;
        }
        Instant::now()
    }

    /// Waits for the end of the connection, which must be a normal close.
    async fn closed(mut self) {
        assert_eq!(timeout(TIMEOUT, self.0.read(&mut [0])).await.unwrap().unwrap(), 0);
    }
}

struct System {
    registry: Registry,
    lb: Balancer,
    old: ScriptedBackend,
    is_paused: bool,
}

impl System {
    async fn start(reconnect_after: &str) -> System {
        let registry = Registry::start().await;
        let old = server(&registry, "old", json!({"tags": ["primary"]})).await;
        let settings = format!(
            "reconnectAfter: {reconnect_after}
listeners: [{{ address: '127.0.0.1:0', tcp: {{ service: db, tag: primary }} }}]"
        );
        let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, &settings).await;
        site::wait_until_up(&lb, "old").await;
        System { registry, lb, old, is_paused: false }
    }

    /// Opens a connection to the old server.
    async fn client(&self) -> Client {
        let mut client = Client::connect(&self.lb).await;
        assert_eq!(client.query().await, "old");
        client
    }

    /// Drains a copy as its supervisor does. It `is_replaced` if its successor waits for its end.
    async fn drain(
        &self,
        id: &str,
        server: &ScriptedBackend,
        tags: &[&str],
        deadline: &str,
        is_replaced: bool,
    ) {
        let mut metadata = json!({"flux-deadline": deadline, "flux-supervisor": "run"});
        if is_replaced {
            metadata["flux-replaced"] = "true".into();
        }
        let fields = json!({"service": "db", "tags": tags, "status": "DRAINING", "metadata": metadata});
        self.registry.register_as(id, &server.url, &fields);
        eventually("it drains", async || self.lb.endpoint(id, "state").await == "draining").await;
    }

    async fn drain_old(&self, deadline: &str) {
        self.drain("old", &self.old, &["primary"], deadline, true).await;
    }

    fn is_in_use(&self) -> bool {
        self.registry.deploys().roster().obstacles.contains_key("old")
    }

    fn cuts(&self) -> u32 {
        self.registry.tables().report().observations.into_values().sum()
    }

    /// Asserts that a new connection waits, and then reaches the next copy.
    async fn assert_next_connection_waits(&self) {
        let mut client = Client::connect(&self.lb).await;
        pauses::wait_for_held(&self.lb, 1).await;
        let _new = server(&self.registry, "new", json!({"tags": ["primary"]})).await;
        site::wait_until_up(&self.lb, "new").await;
        if self.is_paused {
            pauses::set(&self.registry, "db", None).await;
        }
        assert_eq!(client.query().await, "new");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn busy_connection_has_the_deadline_and_stalls_no_new_one() {
    let system = System::start("0s").await;
    let replica = server(&system.registry, "replica", json!({})).await;
    let (pool, mut idle) = (tokio::spawn(system.client().await.stay_busy()), system.client().await);
    let began = Instant::now();
    system.drain("replica", &replica, &[], "12s", true).await;
    system.drain_old("12s").await;
    while began.elapsed() < Duration::from_secs(4) {
        system.client().await;
        sleep(QUERY_INTERVAL).await;
    }
    assert_eq!(idle.query().await, "old", "closing it would only make its client connect again");
    drop(idle);

    let lasted = pool.await.unwrap() - began;
    assert!((7..12).contains(&lasted.as_secs()), "{lasted:?}");
    eventually("the cut is counted", async || system.cuts() == 1 && !system.is_in_use()).await;
    system.assert_next_connection_waits().await;
}

/// Another balancer may have a busy connection, for which the next copy waits.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn copy_gets_short_connections_until_they_cease() {
    let system = System::start("10s").await;
    system.client().await;
    system.drain_old("1h").await;
    for _ in 0..7 {
        system.client().await;
        sleep(Duration::from_secs(1)).await;
        assert!(system.is_in_use());
    }
    eventually("the drain ends", async || !system.is_in_use()).await;
    assert_eq!(system.cuts(), 0);
    system.assert_next_connection_waits().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn next_copy_does_not_wait_for_a_connection_that_has_long_been_idle() {
    let system = System::start("6s").await;
    let idle = system.client().await;
    sleep(Duration::from_millis(6500)).await;
    let began = Instant::now();
    system.drain_old("1h").await;
    idle.closed().await;
    assert!(began.elapsed() < Duration::from_secs(6), "it has had reconnectAfter a second time");
    assert_eq!(system.cuts(), 0);
    system.assert_next_connection_waits().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_of_an_operator_keeps_new_connections_from_a_draining_copy() {
    let mut system = System::start("1h").await;
    let mut open = system.client().await;
    system.drain_old("1h").await;
    system.client().await;
    pauses::set(&system.registry, "db", pauses::paused(60_000)).await;
    system.is_paused = true;
    // The balancer examines such a copy every 100 ms, and the pause must last until then.
    sleep(Duration::from_millis(500)).await;
    system.assert_next_connection_waits().await;
    assert_eq!(open.query().await, "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_copy_gets_the_new_connections_and_the_drain_reports_its_cut() {
    let system = System::start("1h").await;
    let pool = tokio::spawn(system.client().await.stay_busy());
    let _new = server(&system.registry, "new", json!({"tags": ["primary"]})).await;
    site::wait_until_up(&system.lb, "new").await;
    let began = Instant::now();
    system.drain("old", &system.old, &["primary"], "4s", false).await;
    assert_eq!(Client::connect(&system.lb).await.query().await, "new");
    assert!(pool.await.unwrap() - began >= Duration::from_millis(1900));
    eventually("the cut is counted", async || system.cuts() == 1).await;
}
