//! The set of listeners, which can change at runtime, and each worker's listening sockets.
//!
//! [`Listeners`] publishes the set. Each worker takes its own socket of every new listener and closes the sockets of
//! removed ones. Before closing, it accepts the clients that have started a handshake, because they may consider
//! themselves connected. A listener that stays in the set keeps its sockets even if its settings change.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

pub use self::handover::ListenerSockets;
use self::handover::SocketSet;
use super::acceptor::Acceptor;
use super::tls::automatic::{Automatic, Ports};
use super::tls::{CertificateError, Certificates};
use crate::config::listeners::{Listener, is_ipv6_only};
use crate::pool::InternalAddresses;

mod handover;
mod tcp_ports;
#[cfg(test)]
mod tests;

/// Length of the kernel's accept queue.
const BACKLOG: i32 = 1024;

/// Maximum connections that a closing socket accepts after its deadline. The kernel queues one more than the backlog.
/// Further connections are new, and would keep the socket open indefinitely if the SYN filter is unavailable.
const LATE_MAX: i32 = BACKLOG + 1;

/// A failure to open a listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address cannot be bound.
    #[error("cannot listen on {0} for requests")]
    Address(SocketAddr, #[source] io::Error),
    /// A listener with a socket from systemd is no longer configured.
    #[error(
        "cannot close the listener {0}, because systemd holds its socket; remove it from the socket unit too, and restart both units"
    )]
    Activated(SocketAddr),
    /// A certificate cannot be used.
    #[error("cannot set up TLS on {0}")]
    Tls(SocketAddr, #[source] CertificateError),
}

fn acceptor(listener: &Listener, automatic: &Arc<Automatic>) -> Result<Arc<Acceptor>, ListenError> {
    Acceptor::new(listener, automatic).map(Arc::new).map_err(|e| ListenError::Tls(listener.address, e))
}

/// An address with at least one socket per worker. The kernel distributes connections among the sockets.
struct BoundListener {
    /// The configured address, where port 0 means any free port.
    configured: SocketAddr,
    address: SocketAddr,
    /// Whether the sockets leave IPv4 to another listener.
    ipv6_only: bool,
    acceptor: ArcSwap<Acceptor>,
    sockets: SocketSet,
}

impl BoundListener {
    fn port_of(&self) -> Option<String> {
        self.acceptor.load().settings().port_of().map(str::to_owned)
    }

    fn url(&self) -> String {
        format!("{}://{}", self.acceptor.load().settings().scheme(), self.address)
    }
}

/// The result of [`Listeners::change`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// URLs of the listeners that were opened.
    pub opened: Vec<String>,
    /// URLs of the listeners that were closed.
    pub closed: Vec<String>,
}

/// The current set of listeners, shared by all workers.
pub struct Listeners {
    workers: usize,
    bound_listeners: watch::Sender<Vec<Arc<BoundListener>>>,
    /// Removed listeners on which workers may still be accepting the last connections.
    leaving: Mutex<Vec<Weak<BoundListener>>>,
    /// The sockets of the previous process, during [`Listeners::inherit`].
    inherited: Mutex<Option<Vec<ListenerSockets<OwnedFd>>>>,
    automatic: Arc<Automatic>,
    internal: InternalAddresses,
    claims: tcp_ports::Claims,
}

impl Listeners {
    /// Creates an empty set for `workers` workers.
    pub fn new(workers: usize) -> Listeners {
        Listeners {
            workers,
            bound_listeners: watch::Sender::default(),
            leaving: Mutex::default(),
            inherited: Mutex::default(),
            automatic: Arc::default(),
            internal: Arc::default(),
            claims: tcp_ports::Claims::default(),
        }
    }

