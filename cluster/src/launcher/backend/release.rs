//! A release of the sample service for `registryctl run`: it neither registers itself nor handles signals.

use std::{process::ExitCode, sync::Arc};

use anyhow::Result;
use axum::{Router, http::StatusCode, routing::get};
use tokio_util::sync::CancellationToken;

use super::{bind, fault, metrics::Metrics, routes};
use crate::launcher::output::note;

/// Arguments of a sample release.
#[derive(Debug, clap::Parser)]
#[command(name = "release", about = "A sample release for `registryctl run --follow`")]
pub(crate) struct Args {
    /// Host to listen on.
    #[arg(long, default_value = "127.0.0.1")]
    host: String,
    /// Port for requests.
    #[arg(long, env = "PORT")]
    port: u16,
    /// The version of this release.
    #[arg(long, env = "FLUX_VERSION")]
    version: String,
    /// The version that passes its health check and responds with 500 to everything else.
    #[arg(long, value_name = "VERSION")]
    broken: Option<String>,
}

/// Serves requests until the process is killed.
pub(crate) fn main(args: Args) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    if let Err(error) = runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(serve(args)))
    {
        note(&format!("error: {error:#}"));
    }
    ExitCode::FAILURE
}

async fn serve(args: Args) -> Result<()> {
    let router = match args.broken == Some(args.version) {
        true => Router::new()
            .route("/health", get(|| async { "ok\n" }))
            .fallback(|| async { (StatusCode::INTERNAL_SERVER_ERROR, "this release is broken\n") }),
        false => routes::service(routes::Shared {
            instance: format!("release-{}-{}", args.host, args.port).into(),
            metrics: Arc::new(Metrics::new()?),
            stopping: CancellationToken::new(),
            fault: fault::Switch::default(),
        }),
    };
    Ok(axum::serve(bind(&args.host, args.port).await?, router).await?)
}
