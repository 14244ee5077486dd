//! Opens the client listeners and the admin socket at startup, or takes them over from systemd or from the process that
//! is replaced.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use anyhow::Context;
use tokio::net::TcpListener;
use tracing::info;

use super::activation;
use super::upgrade::{self, Predecessor, Sockets};
use crate::config::Config;
use crate::net::listeners::Listeners;

/// Returns the client listeners, the admin listener, and the process that this one replaces, if any.
pub async fn open(config: &Config) -> anyhow::Result<(Arc<Listeners>, TcpListener, Option<Predecessor>)> {
    let listeners = Arc::new(Listeners::new(config.workers));
    let Some((mut predecessor, Sockets { listeners: inherited, mut admin, tickets })) = upgrade::inherit()?
    else {
        let passed = activation::take(config)?;
        if passed.listeners.is_empty() {
            listeners.change(&config.listeners)?;
        } else {
            info!(sockets = passed.listeners.len(), "using the sockets that systemd passed");
            listeners.inherit(passed.listeners, &config.listeners)?;
            listeners.listen()?;
            listeners.claim();
        }
        return Ok((listeners, admin_listener(config.admin, passed.admin).await?, None));
    };
    listeners.automatic().tickets.import(&tickets);
    predecessor.adopted = listeners.inherit(inherited, &config.listeners)?;
    let inherited = if admin.serves(config.admin) { admin.fds.pop() } else { None };
    Ok((listeners, admin_listener(config.admin, inherited).await?, Some(predecessor)))
}

async fn admin_listener(address: SocketAddr, inherited: Option<OwnedFd>) -> anyhow::Result<TcpListener> {
    let listener = match inherited {
        Some(fd) => TcpListener::from_std(fd.into()),
        None => TcpListener::bind(address).await,
    };
    listener.with_context(|| format!("cannot listen on {address} for admin"))
}
