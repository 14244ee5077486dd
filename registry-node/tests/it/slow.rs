//! Clients with their default settings use a registry whose responses and handshakes are late.

use std::net::SocketAddr;
use std::time::Duration;

use flux::{Client, Instance, ParticipantState, Transport, Update, WriteOptions};
use flux_tls::issue::Request;
use testkit::middlebox::Middlebox;
use testkit::ports::{host, own_address};
use tokio::time::timeout;

use super::ctl::ctl;
use super::node::{Cluster, TEST_TIMEOUT, until};
use super::pki::{self, Pki};

/// It is above the timeouts of a first attempt, of an acknowledgement and of a silent stream.
const DELAY: Duration = Duration::from_millis(3_100);

/// A node with TLS whose advertised client ports are proxies.
struct Registry {
    _cluster: Cluster,
    pki: Pki,
    proxies: [Middlebox; 2],
    direct: SocketAddr,
}

impl Registry {
    async fn start() -> Registry {
        let (pki, front) = (Pki::new(), own_address());
        let flags = [pki.flags(1), vec![format!("--advertise={front}")]].concat();
        pki.issue(&Request { hosts: vec![host().to_string(), front.to_string()], ..pki::node(1) });
        let mut cluster = Cluster::prepare(1, |_| flags.clone());
        let node = &mut cluster.nodes[0];
        let peer = node.peer().rsplit(':').next().expect("a port").to_owned();
        node.set_flag("--members", Some(&format!("1={front}:{peer}")));
        node.spawn();
        let ports: [SocketAddr; 2] = [&node.rest, &node.grpc]
            .map(|url| url.trim_start_matches("http://").parse().expect("an address"));
        let proxies = ports.map(|port| Middlebox::at((front, port.port()).into(), port));
        let registry = Registry { _cluster: cluster, pki, proxies, direct: ports[0] };
        until("a ready node", async || registry.direct().list(None).await.is_ok()).await;
        registry
    }

    fn delay(&self) {
        self.proxies.iter().for_each(|proxy| proxy.delay(DELAY));
    }

    fn connections(&self) -> usize {
        self.proxies.iter().map(Middlebox::connections).sum()
    }

    fn url(&self) -> String {
        format!("https://{}", self.proxies[0].address)
    }

    fn client(&self, transport: Transport) -> Client {
        Client::builder([self.url()]).ca_file(self.pki.ca()).transport(transport).build().expect("a client")
    }

    /// Returns a client whose first call is not delayed.
    fn direct(&self) -> Client {
        Client::builder([self.direct.to_string()]).ca_file(self.pki.ca()).build().expect("a client")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_clients_wait_for_a_slow_registry() {
    let registry = Registry::start().await;
    registry.delay();
    let (url, ca) = (registry.url(), registry.pki.ca().display().to_string());
    let uses = async |transport: Transport| {
        let (client, name) = (registry.client(transport), transport.to_string());
        let (instance, keys) = (Instance::new(&name, "127.0.0.1", 1), client.keys());
        let (mut watch, mut follower) =
            (client.watch(None), client.supervise(&name, "host", Default::default()));
        let (put, key, update, assignment) = tokio::join!(
            client.put(&instance, WriteOptions::default()),
            keys.put(&name, "value"),
            timeout(TEST_TIMEOUT, watch.next()),
            timeout(TEST_TIMEOUT, follower.next()),
        );
        put.unwrap_or_else(|error| panic!("{transport}: {error}"));
        key.unwrap_or_else(|error| panic!("{transport}: {error}"));
        assert!(matches!(update, Ok(Update::Reset { .. })) && assignment.is_ok(), "{transport}");
    };
    let pipeline = async {
        let (pipeline, instance) =
            (registry.client(Transport::Auto).pipeline(), Instance::new("piped", "h", 1));
        pipeline.register(&instance, WriteOptions::default()).await.expect("registered");
    };
    let commands = async {
        let flags = |timeout: &[&'static str]| [&["--ca-file", &ca, "services"], timeout].concat();
        let (default, short) = (flags(&[]), flags(&["--timeout", "5s"]));
        let (default, short) = tokio::join!(ctl(&url, &default), ctl(&url, &short));
        default.expect(0, "");
        short.expect(4, "within 5s");
    };
    tokio::join!(uses(Transport::Auto), uses(Transport::Grpc), uses(Transport::Rest), pipeline, commands);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_clients_keep_their_connection_when_the_registry_becomes_slow() {
    const TTL: Duration = Duration::from_secs(8);
    let registry = Registry::start().await;
    let client = registry.client(Transport::Auto);
    let participant = client.participate("lb", None);
    let mut watch = participant.feed(false);
    let guard = client.lock("job").ttl(TTL + TTL / 2).acquire().await.expect("it is free");
    let registration =
        client.register(Instance::new("pay", "127.0.0.1", 1).ttl(TTL)).await.expect("registered");
    let (reg_rev, connections) = (registration.reg_rev(), registry.connections());
    registry.delay();

    // Progress messages measure the time, and show that the watch works.
    let began = tokio::time::Instant::now();
    while began.elapsed() < TTL + 2 * DELAY {
        timeout(TEST_TIMEOUT, watch.next()).await.expect("an update");
    }
    assert!(guard.is_held());
    let held = registry.direct().get(&registration.instance().id).await.expect("the lease has survived");
    assert_eq!(held.value.reg_rev, reg_rev);
    let participants = registry.direct().participants().await.expect("listed").value;
    assert_eq!(participants[0].state, ParticipantState::Connected);
    // One probe may try a second connection before the first late response shows that the node is slow.
    assert!(registry.connections() <= connections + 2, "{} after {connections}", registry.connections());
}
