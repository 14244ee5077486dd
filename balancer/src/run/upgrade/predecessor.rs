//! The new process's handle to the old one.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::protocol::{GO, OFFER_VARIABLE, Offer, Ready};
use crate::admin::Admin;
use crate::net::listeners::{ListenerSockets, Listeners};
use crate::pool::Entry;
use crate::run::inherited;

/// How long to wait for the first health checks. It exceeds their default timeout, and clients do not wait meanwhile.
const PROBES_TIMEOUT: Duration = Duration::from_secs(3);
const PROBES_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait for the registry before using the saved catalog. The old process may not have noticed that the registry
/// is back.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(2);

const CANCELLED: &str = "the previous process has cancelled the upgrade or exited";

/// The sockets of the old process.
pub struct Sockets {
    pub listeners: Vec<ListenerSockets<OwnedFd>>,
    pub admin: ListenerSockets<OwnedFd>,
    /// The secrets of their clients' session tickets.
    pub tickets: Vec<u8>,
}

/// The process that this one replaces.
pub struct Predecessor {
    channel: UnixStream,
    needs_registry: bool,
    /// See [`Ready::adopted`].
    pub adopted: Vec<usize>,
}

/// Returns the old process and its sockets, if this process was started for an upgrade. Call it once.
pub fn inherit() -> anyhow::Result<Option<(Predecessor, Sockets)>> {
    let Some(offer) = std::env::var_os(OFFER_VARIABLE).filter(|offer| !offer.is_empty()) else {
        return Ok(None);
    };
    let invalid = || format!("{OFFER_VARIABLE} is reserved for upgrades and has an invalid value; unset it");
    let offer: Offer = serde_json::from_slice(offer.as_encoded_bytes()).ok().with_context(invalid)?;
    let take =
        |sockets: &ListenerSockets<_>| sockets.try_map(|&fd| inherited::take(fd)).with_context(invalid);
    let mut tickets = Vec::new();
    if let Some(pipe) = offer.tickets {
        File::from(inherited::take(pipe).with_context(invalid)?).read_to_end(&mut tickets)?;
    }
    let sockets = Sockets {
        tickets,
        listeners: offer.listeners.iter().map(take).collect::<anyhow::Result<_>>()?,
        admin: take(&offer.admin)?,
    };
    let channel = UnixStream::from_std(inherited::take(offer.channel).with_context(invalid)?.into())?;
    Ok(Some((Predecessor { channel, needs_registry: offer.needs_registry, adopted: Vec::new() }, sockets)))
}

impl Predecessor {
    /// Waits until this process can serve requests. The old process limits the wait.
    pub async fn wait_until_ready(&mut self, admin: &Admin) -> anyhow::Result<()> {
        tokio::select! {
            () = can_serve(admin, self.needs_registry) => Ok(()),
            _ = self.channel.read_u8() => bail!(CANCELLED),
        }
    }

    /// Reports to the old process that this one is ready, and returns when it may start accepting.
    pub async fn take_over(&mut self, listeners: &Listeners) -> anyhow::Result<()> {
        listeners.listen()?;
        let line = serde_json::to_string(&Ready { adopted: self.adopted.clone() })? + "\n";
        let is_sent = self.channel.write_all(line.as_bytes()).await.is_ok();
        anyhow::ensure!(is_sent && self.channel.read_u8().await.is_ok_and(|byte| byte == GO), CANCELLED);
        listeners.claim();
        Ok(())
    }
}

/// Waits for a catalog and its health checks. A saved catalog is enough only if the old process has no registry either.
/// Otherwise a wrong registry URL would replace current endpoints with ones that never change.
async fn can_serve(admin: &Admin, needs_registry: bool) {
    if needs_registry {
        admin.discovery.received().await;
    } else if timeout(REGISTRY_TIMEOUT, admin.discovery.received()).await.is_err() {
        admin.discovery.known().await;
    }
    let is_probed = || !admin.table.load().entries().any(Entry::awaits_check);
    let probed = async {
        while !is_probed() {
            sleep(PROBES_POLL_INTERVAL).await;
        }
    };
    let _ = timeout(PROBES_TIMEOUT, probed).await;
}
