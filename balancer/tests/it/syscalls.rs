//! System calls per request, a cost measure that is independent of machine load, and the io_uring fallback.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::balancer::{Balancer, eventually, wrapped_command};
use crate::registry::Registry;

const REQUESTS: usize = 50_000;
const CONNECTIONS: usize = 64;

/// One read and one write on each side make four calls. The rest is polling, shared by many connections.
const CALLS_MAX: f64 = 4.2;
/// With io_uring: two reads, the polling, and as many calls again as polling for the batched writes.
const BATCHED_CALLS_MAX: f64 = 2.4;

/// Starts a backend that returns 1 KiB for every request.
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
async fn keep_alive_get_costs_about_two_syscalls() {
    let Some(Traced { each, table, .. }) = traced(REQUESTS, CONNECTIONS, true, &[]).await else { return };
    assert!((2.0..=BATCHED_CALLS_MAX).contains(&each), "{each:.2} system calls per request\n{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_alive_get_costs_about_four_syscalls_without_io_uring() {
    let Some(Traced { lb, each, table }) = traced(REQUESTS, CONNECTIONS, false, &[]).await else { return };
    assert!(
        (3.5..=CALLS_MAX).contains(&each) && !table.contains("io_uring"),
        "{each:.2} system calls per request\n{table}"
    );

    // Each worker serves the connections of its own listener, and the kernel spreads clients over the listeners.
    let ticks = lb.worker_ticks();
    let least = ticks.iter().sum::<u64>() / 10;
    assert!(ticks.len() == 2 && ticks.iter().all(|&own| own > least), "ticks of each worker: {ticks:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn single_write_does_not_use_io_uring() {
    let Some(Traced { table, .. }) = traced(100, 1, true, &[]).await else { return };
    assert!(table.contains("sendto") && !table.contains("io_uring"), "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn io_uring_failure_fails_no_request() {
    let fault = ["-e", "inject=io_uring_enter:error=ENOMEM:when=10"];
    let Some(Traced { lb, .. }) = traced(3_000, CONNECTIONS, true, &fault).await else { return };
    eventually("the io_uring failure is logged", async || lb.log().contains("io_uring failed")).await;
    assert!(
        !lb.metrics().await.lines().any(|l| l.starts_with("balancer_retries_total") && !l.ends_with(" 0"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn balancer_works_when_io_uring_is_forbidden() {
    if !has_strace() {
        return;
    }
    let (registry, (address, _backend)) = (Registry::start().await, backend().await);
    registry.register("b", &format!("http://{address}"));
    let dir = tempfile::tempdir().unwrap();
    let forbids = ["strace", "-D", "-f", "-o", "/dev/null", "-e", "inject=io_uring_setup:error=EPERM"];
    let command = wrapped_command(&forbids, dir.path());
    let lb = Balancer::spawn_as(command, dir, &["--registry", &registry.url()], "").await;
    lb.wait_for_rotation(&["b"]).await;
    load(lb.http, Arc::new(AtomicUsize::new(10))).await;
    eventually("the fallback is logged", async || lb.log().contains("io_uring is unavailable")).await;
}

/// Returns `is_there`. Panics in CI if the prerequisite `what` is missing.
fn has(what: &str, is_there: bool) -> bool {
    if !is_there {
        assert!(std::env::var_os("CI").is_none(), "{what} is missing");
        eprintln!("skipped: {what} is missing");
    }
    is_there
}

pub fn has_strace() -> bool {
    has("strace", Command::new("strace").arg("-V").stdout(Stdio::null()).status().is_ok_and(|s| s.success()))
}

struct Traced {
    lb: Balancer,
    /// System calls per request.
    each: f64,
    table: String,
}

/// Sends `requests` requests while strace, with the extra arguments `more`, counts system calls. Returns `None` if a
/// prerequisite is missing.
async fn traced(requests: usize, connections: usize, io_uring: bool, more: &[&str]) -> Option<Traced> {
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
    lb.wait_for_rotation(&["b"]).await;

    let dir = tempfile::tempdir().unwrap();
    let table = dir.path().join("calls");
    let mut strace = Command::new("strace")
        .args(more)
        .args(["-f", "-c", "-U", "calls,name", "-o"])
        .args([table.as_os_str(), "-p".as_ref(), lb.pid().to_string().as_ref()])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    eventually("strace is attached", async || lb.is_traced()).await;
    let left = Arc::new(AtomicUsize::new(requests));
    let clients = (0..connections).map(|_| tokio::spawn(load(lb.http, left.clone())));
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
    while left.try_update(Ordering::Relaxed, Ordering::Relaxed, took).is_ok() {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let mut n = 0;
        while n < 1024 || !bytes[..n].ends_with(&[b'x'; 1024]) {
            n += stream.read(&mut bytes[n..]).await.unwrap();
        }
        assert!(bytes.starts_with(b"HTTP/1.1 200 "));
    }
}
