//! Serves an axum router through the whole life of an instance.

pub(crate) mod accept;
mod exporter;

use std::fmt;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::IntoResponse;
use flux_input::command;
use flux_records::deadline::{DEADLINE_KEY, DrainDeadline};
use http::{StatusCode, header::USER_AGENT};
use socket2::SockRef;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::instances::registration::deadline;
use crate::log::{info, warn};
use crate::rotation::HEALTH_PATH;
use crate::{
    BarrierOutcome, BarrierReport, Client, Error, Instance, Registration, WEIGHT_DEFAULT, asked_to_end,
};

/// The default of [`Serve::grace`].
const GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// The length of the listen queue. After a pause, all callers release their held requests at the same time, and Linux
/// resets some of the connections that overflow the queue.
const BACKLOG: i32 = 4_096;

/// How the `User-Agent` starts in the health checks of balancers and of [`Client::discover`]. The path does not identify a
/// check, because it may also be a page, such as `/`.
const CHECK_AGENTS: [&str; 2] = ["balancer-probe/", "flux-health-check"];

/// How long health checks still pass during a drain. Their failure then tells the callers that cannot reach the registry,
/// and a balancer that knows of the drain makes no checks. The delay lets the registry report a wait for `min_ready`.
const HEALTHY_DRAIN_TIME: Duration = Duration::from_secs(2);

/// How long a drain lasts that the registry does not carry out. A check every 5 s has then failed three times.
const CHECKED_DRAIN_TIME: Duration = Duration::from_secs(10);

/// When the drain began, not counting its wait for `min_ready`. It is `None` before the drain.
type DrainStart = watch::Sender<Option<Instant>>;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A server that registers itself and shuts down without failing a request. Created by [`Client::serve`]. Await it to
/// run it.
///
/// Handlers can extract the peer's address as [`ConnectInfo<SocketAddr>`](axum::extract::ConnectInfo). The server keeps up
/// to 4,096 connections open, and further clients wait in the listen queue. The headers of a request may have 64 KiB, and
/// must arrive within 10 s.
///
/// If a handler does not read an HTTP/1 request body, the server discards up to 64 MiB of it within 10 s, so that the
/// connection stays usable.
#[must_use = "a server does nothing until it is awaited"]
pub struct Serve {
    client: Client,
    instance: Instance,
    router: Router,
    listener: Option<TcpListener>,
    signal: BoxFuture<()>,
    on_stop: Box<dyn FnOnce() + Send>,
    deadline: DrainDeadline,
    grace: Duration,
    has_metrics: bool,
}

impl Client {
    /// Serves `router` over HTTP/1 and HTTP/2 as `instance`, until SIGTERM or Ctrl-C.
    ///
    /// The server listens on the instance's host and port, and then registers. Port 0 picks a free port. If the router
    /// has no route for the health check path, the server responds to it with 200. On the signal, it
    /// [drains](Registration::drain), finishes its requests and deregisters.
    ///
    /// If a [supervisor](Instance::supervised_address) has started the program for this port, the server only serves and
    /// answers health checks. The supervisor registers and drains it, with the settings of its own flags.
    ///
    /// ```no_run
    /// # use flux_client as flux;
    /// # use axum::{Router, routing::get};
    /// # async fn example(client: flux::Client) -> Result<(), flux::Error> {
    /// let app = Router::new().route("/", get(|| async { "hello\n" }));
    /// client.serve(flux::Instance::from_env()?, app).await
    /// # }
    /// ```
    ///
    /// It fails with [`Code::InvalidArgument`](crate::Code::InvalidArgument) if it cannot listen or the registry rejects
    /// the instance. An unavailable registry is logged and retried.
    pub fn serve(&self, instance: Instance, router: Router) -> Serve {
        Serve {
            client: self.clone(),
            deadline: deadline::of(&instance),
            instance,
            router,
            listener: None,
            signal: Box::pin(asked_to_end()),
            on_stop: Box::new(|| {}),
            grace: GRACE_DEFAULT,
            has_metrics: false,
        }
    }
}

impl Serve {
    /// Serves on `listener`, for example one on all interfaces, instead of the instance's host and port.
    pub fn listener(mut self, listener: TcpListener) -> Serve {
        self.listener = Some(listener);
        self
    }

    /// Shuts down when `signal` completes, instead of on SIGTERM or Ctrl-C.
    pub fn shutdown_on(mut self, signal: impl Future<Output = ()> + Send + 'static) -> Serve {
        self.signal = Box::pin(signal);
        self
    }

