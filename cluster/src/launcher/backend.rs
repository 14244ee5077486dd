//! The sample backend: a small HTTP service for demos and tests that registers itself through `flux`.
//!
//! ```text
//! backend.rs      arguments and startup
//! routes.rs       request handlers
//! release.rs      the same handlers as a program for `registryctl run`
//! fault.rs        slowness, errors and hangs on demand
//! metrics.rs      Prometheus metrics
//! ```

pub(crate) mod fault;
mod metrics;
pub(crate) mod release;
mod routes;

use std::{
    io,
    net::SocketAddr,
    process::ExitCode,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context as _, Result};
use flux::{Client, Instance};
use flux_runtime::Lines;
use tokio::net::{TcpListener, lookup_host};
use tokio_util::sync::CancellationToken;
use tracing::info;

use metrics::Metrics;

/// Time for balancers to confirm the drain. It is short, so that a demo with an open stream or a killed balancer stops
/// promptly.
const DRAIN_DEADLINE: Duration = Duration::from_secs(3);
/// Time for in-flight requests to finish before their connections are closed.
const IN_FLIGHT_GRACE: Duration = Duration::from_secs(4);

/// Arguments of the sample backend. The environment variables are the same as the SDK's, including its credentials.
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
    let instance = instance(&args, http.local_addr()?.port(), scrape.local_addr()?.port());
    let client = Client::builder(&args.registry)
        .credentials_from_env()
        .name(&instance.id)
        .metrics(&metrics.registry)
        .build()?;
    info!(instance = instance.id, http = %http.local_addr()?, metrics = %scrape.local_addr()?, "listening");

    let (stopping, ended) = (CancellationToken::new(), CancellationToken::new());
    let state = routes::Shared {
        instance: instance.id.as_str().into(),
        metrics,
        stopping: stopping.clone(),
        fault: fault::Switch::default(),
    };
    let scraping = tokio::spawn(flux::serve_router(
        scrape,
        routes::scrape(state.clone()),
        ended.clone(),
        Duration::ZERO,
    ));
    client
        .serve(instance, routes::service(state))
        .listener(http)
        .shutdown_on(async move {
            signals.next().await;
        })
        .on_stop(move || stopping.cancel())
        .deadline(DRAIN_DEADLINE)
        .grace(IN_FLIGHT_GRACE)
        .await
        .context("the registry rejected this instance")?;
    ended.cancel();
    scraping.await.context("the metrics server failed")?;
    info!("stopped");
    Ok(())
}

fn instance(args: &Args, port: u16, metrics_port: u16) -> Instance {
    Instance::new(&args.service, &args.host, port)
        .id(format!("{}-{}-{port}", args.service, args.host))
        .url(format!("http://{}:{port}", args.host))
        .health_path("/health")
        .ttl(Duration::from_millis(args.ttl_ms))
        .weight(args.weight)
        .version(&args.version)
        .meta("metrics_port", metrics_port.to_string())
}

async fn bind(host: &str, port: u16) -> Result<TcpListener> {
    let address: SocketAddr = lookup_host((host, port))
        .await
        .with_context(|| format!("cannot resolve {host}"))?
        .next()
        .with_context(|| format!("{host} has no address"))?;
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
}
