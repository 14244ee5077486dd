//! The balancer's part of [`crate::training`].

use std::{net::SocketAddr, path::Path, time::Duration};

use anyhow::{Result, ensure};
use cluster::internal::http;
use futures_util::future::try_join_all;

use super::{
    DOWNLOADS,
    baselines::{Proxy, Setup},
    certificate::Certificate,
    churn::Services,
    grpc,
    http2::{GRPC, HTTP2},
    load::{self, Backend, GET, LARGE, PAGE, Workload},
    tools::h2load,
};

const BROWSER: &[&str] = &[
    "user-agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "accept: text/html,application/xhtml+xml,*/*;q=0.8",
    "accept-encoding: gzip, deflate, br, zstd",
    "accept-language: en-GB,en;q=0.5",
    "cookie: session=0123456789abcdef; theme=dark",
    "sec-fetch-mode: navigate",
];

pub(crate) async fn run(dir: &Path, note: fn(&str)) -> Result<()> {
    let backends = [Backend::start().await?, Backend::start().await?, Backend::start().await?];
    let addresses = backends.each_ref().map(|backend| backend.address);
    let certificate = Certificate::issue(&dir.join("certificate"))?;
    for (what, setup, gets) in [
        ("the defaults", Setup::Bare, 20_000),
        ("TLS", Setup::Tls(&certificate), 10_000),
        ("routes and an access log", Setup::Full, 4_000),
        ("compression, the adaptive strategy and no io_uring", Setup::Alternatives, 4_000),
    ] {
        note(&format!("balancer: HTTP/1 and HTTP/2 with {what}"));
        let (proxy, _) = Box::pin(Proxy::ours(dir, setup, &addresses)).await?;
        requests(&proxy, gets).await?;
        Box::pin(new_connections(&proxy, &certificate)).await?;
        proxy.shutdown().await?;
    }
    note("balancer: HTTP/2 backends and gRPC");
    Box::pin(http2_backends(dir)).await?;
    note("balancer: TCP");
    let (proxy, _) = Box::pin(Proxy::ours(dir, Setup::Tcp, &addresses)).await?;
    h2load(&proxy, &GET, &[], 20_000).await?;
    h2load(&proxy, &DOWNLOADS, &[], 200).await?;
    proxy.shutdown().await?;
    note("balancer: new endpoints and scrapes");
    Box::pin(scrapes(dir, &addresses)).await
}

/// Sends this many small GETs with each version of HTTP, and other requests in proportion.
async fn requests(proxy: &Proxy, gets: u64) -> Result<()> {
    for work in [GET, HTTP2] {
        h2load(proxy, &work, &[], gets).await?;
        h2load(proxy, &work, BROWSER, gets / 4).await?;
        h2load(proxy, &Workload { what: "POST 1 KiB", posts: true, ..work }, &[], gets / 4).await?;
        h2load(proxy, &Workload { what: "GET 64 KiB", response_bytes: LARGE, ..work }, &[], gets / 20)
            .await?;
        // More pages would make the loops of the compressors outweigh everything else in the profile.
        let page = Workload { what: "GET 50 KiB", connections: 2, response_bytes: PAGE, ..work };
        h2load(proxy, &page, &["accept-encoding: gzip"], 20).await?;
        h2load(proxy, &page, BROWSER, 10).await?;
    }
    h2load(proxy, &DOWNLOADS, &[], gets / 200).await
}

/// With TLS, each client makes one full handshake and then resumes its session.
async fn new_connections(proxy: &Proxy, certificate: &Certificate) -> Result<()> {
    for _ in 0..100 {
        if proxy.tls.is_some() {
            let client = certificate.http1_client()?;
            for _ in 0..3 {
                load::resumes(proxy.http2, &client).await?;
            }
        } else {
            let work = Workload { what: "new connections", connections: 16, closes: true, ..GET };
            proxy.callers(&work).closed_loop(Duration::ZERO).await?;
        }
    }
    Ok(())
}

async fn http2_backends(dir: &Path) -> Result<()> {
    let backends = [Backend::start_http2().await?, Backend::start_http2().await?];
    let addresses = backends.each_ref().map(|backend| backend.address);
    let (proxy, _) = Box::pin(Proxy::ours(dir, Setup::H2c, &addresses)).await?;
    h2load(&proxy, &HTTP2, &[], 20_000).await?;
    h2load(&proxy, &GRPC, &[], 15_000).await?;
    let mut http1 = proxy.callers(&GET);
    for _ in 0..30 {
        http1.closed_loop(Duration::ZERO).await?;
    }
    try_join_all((0..16).map(|_| grpc::calls(proxy.http2, 300))).await?;
    proxy.shutdown().await
}

async fn scrapes(dir: &Path, addresses: &[SocketAddr]) -> Result<()> {
    let (proxy, registry) = Box::pin(Proxy::ours(dir, Setup::AllRouted, addresses)).await?;
    Services::register(registry, addresses[0], 1_000).await?;
    let url = format!("http://{}/metrics", proxy.admin()?);
    for _ in 0..5 {
        h2load(&proxy, &GET, &[], 500).await?;
        ensure!(http::get(&url, Duration::from_secs(60)).await?.is_ok(), "a scrape failed");
    }
    proxy.shutdown().await
}