    /// Replaces the configured listeners with `wanted`. On error, nothing changes. The TCP ports of internal services stay
    /// open, unless one of `wanted` needs their address.
    ///
    /// Fails if another process listens on an address, even with `SO_REUSEPORT`. Two balancers that shared a port by
    /// mistake would each receive half of the requests.
    pub fn change(&self, wanted: &[Listener]) -> Result<Changed, ListenError> {
        // The lock is held until the end to serialise changes.
        let mut leaving = self.leaving();
        let mut before = self.bound_listeners.borrow().clone();
        let is_wanted = |address| wanted.iter().any(|listener| listener.address == address);
        if let Some(held) =
            before.iter().find(|known| known.sockets.is_activated && !is_wanted(known.configured))
        {
            return Err(ListenError::Activated(held.address));
        }
        leaving.retain(|bound_listener| bound_listener.strong_count() > 0);
        let mut ours: Vec<SocketAddr> = before.iter().map(|bound_listener| bound_listener.address).collect();
        ours.extend(leaving.iter().filter_map(|bound_listener| Some(bound_listener.upgrade()?.address)));
        let (mut bound_listeners, mut acceptors, mut changed) = (Vec::new(), Vec::new(), Changed::default());
        let stays = |it: &mut Arc<BoundListener>| {
            it.port_of().is_some() && !wanted.iter().any(|listener| overlap(listener.address, it.address))
        };
        let tcp_ports: Vec<_> = before.extract_if(.., stays).collect();
        for listener in wanted {
            let ipv6_only = is_ipv6_only(listener.address, wanted);
            // A socket cannot start to accept IPv4 once it is bound, so it is replaced.
            let known = before
                .iter()
                .position(|known| known.configured == listener.address && (ipv6_only || !known.ipv6_only));
            let bound_listener = match known.map(|at| before.remove(at)) {
                Some(known) => {
                    if known.acceptor.load().settings() != listener {
                        let (old, new) = (known.acceptor.load_full(), acceptor(listener, &self.automatic)?);
                        if let Some((old, new)) = old.certificates().zip(new.certificates()) {
                            new.keep_valid_from(old);
                        }
                        acceptors.push((known.clone(), new));
                    }
                    known
                }
                None => {
                    let is_ours = ours.iter().any(|own| overlap(*own, listener.address));
                    let fresh = self.open(listener, is_ours, ipv6_only)?;
                    changed.opened.push(fresh.url());
                    Arc::new(fresh)
                }
            };
            bound_listeners.push(bound_listener);
        }
        // Nothing fails from here on.
        acceptors.into_iter().for_each(|(bound_listener, acceptor)| bound_listener.acceptor.store(acceptor));
        changed.closed = before.iter().map(|bound_listener| bound_listener.url()).collect();
        leaving.extend(before.iter().map(Arc::downgrade));
        bound_listeners.extend(tcp_ports);
        self.publish(bound_listeners);
        Ok(changed)
    }

    fn publish(&self, bound_listeners: Vec<Arc<BoundListener>>) {
        let ports = |scheme: &str| {
            let bound = bound_listeners.iter().filter(|it| it.acceptor.load().settings().scheme() == scheme);
            bound.map(|bound_listener| bound_listener.address.port()).collect()
        };
        self.automatic.ports.store(Arc::new(Ports { http: ports("http"), https: ports("https") }));
        let internal = bound_listeners.iter().filter(|it| it.acceptor.load().settings().internal.is_some());
        self.internal.store(Arc::new(internal.map(|it| it.address).collect()));
        self.bound_listeners.send_replace(bound_listeners);
    }

    /// Returns the URLs of all listeners.
    pub fn urls(&self) -> Vec<String> {
        self.bound_listeners.borrow().iter().map(|bound_listener| bound_listener.url()).collect()
    }

    /// Returns the addresses of the internal listeners, now and after later changes.
    pub fn internal_addresses(&self) -> InternalAddresses {
        self.internal.clone()
    }

    /// Returns the TLS state that all listeners share.
    pub fn automatic(&self) -> &Arc<Automatic> {
        &self.automatic
    }

    /// Returns the certificates of all TLS listeners.
    pub fn certificates(&self) -> Vec<Arc<Certificates>> {
        let acceptors = self
            .bound_listeners
            .borrow()
            .iter()
            .map(|bound_listener| bound_listener.acceptor.load_full())
            .collect::<Vec<_>>();
        acceptors.iter().filter_map(|acceptor| acceptor.certificates().cloned()).collect()
    }

    /// Returns the view of the listeners for the worker with this index.
    pub fn for_worker(&self, worker: usize) -> WorkerListeners {
        WorkerListeners {
            worker,
            bound_listeners: self.bound_listeners.subscribe(),
            own: Vec::new(),
            turn: 0,
        }
    }

