//! The section for request buffering: the memory of a proxy during many slow uploads, and the latency of pages beside them.

use std::{net::SocketAddr, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    LATENCY, MEMORY, Run, at_most,
    baselines::{Proxy, Setup},
    load::{Backend, GET, SMALL, Workload},
};
use crate::{
    machine,
    report::{Baseline, Line, quantile},
};

const UPLOADS: u32 = 200;
/// Each upload has 20 MB, and takes 40 s.
const PARTS: u32 = 400;
static PART: [u8; 50_000] = [b'x'; 50_000];
const PART_INTERVAL: Duration = Duration::from_millis(100);
/// The time over which the starts of the uploads are spread.
const RAMP: Duration = Duration::from_secs(10);

/// The expected duration of the section, for both proxies.
pub(super) const DURATION: Duration = Duration::from_secs(110);

const PAGES: Workload = Workload { what: "GET 1 KiB at 200/s", connections: 10, ..GET };
const PAGE_RATE: u32 = 200;
/// The time between two readings of the proxy's memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The results of one proxy.
struct Measured {
    /// The greatest growth of its resident memory.
    added_mib: f64,
    /// The latencies of pages before the uploads.
    idle_ms: Vec<f64>,
    /// The latencies of pages during the uploads.
    busy_ms: Vec<f64>,
}

impl Run<'_> {
    /// Measures the balancer and then nginx, once each. The bodies need 4 GB in `dir`.
    pub(super) async fn uploads(&mut self, dir: &Path, found: &[Baseline]) -> Result<()> {
        let backend = Backend::listen(|stream| async move {
            // A proxy may close the connection at any time.
            drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)).await);
        })
        .await?;
        let mut proxies = vec![Box::pin(Proxy::ours(dir, Setup::Uploads, &[backend.address])).await?.0];
        if found.iter().any(|baseline| baseline.name == "nginx" && baseline.version.is_some()) {
            // Under root, nginx's workers write their files as another user.
            std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o711))?;
            proxies.push(Proxy::nginx(dir, Setup::Uploads, &[backend.address]).await?);
        }
        for (nth, proxy) in proxies.into_iter().enumerate() {
            let what = format!("{UPLOADS} slow uploads of 20 MB: {}", proxy.name);
            let Measured { added_mib, idle_ms, busy_ms } = measure(&proxy).await.context(what.clone())?;
            let mut memory = Line::info(MEMORY, format!("added by {what}"), vec![added_mib], "MiB");
            let p99 = vec![quantile(&busy_ms, 0.99)];
            let mut latency = Line::info(LATENCY, format!("{}, p99 beside {what}", PAGES.what), p99, "ms");
            if nth == 0 {
                memory = memory.with_bound(at_most(64.0, 32.0));
                latency = latency.with_bound(at_most(100.0, 20.0));
            }
            self.line(memory);
            self.line(latency.with_detail(format!(
                "p50 {:.2} ms, slowest {:.0} ms; p99 without uploads {:.2} ms",
                quantile(&busy_ms, 0.5),
                quantile(&busy_ms, 1.0),
                quantile(&idle_ms, 0.99)
            )));
            self.progress(&what);
            proxy.shutdown().await?;
        }
        self.report.method.push("slow uploads are measured once for each proxy, with one backend".into());
        Ok(())
    }
}

/// Requests pages until every upload has its response.
async fn measure(proxy: &Proxy) -> Result<Measured> {
    let mut pages = proxy.callers(&PAGES);
    let idle_ms = pages.fixed_rate(PAGE_RATE, Duration::from_secs(2)).await?;
    let before_mib = machine::tree_rss_mib(proxy.pid);
    let start = |nth| tokio::spawn(upload(proxy.address, Instant::now() + RAMP * nth / (UPLOADS - 1)));
    let uploads: Vec<_> = (0..UPLOADS).map(start).map(AbortOnDropHandle::new).collect();
    let mut measured = Measured { added_mib: 0.0, idle_ms, busy_ms: Vec::new() };
    while !uploads.iter().all(AbortOnDropHandle::is_finished) {
        measured.busy_ms.extend(pages.fixed_rate(PAGE_RATE, SAMPLE_INTERVAL).await?);
        measured.added_mib = measured.added_mib.max(machine::tree_rss_mib(proxy.pid) - before_mib);
    }
    for upload in uploads {
        upload.await??;
    }
    Ok(measured)
}

/// Sends one body from the time `start`, and fails unless the backend has received all of it.
async fn upload(address: SocketAddr, start: Instant) -> Result<()> {
    sleep_until(start).await;
    let length = PARTS as usize * PART.len();
    let mut stream = TcpStream::connect(address).await?;
    let head =
        format!("POST / HTTP/1.1\r\nhost: bench\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    for nth in 1..=PARTS {
        sleep_until(start + PART_INTERVAL * nth).await;
        stream.write_all(&PART).await?;
    }
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    ensure!(response.ends_with(&format!("\r\n\r\n{length}")), "unexpected response: {response:?}");
    Ok(())
}

/// Responds with the length of the request's body, or with a page if it has none.
async fn respond(mut request: hyper::Request<Incoming>) -> hyper::Result<hyper::Response<Full<Bytes>>> {
    let mut length = 0;
    while let Some(frame) = request.frame().await {
        length += frame?.data_ref().map_or(0, Bytes::len);
    }
    let body = if length == 0 { Bytes::from_static(&PART[..SMALL]) } else { length.to_string().into() };
    Ok(hyper::Response::new(Full::new(body)))
}
