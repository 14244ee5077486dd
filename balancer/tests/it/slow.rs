//! Clients that are slow, by themselves or by intent: many at a time, beside others that are not.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::balancer::{Balancer, eventually, system_with};
use crate::failures::Load;

/// Until a head has to be complete, and between pieces of a body.
const LIMIT: Duration = Duration::from_secs(3);

/// Clients of the load beside them.
const GOOD: usize = 8;

/// Files that this process must be able to open for each client of one kind: there are three large kinds, some of whose
/// requests reach a backend that is here, too, and other tests.
const FILES_EACH: usize = 12;

/// How each kind begins, and how many there are of it at most. For each of the last there are 8 MiB: they are few.
const SLOW: [(&str, usize); 4] = [
    ("", 330),
    ("GET / HTTP/1.1\r\nhost: a\r\nx-slow: ", 330),
    ("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100\r\n\r\nsome", 330),
    ("GET /big HTTP/1.1\r\nhost: a\r\n\r\n", 10),
];

/// How many clients are connected.
async fn connected(lb: &Balancer) -> usize {
    let metrics = lb.metrics().await;
    let value = |line: &str| line.strip_prefix("balancer_downstream_connections ")?.parse().ok();
    metrics.lines().find_map(value).expect("they are counted")
}

/// Whether the balancer has closed a connection. Takes what it sent before.
fn is_ended(stream: &TcpStream) -> bool {
    match stream.try_read(&mut [0; 1024]) {
        Ok(n) => n == 0,
        Err(error) => error.kind() != ErrorKind::WouldBlock,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_slow_clients_are_ended_and_cost_the_others_nothing() {
    let most = flux_runtime::raise_open_files() / FILES_EACH;
    let limit = LIMIT.as_secs();
    let (_registry, _backends, lb) =
        system_with(2, &format!("headerTimeout: {limit}s\nbodyIdleTimeout: {limit}s\n")).await;
    let load = Load::start(&lb, GOOD);
    eventually("the others are there", async || connected(&lb).await == GOOD).await;
    let mut slow = Vec::new();
    for (begins, count) in SLOW {
        for _ in 0..count.min(most) {
            let mut stream = TcpStream::connect(lb.http).await.expect("it listens");
            stream.write_all(begins.as_bytes()).await.expect("it is connected");
            slow.push((begins, stream));
        }
    }
    load.goes_on(100).await;
    eventually("only the others are left", async || {
        // A head that trickles in has no more time than one that does not.
        let heads = slow.iter().filter(|(begins, _)| begins.ends_with("x-slow: "));
        heads.for_each(|(_, stream)| drop(stream.try_write(b"x")));
        // Whoever asked for much takes nothing of it.
        slow.iter().all(|(begins, stream)| begins.starts_with("GET /big") || is_ended(stream))
            && connected(&lb).await == GOOD
    })
    .await;
    load.goes_on(100).await;
    assert_eq!(load.stop().await, Vec::<String>::new());
}
