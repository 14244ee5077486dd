//! Keeps the certificate of a node with `--tls-ca-key` valid. The TLS configuration follows the file by itself.

use std::time::Duration;

use flux_input::command;
use flux_tls::{
    KeyFiles,
    issue::{Renewal, Renewed, TUNNEL_NAMES},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::cli::Args;

/// The interval between checks of the certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The interval between errors in the log while renewals fail. The first attempt leaves four months.
const ERROR_INTERVAL: Duration = Duration::from_hours(1);

/// Returns what the node renews, if it holds its CA's key.
pub fn of(args: &Args) -> Option<Renewal> {
    let security = &args.security;
    let authority = KeyFiles { cert: security.tls_ca.clone()?, key: security.tls_ca_key.clone()? };
    let mut hosts = match &args.advertise {
        Some(host) => vec![host.trim().trim_end_matches('/').to_owned()],
        None => vec![args.rest.ip().to_string(), args.grpc.ip().to_string()],
    };
    hosts.extend(TUNNEL_NAMES.map(String::from));
    hosts.extend_from_slice(&security.tls_names);
    Some(Renewal { authority, identity: security.tls_files(args.id)?.identity, node_id: args.id, hosts })
}

/// Renews the certificate before it is first loaded, because it may have expired while the node was off. After a
/// failure, returns the text to add to the error of an unusable certificate.
pub fn at_start(args: &Args) -> Option<String> {
    match of(args)?.run() {
        Ok(None) => None,
        Ok(Some(renewed)) => {
            flux_runtime::log_to_stderr(args.log_format);
            log(&renewed);
            None
        }
        Err(error) => Some(format!(
            ". This node cannot renew its certificate ({error}). If the clock is right, copy that file from another node, \
             or rejoin: run `{remove}` and `registryctl invite` on another host, and then `registryctl join INVITATION` on \
             this one",
            remove = command!("registryctl hosts remove {}", args.name.as_deref().unwrap_or("NAME")),
        )),
    }
}

/// Renews the certificate whenever that is due, until `stop` is cancelled.
pub async fn run(renewal: Renewal, stop: CancellationToken) {
    let mut reported: Option<Instant> = None;
    while stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await.is_some() {
        let renewal = renewal.clone();
        match spawn_blocking(move || renewal.run()).await {
            Ok(Ok(Some(renewed))) => log(&renewed),
            Ok(Err(error)) if reported.is_none_or(|at| at.elapsed() >= ERROR_INTERVAL) => {
                error!(%error, "cannot renew this node's certificate");
                reported = Some(Instant::now());
            }
            _ => {}
        }
    }
}

fn log(renewed: &Renewed) {
    let expires = humantime::format_rfc3339_seconds(renewed.not_after);
    info!(%expires, "renewed this node's certificate, because {}", renewed.reason);
}
