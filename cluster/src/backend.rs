//! The sample backend: a small HTTP service for demos and tests that registers itself through `flux`.
//!
//! ```text
//! backend.rs      arguments, startup and graceful shutdown
//! serve.rs        the accept loop
//! routes.rs       request handlers
//! metrics.rs      Prometheus metrics
//! request_log.rs  the log of received requests
//! ```

mod metrics;
mod request_log;
mod routes;
mod serve;

use std::{
    io,
    net::SocketAddr,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context as _, Result};
use flux::{Client, Instance, Registration, ShutdownOptions, Status};
use flux_runtime::Lines;
use tokio::{
    net::{TcpListener, lookup_host},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{info, warn};

use metrics::Metrics;
use request_log::RequestLog;

/// Time for balancers to see the draining status before the backend stops accepting connections.
const DRAIN: Duration = Duration::from_millis(500);
/// Time for in-flight requests to finish before their connections are closed.
const IN_FLIGHT_GRACE: Duration = Duration::from_secs(4);
/// Timeout of each registry call during shutdown. If the registry is unreachable, the lease expires instead.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of the sample backend. The environment variables are the same as the SDK's.
#[derive(Clone, Debug, clap::Parser)]
#[command(name = "backend", about = "A sample service that registers itself")]
pub struct Args {
    /// Service name to register.
    #[arg(long, env = "SERVICE_NAME", default_value = "hello")]
    pub service: String,
    /// Host to listen on and to register.
    #[arg(long, default_value = "127.0.0.1")]
    pub host: String,
    /// Port for requests; 0 picks a free port.
    #[arg(long, env = "PORT", default_value_t = 8082)]
    pub port: u16,
    /// Port for /metrics; 0 picks a free port.
    #[arg(long, env = "METRICS_PORT", default_value_t = 9092)]
    pub metrics_port: u16,
    /// URLs of registry nodes, separated by commas.
    #[arg(long, env = "REGISTRY_URL", default_value = "http://127.0.0.1:8081", value_delimiter = ',')]
    pub registry: Vec<String>,
    /// Lease TTL in milliseconds; at least 3000.
    #[arg(long, default_value_t = 10_000)]
    pub ttl_ms: u64,
    /// Load-balancing weight, relative to the other instances.
    #[arg(long, default_value_t = 100)]
    pub weight: u32,
    /// Version to register.
    #[arg(long, default_value = "")]
    pub version: String,
    /// Append a JSON line to this file for each request that has an `x-request-id` header.
    #[arg(long)]
    pub received: Option<PathBuf>,
}

/// Serves requests until SIGTERM or SIGINT, then drains and deregisters so that no request fails.
pub fn main(args: Args) -> ExitCode {
    let stderr = Mutex::new(Lines::new(io::stderr()));
    tracing_subscriber::fmt().with_writer(stderr).with_ansi(false).with_target(false).init();
    flux_runtime::log_panics();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.context("cannot create the async runtime").and_then(|runtime| runtime.block_on(run(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> Result<()> {
    let mut signals = flux_runtime::shutdown_signals().context("cannot install signal handlers")?;
    let metrics = Arc::new(Metrics::new()?);
    let http = bind(&args.host, args.port).await?;
    let scrape = bind(&args.host, args.metrics_port).await?;
    let instance = instance(&args, http.local_addr()?.port());
    let client = Client::builder(&args.registry).name(&instance.id).metrics(&metrics.registry).build()?;
    info!(instance = instance.id, http = %http.local_addr()?, metrics = %scrape.local_addr()?, "listening");

    let (tasks, stopping, ended) = (TaskTracker::new(), CancellationToken::new(), CancellationToken::new());
    let received = args.received.as_deref().map(RequestLog::open).transpose()?;
    let state = routes::Shared {
        instance: instance.id.as_str().into(),
        metrics,
        received: received.map(Arc::new),
        stopping: stopping.clone(),
    };
    let serving =
        tasks.spawn(serve::serve(http, routes::service(state.clone()), stopping.clone(), IN_FLIGHT_GRACE));
    tasks.spawn(serve::serve(scrape, routes::scrape(state), ended.clone(), Duration::ZERO));
    tasks.close();

    let registration = tokio::select! {
        registration = client.register(instance) => Some(registration.context("the registry rejected this instance")?),
        _ = signals.next() => None,
    };
    if let Some(registration) = &registration {
        signals.next().await;
        start_draining(registration).await;
    }
    info!("stopping");
    stopping.cancel();
    // Keep the lease until all in-flight requests have finished.
    serving.await.context("the server task failed")?;
    if let Some(registration) = &registration {
        deregister(registration).await;
    }
    ended.cancel();
    tasks.wait().await;
    info!("stopped");
    Ok(())
}

fn instance(args: &Args, port: u16) -> Instance {
    Instance::new(&args.service, &args.host, port)
        .id(format!("{}-{}-{port}", args.service, args.host))
        .url(format!("http://{}:{port}", args.host))
        .health_path("/health")
        .ttl(Duration::from_millis(args.ttl_ms))
        .weight(args.weight)
        .version(&args.version)
}

async fn bind(host: &str, port: u16) -> Result<TcpListener> {
    let address: SocketAddr = lookup_host((host, port))
        .await
        .with_context(|| format!("cannot resolve {host}"))?
        .next()
        .with_context(|| format!("{host} has no address"))?;
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
}

async fn start_draining(registration: &Registration) {
    match timeout(REGISTRY_TIMEOUT, registration.set_status(Status::Draining)).await {
        Ok(Ok(())) => tokio::time::sleep(DRAIN).await,
        Ok(Err(error)) => warn!(%error, "failed to set the status to draining"),
        Err(_) => warn!("failed to set the status to draining: the registry call timed out"),
    }
}

async fn deregister(registration: &Registration) {
    match timeout(REGISTRY_TIMEOUT, registration.shutdown(ShutdownOptions::default())).await {
        Ok(Ok(())) => info!("deregistered"),
        Ok(Err(error)) => warn!(%error, "failed to deregister; the lease will expire instead"),
        Err(_) => warn!("failed to deregister: the registry call timed out; the lease will expire instead"),
    }
}
