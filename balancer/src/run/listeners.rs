//! Applies changes of the listener configuration while the balancer runs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::config::Error;
use crate::control::tcp_ports::OpenPorts;
use crate::net::listeners::Listeners;
use crate::reload::{ApplyListeners, Reloader};

/// Holds back reloads during an upgrade, because closing a shared listener would block it for the other process too.
#[derive(Default)]
pub struct ReloadGate(Mutex<GateState>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum GateState {
    #[default]
    Open,
    Paused,
    /// Paused, and a reload has been refused.
    Pending,
}

impl ReloadGate {
    /// Refuses reloads from now on. Waits for a change of listeners that is in progress.
    pub fn pause(&self) {
        *self.state() = GateState::Paused;
    }

    /// Allows reloads again, and repeats one that was refused.
    pub fn resume(&self, reloader: &Arc<Reloader>) {
        let before = std::mem::take(&mut *self.state());
        if before == GateState::Pending {
            let reloader = reloader.clone();
            // `reload` logs its own errors.
            tokio::spawn(async move { reloader.reload().await });
        }
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the callback that opens and closes listeners on reload. It fails once `stop_accepting` is cancelled.
pub fn updater(
    listeners: Arc<Listeners>,
    gate: Arc<ReloadGate>,
    stop_accepting: CancellationToken,
) -> ApplyListeners {
    Box::new(move |wanted| {
        if stop_accepting.is_cancelled() {
            // The workers would not accept on a new address, and the replacement process could not bind it.
            return Err(Error::Value("cannot reload while the balancer is draining".into()));
        }
        let mut gate = gate.state();
        if *gate != GateState::Open {
            *gate = GateState::Pending;
            return Err(Error::Value("cannot reload during an upgrade; try again when it has ended".into()));
        }
        let changed = listeners.change(wanted);
        let changed = changed.map_err(|e| Error::Value(format!("{:#}", anyhow::Error::from(e))))?;
        changed.opened.iter().for_each(|url| info!(%url, "listener opened"));
        changed.closed.iter().for_each(|url| info!(%url, "listener closed"));
        Ok(())
    })
}

/// Returns the callback that opens and closes the TCP ports of internal services. It waits for the same reasons as a reload.
pub fn port_opener(
    listeners: Arc<Listeners>,
    gate: Arc<ReloadGate>,
    stop_accepting: CancellationToken,
) -> OpenPorts {
    Box::new(move |cluster_id, ports| {
        let gate = gate.state();
        (*gate == GateState::Open && !stop_accepting.is_cancelled())
            .then(|| listeners.set_tcp_ports(cluster_id, ports))
    })
}