    fn open(
        &self,
        listener: &Listener,
        is_ours: bool,
        ipv6_only: bool,
    ) -> Result<BoundListener, ListenError> {
        let acceptor = acceptor(listener, &self.automatic)?;
        let is_activated = self.inherits_activated(listener.address);
        let options = BindOptions { ipv6_only, may_be_absent: listener.internal.is_some() };
        let sockets = self
            .adopt(listener.address, is_ours, options)
            .unwrap_or_else(|| sockets(listener.address, self.workers, is_ours, options))
            .and_then(|(address, sockets)| {
                Ok((address, SocketSet::new(sockets, self.workers, is_activated)?))
            });
        let (address, sockets) = sockets.map_err(|e| ListenError::Address(listener.address, e))?;
        Ok(BoundListener {
            configured: listener.address,
            address,
            // The socket unit decides this, so a reload must not replace the socket.
            ipv6_only: ipv6_only && !is_activated,
            acceptor: ArcSwap::new(acceptor),
            sockets,
        })
    }

    fn leaving(&self) -> MutexGuard<'_, Vec<Weak<BoundListener>>> {
        self.leaving.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a connection could match both addresses.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_any = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && (is_any || one.ip() == other.ip())
}

#[derive(Clone, Copy)]
struct BindOptions {
    ipv6_only: bool,
    /// Whether the host may get the address later, as that of a container engine's bridge.
    may_be_absent: bool,
}

/// Binds `count` sockets to `address` and returns them with the bound address. `is_ours` means that this process
/// listens there or just did, so the check for other processes is skipped.
fn sockets(
    address: SocketAddr,
    count: usize,
    is_ours: bool,
    options: BindOptions,
) -> io::Result<(SocketAddr, Vec<std::net::TcpListener>)> {
    if address.port() != 0 && !is_ours {
        // Probe for other processes. The probe does not listen, because a client that connected to it would be reset.
        drop(bound(address, false, options)?);
    }
    let first = bind(address, options)?;
    let address = first.local_addr()?;
    let mut sockets = vec![first];
    for _ in 1..count {
        sockets.push(bind(address, options)?);
    }
    Ok((address, sockets))
}

