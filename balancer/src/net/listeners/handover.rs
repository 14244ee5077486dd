//! Passes listening sockets from one process to the next in an upgrade.
//!
//! The kernel resets the connections that are queued on a socket when its last descriptor closes. The new process
//! therefore keeps every socket of a listener, even if it has fewer workers. While two processes share a socket, neither
//! may block new connections on it when it stops.
//!
//! Sockets from systemd arrive the same way. systemd keeps them open across restarts, so they always count as shared. Each
//! listener has only one, and all workers accept from it.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde::{Deserialize, Serialize};
use socket2::SockRef;

use super::{BACKLOG, BindOptions, BoundListener, ListenError, Listeners, bound, overlap};
use crate::config::listeners::Listener;

/// The sockets of one listener, as descriptors of type `Fd`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListenerSockets<Fd> {
    /// The configured address, where port 0 means any free port.
    pub configured: SocketAddr,
    /// The bound address.
    pub address: SocketAddr,
    /// Whether the sockets leave IPv4 to another listener.
    pub ipv6_only: bool,
    /// Whether systemd holds the socket. If so, all descriptors refer to it.
    #[serde(default)]
    pub is_activated: bool,
    /// The internal service whose TCP port this is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_of: Option<String>,
    /// The sockets.
    pub fds: Vec<Fd>,
}

impl<Fd> ListenerSockets<Fd> {
    /// Converts the descriptors to another type.
    pub fn try_map<T>(&self, convert: impl FnMut(&Fd) -> io::Result<T>) -> io::Result<ListenerSockets<T>> {
        let ListenerSockets { configured, address, ipv6_only, is_activated, .. } = *self;
        let fds = self.fds.iter().map(convert).collect::<io::Result<_>>()?;
        Ok(ListenerSockets {
            configured,
            address,
            ipv6_only,
            is_activated,
            port_of: self.port_of.clone(),
            fds,
        })
    }

    /// Whether the sockets can serve the configured address `wanted`.
    pub fn serves(&self, wanted: SocketAddr) -> bool {
        !self.fds.is_empty() && (self.configured == wanted || self.address == wanted)
    }
}

/// A socket and its duplicate.
type WorkerSocket = (TcpListener, Arc<OwnedFd>);

/// The sockets of a bound listener.
pub(super) struct SocketSet {
    workers: usize,
    /// The sockets that workers have not taken yet. Socket `n` belongs to worker `n % workers`.
    unclaimed: Mutex<Vec<Option<WorkerSocket>>>,
    /// A second descriptor of each socket, for the control thread. It closes together with the worker's.
    duplicates: Vec<Weak<OwnedFd>>,
    is_shared: AtomicBool,
    /// See [`ListenerSockets::is_activated`].
    pub(super) is_activated: bool,
}

impl SocketSet {
    pub(super) fn new(
        sockets: Vec<TcpListener>,
        workers: usize,
        is_activated: bool,
    ) -> io::Result<SocketSet> {
        let (mut unclaimed, mut duplicates) = (Vec::new(), Vec::new());
        for socket in sockets {
            let duplicate = Arc::new(socket.as_fd().try_clone_to_owned()?);
            duplicates.push(Arc::downgrade(&duplicate));
            unclaimed.push(Some((socket, duplicate)));
        }
        Ok(SocketSet {
            workers,
            unclaimed: Mutex::new(unclaimed),
            duplicates,
            is_shared: AtomicBool::new(false),
            is_activated,
        })
    }

    /// Returns the sockets of `worker`, once. The worker holds each duplicate until it starts to close the socket.
    pub(super) fn take(&self, worker: usize) -> Vec<WorkerSocket> {
        let mut unclaimed = self.unclaimed.lock().unwrap_or_else(PoisonError::into_inner);
        unclaimed.iter_mut().skip(worker).step_by(self.workers.max(1)).filter_map(Option::take).collect()
    }

    /// Whether another process accepts connections on these sockets, or will after a restart.
    pub(super) fn is_shared(&self) -> bool {
        self.is_activated || self.is_shared.load(Ordering::SeqCst)
    }

    fn set_shared(&self, is_shared: bool) {
        self.is_shared.store(is_shared, Ordering::SeqCst);
    }

    fn open_sockets(&self) -> impl Iterator<Item = Arc<OwnedFd>> {
        self.duplicates.iter().filter_map(Weak::upgrade)
    }
}

/// The steps of the old process. The set of listeners must not change between them.
impl Listeners {
    /// Returns the sockets of all listeners.
    pub fn export(&self) -> Vec<ListenerSockets<Arc<OwnedFd>>> {
        let export = |listener: &Arc<BoundListener>| ListenerSockets {
            configured: listener.configured,
            address: listener.address,
            ipv6_only: listener.ipv6_only,
            is_activated: listener.sockets.is_activated,
            port_of: listener.port_of(),
            fds: listener.sockets.open_sockets().collect(),
        };
        self.bound_listeners.borrow().iter().map(export).collect()
    }

