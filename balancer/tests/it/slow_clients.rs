//! Many slow clients at once, as in a Slowloris attack, alongside normal clients.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::balancer::{Balancer, eventually, system_with};
use crate::failures::Load;

/// The header timeout and the body idle timeout.
const LIMIT: Duration = Duration::from_secs(3);

/// Number of normal clients.
const NORMAL_CLIENTS: usize = 8;

/// File descriptors to budget per slow client of one kind. There are three large kinds, some of their requests reach a
/// backend in this process, and other tests run concurrently.
const FILES_EACH: usize = 12;

/// The bytes that each kind of slow client sends, and the maximum number of such clients. The last kind is limited to a
/// few because each response is 8 MiB.
const SLOW: [(&str, usize); 4] = [
    ("", 330),
    ("GET / HTTP/1.1\r\nhost: a\r\nx-slow: ", 330),
    ("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100\r\n\r\nsome", 330),
    ("GET /big HTTP/1.1\r\nhost: a\r\n\r\n", 10),
];

/// Returns the number of downstream connections.
async fn connected(lb: &Balancer) -> usize {
    let metrics = lb.metrics().await;
    let value = |line: &str| line.strip_prefix("balancer_downstream_connections ")?.parse().ok();
    metrics.lines().find_map(value).expect("the connection gauge should exist")
}

/// Returns whether the balancer has closed the connection. Discards pending data.
fn is_ended(stream: &TcpStream) -> bool {
    match stream.try_read(&mut [0; 1024]) {
        Ok(n) => n == 0,
        Err(error) => error.kind() != ErrorKind::WouldBlock,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_clients_are_disconnected_without_affecting_others() {
    let most = flux_runtime::raise_open_files() / FILES_EACH;
    let limit = LIMIT.as_secs();
    let (_registry, _backends, lb) =
        system_with(2, &format!("headerTimeout: {limit}s\nbodyIdleTimeout: {limit}s\n")).await;
    let load = Load::start(&lb, NORMAL_CLIENTS);
    eventually("the normal clients are connected", async || connected(&lb).await == NORMAL_CLIENTS).await;
    let mut slow = Vec::new();
    for (begins, count) in SLOW {
        for _ in 0..count.min(most) {
            let mut stream =
                TcpStream::connect(lb.http).await.expect("the balancer should accept the connection");
            stream.write_all(begins.as_bytes()).await.expect("the write should succeed");
            slow.push((begins, stream));
        }
    }
    load.wait_for_requests(100).await;
    eventually("only the normal clients remain", async || {
        // Trickling bytes does not extend the header timeout.
        let heads = slow.iter().filter(|(begins, _)| begins.ends_with("x-slow: "));
        heads.for_each(|(_, stream)| drop(stream.try_write(b"x")));
        // The clients that requested `/big` must not read their responses.
        slow.iter().all(|(begins, stream)| begins.starts_with("GET /big") || is_ended(stream))
            && connected(&lb).await == NORMAL_CLIENTS
    })
    .await;
    load.wait_for_requests(100).await;
    assert_eq!(load.stop().await, Vec::<String>::new());
}
