//! The sections for HTTP/2 and gRPC, whose load comes from h2load.

use std::{net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::{Instant, sleep};

use super::{
    Run, at_most,
    baselines::{KillOnDrop, Proxy, Setup, last_log_line},
    certificate::Certificate,
    figures::Comparison,
    grpc,
    load::{self, Backend, GET, SMALL, Tool, Workload},
    shut_down,
};
use crate::{external::spawn, net::free_addresses, report::Baseline};

/// The HTTP/2 workload, with at least as many concurrent requests as the 64-connection HTTP/1 workloads.
pub(super) const HTTP2: Workload = Workload {
    what: "HTTP/2 GET 1 KiB, 16 connections of 8 streams",
    connections: 16,
    http2_streams: Some(8),
    tool: Some(Tool::H2load),
    ..GET
};

pub(super) const GRPC: Workload = Workload { what: "gRPC calls of 1 KiB", posts: true, ..HTTP2 };

/// Returns the bounds on the CPU time with HTTP/1 backends. `goal` is relative to HAProxy.
fn to_http1(goal: f64) -> Comparison {
    Comparison::Each { haproxy: at_most(1.3, goal), nginx: at_most(0.95, 0.95) }
}

impl Run<'_> {
    pub(super) async fn http2(&mut self, proxies: &[Proxy]) -> Result<()> {
        self.compare_cpu(proxies, &HTTP2, to_http1(0.8)).await
    }

    pub(super) async fn http2_tls(
        &mut self,
        dir: &Path,
        addresses: &[SocketAddr],
        found: &[Baseline],
    ) -> Result<()> {
        let certificate = Certificate::issue(&dir.join("certificate"))?;
        let proxies = self.proxies(dir, Setup::Tls(&certificate), addresses, found).await?;
        let work = Workload { what: "HTTP/2 GET 1 KiB with TLS", ..HTTP2 };
        self.compare_cpu(&proxies, &work, to_http1(0.7)).await?;
        shut_down(proxies).await
    }

    /// Measures GETs with two kinds of backend. HAProxy answers many streams in one packet, which leaves less of the
    /// kernel time that all proxies have in common. Their ratio is then further from 1.
    pub(super) async fn h2c(&mut self, dir: &Path, found: &[Baseline]) -> Result<()> {
        let backends =
            [Backend::start_http2().await?, Backend::start_http2().await?, Backend::start_http2().await?];
        let addresses = backends.each_ref().map(|backend| backend.address);
        let proxies = self.proxies(dir, Setup::H2c, &addresses, found).await?;
        for proxy in &proxies {
            grpc::calls(proxy.http2, 3).await.with_context(|| format!("through {}", proxy.name))?;
        }
        self.compare_cpu(&proxies, &GRPC, Comparison::Haproxy(at_most(1.3, 0.85))).await?;
        let comparison = Comparison::Haproxy(at_most(1.85, 1.1));
        let work = Workload { what: "HTTP/2 GET 1 KiB to HTTP/2 backends on hyper", ..HTTP2 };
        self.compare_cpu(&proxies, &work, comparison).await?;
        if proxies.iter().any(|proxy| proxy.name == "haproxy") {
            let dir = dir.join("haproxy-backends");
            let (_backends, addresses) = haproxy_backends(&dir).await?;
            let proxies = self.proxies(&dir, Setup::H2c, &addresses, found).await?;
            let work = Workload { what: "HTTP/2 GET 1 KiB to HTTP/2 backends on HAProxy", ..HTTP2 };
            self.compare_cpu(&proxies, &work, comparison).await?;
            shut_down(proxies).await?;
        }
        shut_down(proxies).await
    }
}

/// Starts an HAProxy with one thread that serves the small body at three addresses, with either version of HTTP.
async fn haproxy_backends(dir: &Path) -> Result<(KillOnDrop, Vec<SocketAddr>)> {
    let (addresses, file, log) = (free_addresses(3)?, dir.join("haproxy.cfg"), dir.join("log"));
    let binds: String = addresses.iter().map(|address| format!("bind {address}\n")).collect();
    let config = format!(
        "global\nnbthread 1\nmaxconn 1000\nfrontend f\nmode http\ntimeout client 1h\n{binds}\
         http-request return status 200 content-type text/plain string {}\n",
        "x".repeat(SMALL)
    );
    std::fs::create_dir_all(dir)?;
    std::fs::write(&file, config)?;
    let process =
        KillOnDrop(spawn("haproxy", vec!["-db".into(), "-f".into(), file.display().to_string()], &log)?);
    let deadline = Instant::now() + Duration::from_secs(30);
    while load::once(addresses[0]).await.is_err() {
        ensure!(Instant::now() < deadline, "haproxy did not start as a backend; {}", last_log_line(&log));
        sleep(Duration::from_millis(50)).await;
    }
    Ok((process, addresses))
}
