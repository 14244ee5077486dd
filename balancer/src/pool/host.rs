//! A host name and its addresses. The control thread resolves the name, and workers and probes read the result.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// The result of resolving a name: its addresses, with port 0, or the reason that it has none.
pub type Resolution = Result<Arc<[SocketAddr]>, String>;

/// A host name. All endpoints on that host share one value.
#[derive(Debug)]
pub struct Host {
    /// The name, in lower case.
    pub name: String,
    /// Requests a lookup before the addresses expire.
    pub refresh: Notify,
    /// Cancelled when no endpoint needs the name any more.
    pub unused: CancellationToken,
    /// `None` until the first lookup ends.
    resolution: watch::Sender<Option<Resolution>>,
}

impl Host {
    /// Creates a host that has not been resolved.
    pub fn new(name: &str) -> Host {
        Host {
            name: name.to_owned(),
            refresh: Notify::new(),
            unused: CancellationToken::new(),
            resolution: watch::Sender::new(None),
        }
    }

    /// Returns the last addresses that the name had, if it ever had any.
    pub fn addresses(&self) -> Option<Arc<[SocketAddr]>> {
        self.resolution.borrow().clone()?.ok()
    }

    /// Whether the first lookup is still running.
    pub fn is_pending(&self) -> bool {
        self.resolution.borrow().is_none()
    }

    /// Returns the current resolution. Waits only for the first lookup.
    pub async fn resolution(&self) -> Resolution {
        let mut receiver = self.resolution.subscribe();
        let resolution = receiver.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        resolution.expect("the sender lives as long as the host")
    }

    /// Stores the result of a lookup. A failure does not replace known addresses.
    pub fn set(&self, resolution: Resolution) {
        if resolution.is_ok() || self.addresses().is_none() {
            self.resolution.send_replace(Some(resolution));
        }
    }
}