fn bind(address: SocketAddr, options: BindOptions) -> io::Result<std::net::TcpListener> {
    let socket = bound(address, true, options)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn bound(address: SocketAddr, shared: bool, options: BindOptions) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // The default depends on net.ipv6.bindv6only.
        socket.set_only_v6(options.ipv6_only)?;
    } else if options.may_be_absent {
        socket.set_freebind_v4(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;
    // Accepted connections inherit this option.
    socket.set_tcp_nodelay(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// An accepted connection.
pub struct Accepted {
    /// The socket.
    pub stream: TcpStream,
    /// The address of the peer.
    pub peer: SocketAddr,
    /// The steps that precede HTTP on this connection, such as the TLS handshake.
    pub acceptor: Arc<Acceptor>,
}

/// An event on a worker's listening sockets.
pub enum Event {
    /// The result of an accept. The permit must be held for the lifetime of the connection.
    Accepted(OwnedSemaphorePermit, io::Result<Accepted>),
    /// The set of listeners changed. Call [`WorkerListeners::refresh`].
    Changed,
}

/// One worker's sockets.
pub struct WorkerListeners {
    worker: usize,
    bound_listeners: watch::Receiver<Vec<Arc<BoundListener>>>,
    own: Vec<OwnSocket>,
    /// Index of the socket polled last. Polling rotates so that a busy socket cannot starve the others.
    turn: usize,
}

struct OwnSocket {
    bound_listener: Arc<BoundListener>,
    socket: TcpListener,
    _duplicate: Arc<OwnedFd>,
}

impl WorkerListeners {
    /// Takes the sockets of new listeners and returns those of removed listeners.
    pub fn refresh(&mut self) -> Vec<ClosingListener> {
        let bound_listeners = self.bound_listeners.borrow_and_update().clone();
        for bound_listener in &bound_listeners {
            for (socket, _duplicate) in bound_listener.sockets.take(self.worker) {
                match TcpListener::from_std(socket) {
                    Ok(socket) => self.own.push(OwnSocket {
                        bound_listener: bound_listener.clone(),
                        socket,
                        _duplicate,
                    }),
                    // The socket is now closed, so the kernel sends its connections to other workers.
                    Err(error) => {
                        warn!(%error, address = %bound_listener.address, "worker cannot use its listening socket")
                    }
                }
            }
        }
        let stays = |own: &OwnSocket| {
            bound_listeners.iter().any(|bound_listener| Arc::ptr_eq(bound_listener, &own.bound_listener))
        };
        self.own.extract_if(.., |own| !stays(own)).filter_map(OwnSocket::close).collect()
    }

    /// Starts closing all sockets and returns them.
    pub fn close(mut self) -> Vec<ClosingListener> {
        let mut all = self.refresh();
        all.extend(self.own.into_iter().filter_map(OwnSocket::close));
        all
    }

    /// Waits for the next event. One permit is acquired for all sockets together, so at the connection limit an idle
    /// socket cannot withhold it from the others.
    pub async fn next(&mut self, permits: &Arc<Semaphore>) -> Event {
        let WorkerListeners { bound_listeners, own, turn, .. } = self;
        let comes = async {
            let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
            Event::Accepted(permit, poll_fn(|cx| poll_accept(own, turn, cx)).await)
        };
        tokio::select! {
            biased;
            event = comes => event,
            Ok(()) = bound_listeners.changed() => Event::Changed,
        }
    }
}

fn poll_accept(own: &[OwnSocket], turn: &mut usize, cx: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
    for _ in 0..own.len() {
        *turn = (*turn + 1) % own.len();
        let OwnSocket { bound_listener, socket, .. } = &own[*turn];
        if let Poll::Ready(accepted) = socket.poll_accept(cx) {
            let acceptor = bound_listener.acceptor.load_full();
            return Poll::Ready(accepted.map(|(stream, peer)| Accepted { stream, peer, acceptor }));
        }
    }
    Poll::Pending
}

impl OwnSocket {
    /// Returns `None` if another process accepts the socket's connections.
    fn close(self) -> Option<ClosingListener> {
        if self.bound_listener.sockets.is_shared() {
            return None;
        }
        if let Err(error) = drop_new_syns(&self.socket) {
            debug!(%error, "cannot block new connections on a closing listener");
        }
        Some(ClosingListener {
            socket: self.socket,
            bound_listener: self.bound_listener,
            late_left: LATE_MAX,
        })
    }
}

/// Drops new SYNs and lets handshakes in progress finish. A connection completed between the last accept and the close
/// would be reset, leaving the outcome of its request unknown. A client whose SYN is dropped retransmits after a second
/// and is refused.
fn drop_new_syns(socket: &TcpListener) -> io::Result<()> {
    // Classic BPF on the TCP header (RFC 9293 §3.1): drop the segment if the SYN flag in the 14th byte is set.
    let program = [(0x30, 0, 0, 13), (0x45, 0, 1, 0x02), (0x06, 0, 0, 0), (0x06, 0, 0, u32::MAX)];
    let program = program.map(|(code, jt, jf, k)| SockFilter::new(code, jt, jf, k));
    SockRef::from(socket).attach_filter(&program)
}

/// A listening socket that accepts the connections in progress and then closes.
pub struct ClosingListener {
    // Declared first so that it closes before `bound_listener`, whose reference count shows that the address is in use.
    socket: TcpListener,
    bound_listener: Arc<BoundListener>,
    /// How many of the [`LATE_MAX`] late accepts remain.
    late_left: i32,
}

impl ClosingListener {
    /// Returns the next connection established by `until`, if any. After the deadline it calls `accept` directly,
    /// because the runtime may not have noticed every queued connection.
    pub async fn next(&mut self, until: Instant) -> io::Result<Option<Accepted>> {
        if Instant::now() >= until {
            if self.late_left == 0 {
                return Ok(None);
            }
            self.late_left -= 1;
        }
        let (stream, peer) = match timeout_at(until, self.socket.accept()).await {
            Ok(accepted) => accepted?,
            Err(_) => match SockRef::from(&self.socket).accept() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                accepted => {
                    let (socket, peer) = accepted?;
                    socket.set_nonblocking(true)?;
                    let peer = peer.as_socket().ok_or(ErrorKind::Unsupported)?;
                    (TcpStream::from_std(socket.into())?, peer)
                }
            },
        };
        Ok(Some(Accepted { stream, peer, acceptor: self.bound_listener.acceptor.load_full() }))
    }
}
