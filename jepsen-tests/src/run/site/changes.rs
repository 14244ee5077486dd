//! The steps of the lasting changes: a host that leaves, a balancer that loses its state, and ports that pass to another
//! program.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use cluster::in_netns;
use futures_util::future::try_join_all;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::context::Site;
use super::wire::{FOREIGN, full};
use super::{ctl, hosts};
use crate::plan::site::{Invocation, drain_host};
use crate::site_log::{Action, Host, Role};

const RETRY: Duration = Duration::from_secs(2);
/// The time for which a dead copy's port refuses connections. Every balancer checks the port once in that time.
const REFUSING: Duration = Duration::from_secs(6);

/// Repeats `hosts drain` until the host can be stopped. From the time `forced`, the operator adds `--force`.
pub(super) async fn drain_for_good(site: &Site<'_>, host: Host, forced: u64) -> anyhow::Result<()> {
    drop(site.host_command.lock().await);
    let deadline = hosts::retries_end(site);
    loop {
        let mut drain = Invocation { flags: vec!["--deadline=20s".to_owned()], ..drain_host(host) };
        if site.log.now() >= forced {
            drain = drain.with("--force");
        }
        // The command only warns that a lost balancer may still use the host.
        if ctl::invoke(site, &drain).await? == Some(0) && are_others_connected(site, host).await {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < deadline, "`hosts drain` keeps failing; see operator.log");
        sleep(RETRY).await;
    }
}

async fn are_others_connected(site: &Site<'_>, host: Host) -> bool {
    let roster = roster(site).await;
    let is_connected = |other: Host| roster.iter().any(|it| is_of(it, other) && it["state"] == "connected");
    site.hosts().into_iter().all(|other| other == host || is_connected(other))
}

/// Returns the result of `balancers`, or nothing if the command fails.
async fn roster(site: &Site<'_>) -> Vec<Value> {
    let result = ctl::read(site, &["balancers"]).await.unwrap_or_default();
    result["balancers"].as_array().cloned().unwrap_or_default()
}

fn is_of(entry: &Value, host: Host) -> bool {
    entry["name"] == format!("host-{host}")
}

/// Repeats `hosts remove` until the host is gone. `action` is what the command means to the checkers.
pub(super) async fn remove_host(site: &Site<'_>, host: Host, action: Action) -> anyhow::Result<()> {
    const NOT_FOUND: i32 = 3;
    drop(site.host_command.lock().await);
    let deadline = hosts::retries_end(site);
    let remove = Invocation::new(action, "hosts remove", &[&format!("host-{host}")]);
    while !matches!(ctl::invoke(site, &remove).await?, Some(0 | NOT_FOUND)) {
        anyhow::ensure!(Instant::now() < deadline, "`hosts remove` keeps failing; see operator.log");
        sleep(RETRY).await;
    }
    Ok(())
}

/// Makes one attempt to remove each of the host's entries from the roster.
pub(super) async fn remove_balancer(site: &Site<'_>, host: Host) -> anyhow::Result<()> {
    for entry in roster(site).await.iter().filter(|entry| is_of(entry, host)) {
        let id = ctl::text(&entry["id"]);
        ctl::invoke(site, &Invocation::new(Action::Other, "balancers remove", &[&id])).await?;
    }
    Ok(())
}

pub(super) fn empty_directory(dir: &Path) -> std::io::Result<()> {
    if dir.exists() {
        std::fs::remove_dir_all(dir)?;
    }
    std::fs::create_dir_all(dir)
}

/// Kills the host's supervisors, and soon listens at the ports of their copies. Returns at the time `end`.
pub(super) async fn reuse_ports(site: &Site<'_>, host: Host, end: u64) -> anyhow::Result<()> {
    let role = Role::Services(host);
    let ports: Vec<u16> = site.log.with(|log| {
        log.copies.iter().filter(|it| it.host == host && it.ended.is_none()).map(|it| it.port).collect()
    });
    site.processes.kill(&[role]);
    sleep(REFUSING).await;
    let namespace = site.namespace(role);
    tokio::select! {
        Err(error) = try_join_all(ports.iter().map(|port| serve_foreign(&namespace, *port))) => return Err(error),
        () = site.log.sleep_until(end) => {}
    }
    site.processes.start(&[role])
}

/// Responds to every request with 200, including the health checks. Returns only if that fails.
async fn serve_foreign(namespace: &str, port: u16) -> anyhow::Result<()> {
    let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    let listener = in_netns(namespace, || std::net::TcpListener::bind(address))??;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    // Dropping the set closes the connections.
    let mut connections = JoinSet::new();
    loop {
        let stream = TokioIo::new(listener.accept().await?.0);
        let service = service_fn(|request: Request<Incoming>| async move {
            request.into_body().collect().await?;
            anyhow::Ok(Response::builder().header(FOREIGN, "true").body(full("another program"))?)
        });
        connections
            .spawn(auto::Builder::new(TokioExecutor::new()).serve_connection(stream, service).into_owned());
    }
}
