//! Serves a client's metrics on a port of their own.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::time::Duration;

use axum::{Router, routing::get};
use http::{StatusCode, header::CONTENT_TYPE};
use prometheus::{Registry, TEXT_FORMAT, TextEncoder};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::accept;
use crate::env::METRICS_PORT_KEY;
use crate::log::{info, warn};
use crate::{Client, Error, Instance};

/// The pause between two attempts to open the port.
const BIND_PAUSE: Duration = Duration::from_secs(1);

/// Serves `/metrics` at `ip` until the result is dropped. Returns `None` if the instance names no port for it.
pub(super) fn start(
    client: &Client,
    instance: &Instance,
    ip: IpAddr,
) -> Result<Option<AbortOnDropHandle<()>>, Error> {
    let Some(text) = instance.metadata.get(METRICS_PORT_KEY) else { return Ok(None) };
    let port = text.trim().parse().map(NonZeroU16::get).ok().filter(|port| *port != instance.port);
    let port = port.ok_or_else(|| {
        Error::invalid(format!(
            "invalid METRICS_PORT {text:?}: expected a port from 1 to 65535 that differs from PORT"
        ))
    })?;
    let registry = Registry::new();
    client.dispatcher.metrics.expose(&registry)?;
    let scrape = async move || match TextEncoder::new().encode_to_string(&registry.gather()) {
        Ok(text) => Ok(([(CONTENT_TYPE, TEXT_FORMAT)], text)),
        Err(error) => Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
    };
    let router = Router::new().route("/metrics", get(scrape));
    Ok(Some(AbortOnDropHandle::new(tokio::spawn(async move {
        let listener = bind(SocketAddr::new(ip, port)).await;
        accept::serve_until(listener, router, std::future::pending()).await;
    }))))
}

/// Retries without a limit. During a deploy, the old copy has the port until this one serves.
async fn bind(address: SocketAddr) -> TcpListener {
    let mut logged: Option<ErrorKind> = None;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                info!("serving metrics at http://{address}/metrics");
                return listener;
            }
            Err(error) => {
                if logged.replace(error.kind()) != Some(error.kind()) {
                    warn!(%address, %error, "cannot open the metrics port yet, retrying");
                }
            }
        }
        tokio::time::sleep(BIND_PAUSE).await;
    }
}