    /// Records that the new process has adopted the listeners at these positions of [`Listeners::export`].
    pub fn release(&self, adopted: &[usize]) {
        let listeners = self.bound_listeners.borrow();
        adopted
            .iter()
            .filter_map(|&at| listeners.get(at))
            .for_each(|listener| listener.sockets.set_shared(true));
    }
}

/// The steps of the new process.
impl Listeners {
    /// Opens the `wanted` listeners and the TCP ports of the old process, and returns the positions of the `inherited` ones that they use. The others are
    /// closed. Additional sockets are bound but do not listen yet, so no client can wait on them.
    pub fn inherit(
        &self,
        inherited: Vec<ListenerSockets<OwnedFd>>,
        wanted: &[Listener],
    ) -> Result<Vec<usize>, ListenError> {
        let replace = |with| {
            std::mem::replace(&mut *self.inherited.lock().unwrap_or_else(PoisonError::into_inner), with)
        };
        let tcp_port = |old: &ListenerSockets<OwnedFd>| {
            let on_address = wanted.iter().filter(|listener| listener.address.ip() == old.address.ip());
            let peers = on_address.filter_map(|listener| listener.internal.clone()).next()?;
            let is_free = !wanted.iter().any(|listener| overlap(listener.address, old.address));
            Some(Listener::tcp_port(old.address, peers, old.port_of.as_ref().filter(|_| is_free)?))
        };
        let all: Vec<Listener> =
            wanted.iter().cloned().chain(inherited.iter().filter_map(tcp_port)).collect();
        replace(Some(inherited));
        let changed = self.change(&all);
        let remaining = replace(None).unwrap_or_default();
        changed?;
        if let Some(held) = remaining.iter().find(|old| old.is_activated && !old.fds.is_empty()) {
            return Err(ListenError::Activated(held.address));
        }
        self.bound_listeners.borrow().iter().for_each(|listener| listener.sockets.set_shared(true));
        Ok((0..remaining.len()).filter(|&at| remaining[at].fds.is_empty()).collect())
    }

    /// Makes the additional sockets listen.
    pub fn listen(&self) -> Result<(), ListenError> {
        // A socket from systemd keeps the backlog of its unit.
        for listener in self.bound_listeners.borrow().iter().filter(|listener| !listener.sockets.is_activated)
        {
            let listening =
                listener.sockets.open_sockets().try_for_each(|fd| SockRef::from(&fd).listen(BACKLOG));
            listening.map_err(|error| ListenError::Address(listener.address, error))?;
        }
        Ok(())
    }

    /// Records that the old process has stopped accepting.
    pub fn claim(&self) {
        self.bound_listeners.borrow().iter().for_each(|listener| listener.sockets.set_shared(false));
    }

    /// Whether [`Listeners::adopt`] will return a socket from systemd for `wanted`.
    pub(super) fn inherits_activated(&self, wanted: SocketAddr) -> bool {
        let inherited = self.inherited.lock().unwrap_or_else(PoisonError::into_inner);
        inherited.iter().flatten().any(|old| old.is_activated && old.serves(wanted))
    }

    /// Returns the bound address and the sockets for `wanted`, or `None` outside [`Listeners::inherit`].
    pub(super) fn adopt(
        &self,
        wanted: SocketAddr,
        is_ours: bool,
        options: BindOptions,
    ) -> Option<io::Result<(SocketAddr, Vec<TcpListener>)>> {
        let mut inherited = self.inherited.lock().unwrap_or_else(PoisonError::into_inner);
        Some(adopt(inherited.as_mut()?, wanted, self.workers, is_ours, options))
    }
}

fn adopt(
    inherited: &mut [ListenerSockets<OwnedFd>],
    wanted: SocketAddr,
    workers: usize,
    is_ours: bool,
    mut options: BindOptions,
) -> io::Result<(SocketAddr, Vec<TcpListener>)> {
    if let Some(old) = inherited.iter_mut().find(|old| old.is_activated && old.serves(wanted)) {
        let fds = std::mem::take(&mut old.fds);
        let sockets = (0..workers).map(|_| fds[0].try_clone().map(TcpListener::from));
        return Ok((old.address, sockets.collect::<io::Result<_>>()?));
    }
    if wanted.port() != 0 && !is_ours && !inherited.iter().any(|old| overlap(old.address, wanted)) {
        // Probe for unrelated processes.
        drop(bound(wanted, false, options)?);
    }
    let mut sockets: Vec<TcpListener> = Vec::new();
    if let Some(old) =
        inherited.iter_mut().find(|old| old.serves(wanted) && (options.ipv6_only || !old.ipv6_only))
    {
        sockets.extend(old.fds.drain(..).map(TcpListener::from));
        // Sockets share connections only if they agree on this option.
        options.ipv6_only = old.address.is_ipv6() && SockRef::from(&sockets[0]).only_v6()?;
    }
    if sockets.is_empty() {
        sockets.push(bound(wanted, true, options)?.into());
    }
    let address = sockets[0].local_addr()?;
    while sockets.len() < workers {
        sockets.push(bound(address, true, options)?.into());
    }
    Ok((address, sockets))
}
