//! The program of a site's services, and the harness's record of its copies.
//!
//! A copy keeps a connection to the harness, which therefore sees when the copy starts to listen and when it ends. A
//! copy does not handle SIGTERM, so a request fails if the copy is stopped before it has drained.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::site_log::{Edit, Flaw, Process, Service};

/// The request headers with the number of the balancer, and with the time that the copy works on the request.
pub(super) const BALANCER: &str = "x-test-balancer";
pub(super) const WORK_MS: &str = "x-test-work-ms";
/// The response headers with [`crate::site_log::Request::copy`] and [`crate::site_log::Request::in_flight`].
pub(super) const COPY: &str = "x-test-copy";
pub(super) const IN_FLIGHT: &str = "x-test-in-flight";

const GENERATION: &str = "TEST_GENERATION";
const CRASHES: &str = "TEST_CRASHES";
const SLOW_START: Duration = Duration::from_secs(4);
const CRASH_AFTER: Duration = Duration::from_millis(2_500);
const LATE_CRASH_AFTER: Duration = Duration::from_secs(8);

/// The arguments that a supervisor gives the program.
#[derive(Debug, clap::Args)]
pub struct Args {
    harness: SocketAddr,
    service: String,
    host: u8,
    release: String,
}

/// The content of a service's file of variables.
pub(super) fn variables(edit: &Edit) -> String {
    format!("{GENERATION}={}\n{CRASHES}={}\n", edit.generation, edit.crashes)
}

/// Serves until the release crashes or the harness ends.
pub async fn serve(args: &Args) -> anyhow::Result<()> {
    let variable = |name: &str| std::env::var(name).with_context(|| format!("{name} is not set"));
    let flaw = Flaw::of(&args.release);
    anyhow::ensure!(flaw != Some(Flaw::Exits), "this release cannot start");
    if flaw == Some(Flaw::Slow) {
        sleep(SLOW_START).await;
    }
    let me = Process {
        service: Service::named(&args.service).context("unknown service")?,
        host: args.host,
        port: variable("PORT")?.parse()?,
        pid: std::process::id() as i32,
        version: args.release.clone(),
        generation: variable(GENERATION)?.parse()?,
        started: 0,
        ended: None,
        has_crashed: false,
    };
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, me.port)).await?;
    let mut harness = TcpStream::connect(args.harness).await?;
    harness.write_all(format!("{}\n", serde_json::to_string(&me)?).as_bytes()).await?;
    let in_flight = (1..=3).map(|balancer| (balancer, Arc::new(()))).collect();
    let app = Arc::new(App { index: harness.read_u64().await?, fails: flaw == Some(Flaw::Fails), in_flight });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let app = Arc::clone(&app);
            let service = service_fn(move |request| Arc::clone(&app).respond(request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    let lifetime = match flaw {
        _ if variable(CRASHES)?.parse()? => CRASH_AFTER,
        Some(Flaw::Crashes) => CRASH_AFTER,
        Some(Flaw::CrashesLate) => LATE_CRASH_AFTER,
        _ => Duration::MAX,
    };
    if tokio::time::timeout(lifetime, harness.read_u8()).await.is_err() {
        harness.write_all(b"crash\n").await?;
        anyhow::bail!("this release crashes");
    }
    Ok(())
}

struct App {
    index: u64,
    fails: bool,
    /// Each request in progress holds a reference to the value of its balancer.
    in_flight: HashMap<u64, Arc<()>>,
}

impl App {
    async fn respond(
        self: Arc<Self>,
        request: http::Request<Incoming>,
    ) -> Result<http::Response<Full<Bytes>>, Infallible> {
        let number = |name| request.headers().get(name)?.to_str().ok()?.parse::<u64>().ok();
        let slot = number(BALANCER).and_then(|balancer| self.in_flight.get(&balancer).cloned());
        let in_flight = slot.as_ref().map_or(0, |slot| Arc::strong_count(slot) - 1);
        let (work_ms, fails) = (number(WORK_MS), self.fails && request.uri().path() != "/health");
        drop(request.into_body().collect().await);
        if let Some(work_ms) = work_ms {
            sleep(Duration::from_millis(work_ms)).await;
        }
        let response = http::Response::builder().status(if fails { 500 } else { 200 });
        let response = response.header(COPY, self.index).header(IN_FLIGHT, in_flight);
        Ok(response.body(Full::new(Bytes::from_static(b"done"))).expect("the response is valid"))
    }
}

/// A change to the list of copies. Its second argument is the present time.
pub(super) type Change<'a> = &'a mut dyn FnMut(&mut Vec<Process>, u64);

/// Passes the start and the end of each copy to `record`.
pub(super) async fn record_copies(
    listener: TcpListener,
    record: impl Fn(Change<'_>) + Clone + Send + Sync + 'static,
) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(record_copy(BufReader::new(stream), record.clone()));
    }
}

async fn record_copy(mut stream: BufReader<TcpStream>, record: impl Fn(Change<'_>)) {
    let (mut line, mut index) = (String::new(), 0);
    drop(stream.read_line(&mut line).await);
    // A copy may be killed at any moment.
    let Ok(copy) = serde_json::from_str::<Process>(&line) else { return };
    record(&mut |copies, started| {
        index = copies.len();
        copies.push(Process { started, ..copy.clone() });
    });
    drop(stream.write_u64(index as u64).await);
    let has_crashed = stream.read_line(&mut line).await.is_ok_and(|bytes| bytes > 0);
    record(&mut |copies, now| {
        copies[index].ended = Some(now);
        copies[index].has_crashed = has_crashed;
    });
}
