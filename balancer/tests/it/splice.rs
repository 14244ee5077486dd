//! Large plaintext responses, which pass through pipes.

use std::collections::HashSet;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::balancer::{Balancer, eventually, wrapped_command};
use crate::client::{Client, TIMEOUT};
use crate::registry::Registry;
use crate::scripted::{self, Connection, ScriptedBackend};
use crate::syscalls::has_strace;

const MIB: usize = 1 << 20;

/// The balancer's limits for one worker.
const PIPES_MAX: usize = 16;
const IDLE_PIPES_MAX: usize = 4;

/// Returns `len` bytes that have no short period, so that a lost, repeated or foreign part shows.
fn body(len: usize) -> Vec<u8> {
    let mut block = [0; 4_099];
    fastrand::Rng::with_seed(len as u64).fill(&mut block);
    let mut body = block.repeat(len.div_ceil(block.len()));
    body.truncate(len);
    body
}

/// Serves `/KIND/LENGTH`. The header `x-connection` identifies the connection.
async fn serve(mut connection: Connection) {
    while let Some(head) = connection.request().await {
        let (kind, len) = head.split(' ').nth(1).unwrap()[1..].split_once('/').unwrap();
        let len: usize = len.parse().unwrap();
        let announced = match kind {
            "whole" | "surplus" => len,
            _ => 1 << 40,
        };
        let number = connection.number;
        let head =
            format!("HTTP/1.1 200 OK\r\nx-connection: {number}\r\ncontent-length: {announced}\r\n\r\n");
        let mut bytes = [head.into_bytes(), body(len)].concat();
        if kind == "surplus" {
            bytes.extend_from_slice(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n!");
        }
        connection.send(&bytes).await;
        match kind {
            "closes" => return,
            "endless" => while connection.stream.write_all(&bytes).await.is_ok() {},
            _ => {}
        }
    }
}

/// Returns the pipes that the balancer has open.
fn pipes(lb: &Balancer) -> HashSet<PathBuf> {
    let files = std::fs::read_dir(format!("/proc/{}/fd", lb.pid())).unwrap();
    let targets = files.filter_map(|file| file.ok()?.path().read_link().ok());
    targets.filter(|target| target.to_string_lossy().starts_with("pipe:")).collect()
}

/// Requests `path` from a socket with a small receive buffer.
async fn slow_request(lb: &Balancer, path: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 * 1024).unwrap();
    let mut stream = socket.connect(lb.http).await.unwrap();
    let head = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

/// Like [`slow_request`], for a balancer's first large response. Waits until that response has a pipe.
async fn spliced_request(lb: &Balancer, path: &str) -> TcpStream {
    let before = pipes(lb).len();
    let stream = slow_request(lb, path).await;
    eventually("the response is being spliced", async || pipes(lb).len() > before).await;
    stream
}

/// Reads until the balancer closes the connection, and returns the bytes after the head.
async fn read_body(mut stream: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap().expect("no reset");
    bytes.split_off(bytes.windows(4).position(|window| window == b"\r\n\r\n").unwrap() + 4)
}

/// Fetches `/KIND/LEN`, checks the body and returns the number of the backend connection.
async fn fetch(client: &mut Client, kind: &str, len: usize) -> String {
    let response = client.get(&format!("/{kind}/{len}")).await.unwrap();
    assert!(response.body == body(len), "/{kind}/{len}: received {} other bytes", response.body.len());
    response.header("x-connection")
}

/// Waits for the access log entry of `path`.
async fn logged(lb: &Balancer, path: &str) -> Value {
    let find = || {
        let mut entries =
            lb.output().into_iter().filter_map(|line| serde_json::from_str::<Value>(&line).ok());
        entries.find(|entry| entry["path"] == path)
    };
    eventually("the request is logged", async || find().is_some()).await;
    find().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn large_responses_share_one_pipe_and_keep_both_connections() {
    let (_registry, _backend, lb) = scripted::system("accessLog: stdout\n", serve).await;
    let (before, mut client) = (pipes(&lb), Client::connect(lb.http).await.unwrap());
    let connection = fetch(&mut client, "whole", 1_000).await;
    assert_eq!(pipes(&lb), before, "a short response needs no pipe");
    for len in [65_535, 65_536, 65_537, 140_000, MIB, 7, 9 * MIB + 1] {
        assert_eq!(fetch(&mut client, "whole", len).await, connection);
        let entry = logged(&lb, &format!("/whole/{len}")).await;
        assert_eq!((&entry["bytes_out"], &entry["reason"]), (&len.into(), &Value::Null));
    }
    assert!(read_body(slow_request(&lb, "/whole/8000000").await).await == body(8_000_000));
    assert_eq!(pipes(&lb).len(), before.len() + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_after_a_large_body_reach_no_client() {
    let (_registry, _backend, lb) = scripted::system("", serve).await;
    let (before, mut client) = (pipes(&lb).len(), Client::connect(lb.http).await.unwrap());
    // With several lengths, some bodies end in a pipe and some in a buffer.
    for len in (1..=12).map(|step| step * 100_000) {
        let connection = fetch(&mut client, "surplus", len).await;
        assert_ne!(fetch(&mut client, "whole", 10).await, connection);
    }
    assert!(pipes(&lb).len() > before, "no response was spliced");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_receives_all_of_a_truncated_large_body() {
    let (_registry, _backend, lb) = scripted::system("accessLog: stdout\n", serve).await;
    assert!(read_body(spliced_request(&lb, "/closes/6000000").await).await == body(6_000_000));
    let entry = logged(&lb, "/closes/6000000").await;
    assert_eq!((&entry["bytes_out"], &entry["reason"]), (&6_000_000.into(), &"upstream_broke".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_timeout_blames_the_side_that_stalls() {
    let (_registry, _backend, lb) = scripted::system("accessLog: stdout\nbodyIdleTimeout: 2s\n", serve).await;
    let _not_reading = spliced_request(&lb, "/endless/1000000").await;
    assert!(crate::client::get(lb.http, "/stalls/1000000").await.is_err());
    let entry = logged(&lb, "/stalls/1000000").await;
    assert_eq!((&entry["bytes_out"], &entry["reason"]), (&1_000_000.into(), &"upstream_silent".into()));
    assert_eq!(logged(&lb, "/endless/1000000").await["reason"], "idle");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_clients_hold_a_bounded_number_of_pipes_whose_bytes_reach_no_other_client() {
    let (_registry, _backend, lb) = scripted::system("", serve).await;
    let (before, mut stalled) = (pipes(&lb).len(), Vec::new());
    for _ in 0..PIPES_MAX + 4 {
        stalled.push(slow_request(&lb, "/endless/1000000").await);
    }
    eventually("all pipes are in use", async || pipes(&lb).len() >= before + PIPES_MAX).await;
    let mut client = Client::connect(lb.http).await.unwrap();
    fetch(&mut client, "whole", 2 * MIB).await;
    assert!(pipes(&lb).len() <= before + PIPES_MAX);

    drop(stalled);
    eventually("the requests have ended", async || lb.endpoint("s", "in_flight").await == 0).await;
    assert!(pipes(&lb).len() <= before + IDLE_PIPES_MAX);
    fetch(&mut client, "whole", 3 * MIB).await;
    assert!(pipes(&lb).len() > before, "splicing should resume");
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_for_a_spliced_response() {
    let (_registry, _backend, mut lb) = scripted::system("drainGrace: 1m\n", serve).await;
    let stream = spliced_request(&lb, "/whole/16000000").await;
    lb.signal(Signal::SIGTERM);
    eventually("the balancer is draining", async || !lb.ready().await).await;
    assert!(read_body(stream).await == body(16_000_000));
    assert_eq!(lb.exited().await.code(), Some(0));
}

/// The timeout drops a transfer whose pipe is full, without any failed write.
#[tokio::test(flavor = "multi_thread")]
async fn pipe_of_a_client_that_timed_out_is_not_reused() {
    let (_registry, _backend, lb) = scripted::system("accessLog: stdout\nbodyIdleTimeout: 2s\n", serve).await;
    let _not_reading = spliced_request(&lb, "/endless/1000000").await;
    logged(&lb, "/endless/1000000").await;
    fetch(&mut Client::connect(lb.http).await.unwrap(), "whole", 2 * MIB).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn client_may_pause_a_download_for_longer_than_the_default_body_timeout() {
    let (_registry, _backend, lb) = scripted::system("", serve).await;
    let paused = slow_request(&lb, &format!("/whole/{}", 32 * MIB)).await;
    tokio::time::sleep(std::time::Duration::from_secs(65)).await;
    assert!(read_body(paused).await == body(32 * MIB), "the download was cut");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_responses_are_copied_when_the_kernel_refuses_to_splice() {
    if !has_strace() {
        return;
    }
    let (registry, backend) = (Registry::start().await, ScriptedBackend::start(serve).await);
    registry.register("s", &backend.url);
    // The first splice fills a pipe and the second drains it, unless the first found no data.
    for fault in [
        "pipe2:error=EMFILE",
        "splice:error=ENOSYS",
        "splice:error=EINVAL:when=2+",
        "splice:error=EPERM:when=3+",
    ] {
        let (dir, inject) = (tempfile::tempdir().unwrap(), format!("inject={fault}"));
        let command = wrapped_command(&["strace", "-D", "-f", "-o", "/dev/null", "-e", &inject], dir.path());
        let lb =
            Balancer::spawn_as(command, dir, &["--registry", &registry.url(), "--workers", "1"], "").await;
        lb.wait_for_rotation(&["s"]).await;
        let mut client = Client::connect(lb.http).await.unwrap();
        assert_eq!(fetch(&mut client, "whole", 2 * MIB).await, fetch(&mut client, "whole", MIB).await);
        eventually("the fallback is logged", async || lb.log().contains("splice is unavailable")).await;
    }
}