    /// Runs `action` when the drain has ended and the server stops accepting. Use it to close WebSockets and streams.
    pub fn on_stop(mut self, action: impl FnOnce() + Send + 'static) -> Serve {
        self.on_stop = Box::new(action);
        self
    }

    /// Sets how long open requests may take once the drain has begun. The default is the service's deadline, as for
    /// [`Registration::shutdown`]. A longer one is registered as the metadata `flux-deadline`, so that the balancers do
    /// not cut streams earlier.
    pub fn deadline(mut self, deadline: Duration) -> Serve {
        self.deadline = DrainDeadline(Some(deadline));
        self
    }

    /// Sets how long requests may still take after the drain, before their connections are closed. The default is 10 s.
    /// If a balancer has not confirmed the drain, they have at least the rest of the [deadline](Serve::deadline).
    pub fn grace(mut self, grace: Duration) -> Serve {
        self.grace = grace;
        self
    }

    /// Also serves the client's metrics for Prometheus, at `/metrics` on the port in `METRICS_PORT`. More exactly, that is
    /// the instance's metadata `metrics_port`, and nothing is served without it. A port that is in use is retried every second.
    pub fn with_metrics(mut self) -> Serve {
        self.has_metrics = true;
        self
    }

    async fn run(self) -> Result<(), Error> {
        let Serve { client, instance, router, listener, mut signal, on_stop, deadline, grace, has_metrics } =
            self;
        let (listener, ip, mut instance) = listen(listener, instance).await?;
        let _exporter = if has_metrics { exporter::start(&client, &instance, ip)? } else { None };
        if deadline.duration() > deadline::of(&instance).duration() {
            instance.metadata.extend(deadline.label().map(|label| (DEADLINE_KEY.to_owned(), label)));
        }
        let drain_start = DrainStart::new(None);
        let is_checked = Arc::<AtomicBool>::default();
        let is_supervised = instance.supervised_address().is_some();
        let mut router =
            with_health_check(router, &instance.health_path, drain_start.clone(), is_checked.clone());
        if is_supervised && !instance.health_path.is_empty() {
            // The supervisor does not know the instance's path.
            router = with_health_check(router, HEALTH_PATH, drain_start.clone(), is_checked.clone());
        }
        let (stop, stopped) = oneshot::channel();
        let stopped = async move { stopped.await.unwrap_or(grace) };
        let serving = tokio::spawn(accept::serve_until(listener, router, stopped));
        if is_supervised {
            warn_of_dropped_settings(&instance);
            // The supervisor sends the signal after its drain.
            signal.await;
            let _ = stop.send(grace);
            on_stop();
            let _ = serving.await;
            return Ok(());
        }
        // The server may have requests already, so a refusal shuts it down as the signal does.
        let outcome = tokio::select! {
            biased;
            () = &mut signal => Ok(None),
            registration = client.register(instance) => registration.map(Some),
        };
        let registration = outcome.as_ref().ok().and_then(Option::as_ref);
        if let Some(registration) = registration {
            tokio::select! {
                biased;
                () = &mut signal => {}
                () = log_readiness(registration) => signal.await,
            }
        }
        let began = Instant::now();
        drain_start.send_replace(Some(began));
        let report = match registration {
            Some(registration) => drain(&client, registration, deadline, &drain_start).await,
            None => None,
        };
        // Without the registry, only the failing health checks turn the callers away. Even an instance that has never
        // registered may get the requests of a predecessor at its address.
        if report.is_none() && is_checked.load(Ordering::Relaxed) {
            tokio::time::sleep_until(began + CHECKED_DRAIN_TIME.min(deadline.duration())).await;
        }
        let time_left = match report {
            Some(report) if report.is_confirmed() && report.lost.is_empty() => Duration::ZERO,
            // A balancer may still have requests open.
            _ => deadline.duration().saturating_sub(began.elapsed()),
        };
        info!("stopping");
        let _ = stop.send(grace.max(time_left));
        on_stop();
        // Keep the lease until the requests in flight have finished.
        let _ = serving.await;
        if let Some(registration) = registration
            && registration.deregister().await.is_ok()
        {
            info!("deregistered");
        }
        outcome.map(drop)
    }
}

impl IntoFuture for Serve {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for Serve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serve").field("instance", &self.instance).finish_non_exhaustive()
    }
}

