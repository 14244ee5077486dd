//! What a request costs in calls to the kernel, which no noise changes, and who does the work.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::balancer::{Balancer, command_through, eventually};
use crate::registry::Registry;

const REQUESTS: usize = 50_000;
const CONNECTIONS: usize = 64;

/// A read and a write on either side are four; the rest is waiting for many connections at once.
const CALLS_MAX: f64 = 4.2;
/// The reads, that waiting, and as many calls again for all writes.
const BATCHED_CALLS_MAX: f64 = 2.4;

/// A backend that answers each head with 1 KiB.
async fn backend() -> (std::net::SocketAddr, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: 1024\r\n\r\n{}", "x".repeat(1024));
    let answer: Arc<[u8]> = answer.into_bytes().into();
    let task = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(async move {
                let mut bytes = [0; 4096];
                while let Ok(1..) = stream.read(&mut bytes).await {
                    stream.write_all(&answer).await.unwrap();
                }
            });
        }
    });
    (address, task)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_on_kept_connections_costs_two_calls_and_a_little() {
    let Some(Traced { each, table, .. }) = traced(REQUESTS, true, &[]).await else { return };
    assert!((2.0..=BATCHED_CALLS_MAX).contains(&each), "{each:.2} of each\n{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_io_uring_it_costs_four_and_a_little() {
    let Some(Traced { lb, each, table }) = traced(REQUESTS, false, &[]).await else { return };
    assert!((3.5..=CALLS_MAX).contains(&each) && !table.contains("io_uring"), "{each:.2} of each\n{table}");

    // Each has a listener of its own, among which the kernel spreads clients, and serves whom it let in by itself.
    let ticks = lb.worker_ticks();
    let least = ticks.iter().sum::<u64>() / 10;
    assert!(ticks.len() == 2 && ticks.iter().all(|&own| own > least), "ticks of each worker: {ticks:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_when_io_uring_does() {
    let fault = ["-e", "inject=io_uring_enter:error=ENOMEM:when=10"];
    let Some(Traced { lb, .. }) = traced(3_000, true, &fault).await else { return };
    eventually("it says so", async || lb.log().contains("io_uring has failed")).await;
    assert!(
        !lb.metrics().await.lines().any(|l| l.starts_with("balancer_retries_total") && !l.ends_with(" 0"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn where_io_uring_is_forbidden_it_does_without() {
    if !has_strace() {
        return;
    }
    let (registry, (address, _backend)) = (Registry::start().await, backend().await);
    registry.register("b", &format!("http://{address}"));
    let dir = tempfile::tempdir().unwrap();
    let forbids = ["strace", "-D", "-f", "-o", "/dev/null", "-e", "inject=io_uring_setup:error=EPERM"];
    let command = command_through(&forbids, dir.path());
    let lb = Balancer::spawn_as(command, dir, &["--registry", &registry.url()], "").await;
    lb.rotates(&["b"]).await;
    load(lb.http, Arc::new(AtomicUsize::new(10))).await;
    eventually("it says so", async || lb.log().contains("io_uring is not to be had")).await;
}

/// Returns `is_there`. In CI, `what` has to be.
fn has(what: &str, is_there: bool) -> bool {
    if !is_there {
        assert!(std::env::var_os("CI").is_none(), "{what} is missing");
        eprintln!("not tried: {what} is missing");
    }
    is_there
}

fn has_strace() -> bool {
    has("strace", Command::new("strace").arg("-V").stdout(Stdio::null()).status().is_ok_and(|s| s.success()))
}

struct Traced {
    lb: Balancer,
    /// Calls for a request.
    each: f64,
    table: String,
}

/// So many `requests`, all answered, under an strace with `more` arguments.
async fn traced(requests: usize, io_uring: bool, more: &[&str]) -> Option<Traced> {
    let has_ring =
        <io_uring::IoUring>::builder().setup_single_issuer().setup_defer_taskrun().build(1).is_ok();
    if !has_strace() || io_uring && !has("io_uring", has_ring) {
        return None;
    }
    let (registry, (address, _backend)) = (Registry::start().await, backend().await);
    registry.register("b", &format!("http://{address}"));
    let off = if io_uring { "" } else { "ioUring: false" };
    let config = format!("host: 127.0.0.1\nport: 0\nworkers: 2\n{off}");
    let lb = Balancer::spawn(&["--registry", &registry.url()], &config).await;
    lb.rotates(&["b"]).await;

    let dir = tempfile::tempdir().unwrap();
    let table = dir.path().join("calls");
    let mut strace = Command::new("strace")
        .args(more)
        .args(["-f", "-c", "-U", "calls,name", "-o"])
        .args([table.as_os_str(), "-p".as_ref(), lb.pid().to_string().as_ref()])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    eventually("it is traced", async || lb.is_traced()).await;
    let left = Arc::new(AtomicUsize::new(requests));
    let clients = (0..CONNECTIONS).map(|_| tokio::spawn(load(lb.http, left.clone())));
    for client in clients.collect::<Vec<_>>() {
        client.await.unwrap();
    }
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(strace.id() as i32), nix::sys::signal::Signal::SIGINT)
        .unwrap();
    strace.wait().unwrap();
    let table = std::fs::read_to_string(&table).unwrap();
    let total = table.lines().find(|l| l.trim_end().ends_with("total")).unwrap_or_else(|| panic!("{table}"));
    let total: f64 = total.split_whitespace().next().unwrap().parse().unwrap();
    Some(Traced { lb, each: total / requests as f64, table })
}

async fn load(address: std::net::SocketAddr, left: Arc<AtomicUsize>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut bytes = [0; 4096];
    let took = |n: usize| n.checked_sub(1);
    while left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, took).is_ok() {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let mut n = 0;
        while n < 1024 || !bytes[..n].ends_with(&[b'x'; 1024]) {
            n += stream.read(&mut bytes[n..]).await.unwrap();
        }
        assert!(bytes.starts_with(b"HTTP/1.1 200 "));
    }
}
