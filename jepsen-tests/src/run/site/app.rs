//! The program of a site's services, and the harness's record of its copies.
//!
//! A copy keeps a connection to the harness, which therefore sees when the copy starts to listen, which requests it
//! receives, and when it ends. A supervised copy does not handle SIGTERM, so a request fails if the copy is stopped
//! before it has drained. A copy of `mail` leaves its registration and its shutdown to `Client::serve`.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::body::Body;
use axum::routing::any;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::site_log::{Delivery, Edit, Flaw, NEW_HOST, Process, Role, Service, SiteLog};

mod handler;

use handler::{CRASH, Handler};

pub(super) const GENERATION: &str = "TEST_GENERATION";
const CRASHES: &str = "TEST_CRASHES";
/// After a pause, all callers release their held requests at once, and Linux resets some of those that overflow the listen queue.
const BACKLOG: u32 = 4_096;
const SLOW_START: Duration = Duration::from_secs(4);
const CRASH_AFTER: Duration = Duration::from_millis(2_500);
const LATE_CRASH_AFTER: Duration = Duration::from_secs(8);
/// The deadline for the drain of `mail`. With its requests, it ends before the harness would kill the copy.
const MAIL_DEADLINE: Duration = Duration::from_secs(15);

/// The arguments of the program.
#[derive(Debug, clap::Args)]
pub struct Args {
    harness: SocketAddr,
    service: String,
    host: u8,
    release: String,
    #[arg(long)]
    one_worker: bool,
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
        hung: None,
    };
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::UNSPECIFIED, me.port).into())?;
    let listener = socket.listen(BACKLOG)?;
    let mut harness = TcpStream::connect(args.harness).await?;
    harness.write_all(format!("{}\n", serde_json::to_string(&me)?).as_bytes()).await?;
    harness.set_nodelay(true)?;
    let (mut harness, reports) = harness.into_split();
    let balancers = [1, 2, 3, NEW_HOST].map(Role::Balancer);
    let handler = Arc::new(Handler {
        index: harness.read_u64().await? as usize,
        fails: flaw == Some(Flaw::Fails),
        workers: Semaphore::new(if args.one_worker { 1 } else { Semaphore::MAX_PERMITS }),
        in_flight: balancers.into_iter().chain([Role::Caller]).map(|via| (via, Arc::new(()))).collect(),
        harness: reports.into(),
    });
    if me.service == Service::Mail {
        let responder = Arc::clone(&handler);
        let respond = move |request: Request<Body>| async move {
            responder.respond(request).await.map_err(|_| StatusCode::BAD_REQUEST)
        };
        let router = Router::new().route("/", any(respond));
        let server = flux::Client::from_env()?.serve(flux::Instance::from_env()?, router);
        return match server.listener(listener).deadline(MAIL_DEADLINE).await {
            // The program ends on its own, so its callers get no drain.
            Err(error) if error.is_access_error() => handler.crash(&format!("error: {error}")).await,
            result => Ok(result?),
        };
    }
    tokio::spawn(accept(listener, Arc::clone(&handler)));
    let lifetime = match flaw {
        _ if variable(CRASHES)?.parse()? => CRASH_AFTER,
        Some(Flaw::Crashes) => CRASH_AFTER,
        Some(Flaw::CrashesLate) => LATE_CRASH_AFTER,
        _ => Duration::MAX,
    };
    if tokio::time::timeout(lifetime, harness.read_u8()).await.is_err() {
        handler.crash("this release crashes").await;
    }
    Ok(())
}

/// Serves HTTP/1 and HTTP/2. A query on a connection from the TCP port is an HTTP/1 request too.
async fn accept(listener: TcpListener, handler: Arc<Handler>) {
    while let Ok((stream, _)) = listener.accept().await {
        drop(stream.set_nodelay(true));
        let handler = Arc::clone(&handler);
        let service = service_fn(move |request: Request<Incoming>| {
            Arc::clone(&handler).respond(request.map(Body::new))
        });
        let server = auto::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection_with_upgrades(TokioIo::new(stream), service).into_owned());
    }
}

/// A change to the record of the run. Its second argument is the present time.
pub(super) type Change<'a> = &'a mut dyn FnMut(&mut SiteLog, u64);

/// Passes the start, the requests and the end of each copy to `record`.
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
    record(&mut |log, started| {
        index = log.copies.len();
        log.copies.push(Process { started, ..copy.clone() });
    });
    drop(stream.write_u64(index as u64).await);
    let mut lines = stream.lines();
    while let Ok(Some(line)) = lines.next_line().await {
        record(&mut |log, at| match line.parse() {
            Ok(id) => log.deliveries.entry(id).or_default().push(Delivery { copy: index, at }),
            Err(_) => log.copies[index].has_crashed = line == CRASH,
        });
    }
    record(&mut |log, now| log.copies[index].ended = Some(now));
}