/// Names the supervisor's flags for what the program has set on an instance that it does not register.
fn warn_of_dropped_settings(instance: &Instance) {
    let Instance { health_path, weight, zone, version, tags, metadata, .. } = instance;
    let mut flags = Vec::from_iter(metadata.iter().map(|(key, value)| match key.as_str() {
        DEADLINE_KEY => command!("--deadline {}", value.replace(' ', "")),
        _ => command!("--meta {}={}", key, value),
    }));
    flags.extend(tags.iter().map(|tag| command!("--tag {}", tag)));
    flags.extend((*weight != WEIGHT_DEFAULT).then(|| format!("--weight {weight}")));
    for (flag, value) in [("health-path", health_path), ("zone", zone), ("version", version)] {
        flags.extend((!value.is_empty()).then(|| command!("--{} {}", flag, value)));
    }
    if !flags.is_empty() {
        warn!(
            "the supervisor registers this program, so these settings apply only as flags of `registryctl run` or `install`: {}",
            flags.join(" ")
        );
    }
}

/// Drains the instance. Returns `None` if the registry has not given a result.
async fn drain(
    client: &Client,
    registration: &Registration,
    deadline: DrainDeadline,
    drain_start: &DrainStart,
) -> Option<BarrierReport> {
    let on_report = |report: &BarrierReport| {
        if report.outcome == BarrierOutcome::BudgetNotMet {
            drain_start.send_replace(Some(Instant::now()));
        }
    };
    let wait = |time| registration.drain(time, on_report);
    let result =
        deadline::drain_within(&client.dispatcher, &registration.instance().service, deadline, wait).await;
    match &result {
        Ok(report) if report.unconfirmed.is_empty() => info!("drained: {report}"),
        Ok(report) => warn!("the drain timed out: {report}"),
        Err(error) => warn!(%error, "failed to drain"),
    }
    result.ok()
}

/// Binds the instance's address unless there is a listener, and fills in the port if the instance has none. It also
/// returns the address that the listener has.
async fn listen(
    listener: Option<TcpListener>,
    mut instance: Instance,
) -> Result<(TcpListener, IpAddr, Instance), Error> {
    let Instance { service, host, port, .. } = instance.clone();
    let local =
        instance.supervised_address().map_or_else(|| host.clone(), |address| address.ip().to_string());
    let failed = |error| Error::invalid(format!("cannot listen on host {local:?}, port {port}: {error}"));
    let listener = match listener {
        Some(listener) => listener,
        None => {
            let listener = TcpListener::bind((local.as_str(), port)).await.map_err(failed)?;
            SockRef::from(&listener).listen(BACKLOG).map_err(failed)?;
            listener
        }
    };
    let bound = listener.local_addr().map_err(failed)?;
    if port == 0 {
        instance.port = bound.port();
        let (before, after) =
            (Instance::new(&service, &host, 0), Instance::new(&service, &host, instance.port));
        if instance.id == before.id {
            instance.id = after.id;
        }
        if instance.url == before.url {
            instance.url = after.url;
        }
    }
    Ok((listener, bound.ip(), instance))
}

/// Responds with 200 to health checks for which the router has no route, and with 503 to flux's own after [`HEALTHY_DRAIN_TIME`].
/// The first of flux's own sets `is_checked`.
fn with_health_check(
    router: Router,
    path: &str,
    drain_start: DrainStart,
    is_checked: Arc<AtomicBool>,
) -> Router {
    let path = if path.is_empty() { HEALTH_PATH } else { path };
    let path: Arc<str> = path.split('?').next().unwrap_or(path).into();
    router.layer(middleware::from_fn(move |request: Request, next: Next| {
        let is_check = request.uri().path() == &*path;
        let agent =
            request.headers().get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let is_own_check = CHECK_AGENTS.iter().any(|known| agent.starts_with(known));
        if is_own_check {
            is_checked.store(true, Ordering::Relaxed);
        }
        let fails = is_own_check && drain_start.borrow().is_some_and(|at| at.elapsed() > HEALTHY_DRAIN_TIME);
        async move {
            if fails {
                return (StatusCode::SERVICE_UNAVAILABLE, "shutting down\n").into_response();
            }
            let response = next.run(request).await;
            if is_check && response.status() == StatusCode::NOT_FOUND {
                "ok\n".into_response()
            } else {
                response
            }
        }
    }))
}

async fn log_readiness(registration: &Registration) {
    match registration.ready().await {
        Ok(report) => info!("ready: {report}"),
        Err(error) => warn!(%error, "the balancers have not confirmed that the instance is ready"),
    }
}
