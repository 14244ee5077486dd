//! Where requests arrive: the listeners in force, which change while running, and what each worker has of them.
//!
//! [`Listeners`] publishes the whole set. Each worker takes its own socket of every listener that is new to it, and lets
//! go of those that have left the set: not before it has accepted whoever had begun to connect there, and may believe that
//! it is connected. A listener that stays keeps its sockets, whatever its connections have to do first.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

use super::acceptor::Acceptor;
use super::tls::{CertificateError, Certificates};
use crate::config::listeners::Listener;

#[cfg(test)]
mod tests;

/// Connections that the kernel completes ahead of us.
const BACKLOG: i32 = 1024;

/// Connections that one socket lets in after its time is up. So many can have been made by then: the kernel has one more wait
/// than it was asked to. Any beyond are newcomers, who would keep the socket open for ever where they cannot be turned away.
const LATE_MAX: i32 = BACKLOG + 1;

/// Why requests cannot be listened for.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address cannot be had.
    #[error("cannot listen on {0} for requests")]
    Address(SocketAddr, #[source] io::Error),
    /// A certificate cannot be used.
    #[error("cannot speak TLS on {0}")]
    Tls(SocketAddr, #[source] CertificateError),
}

/// Whether `listener` could be listened on as far as its files tell.
pub fn check(listener: &Listener) -> Result<(), ListenError> {
    acceptor(listener).map(drop)
}

fn acceptor(listener: &Listener) -> Result<Arc<Acceptor>, ListenError> {
    Acceptor::new(listener).map(Arc::new).map_err(|e| ListenError::Tls(listener.address, e))
}

/// One address with a socket for each worker, among which the kernel spreads connections.
struct BoundListener {
    /// As it was asked for: port 0 picks one.
    configured: SocketAddr,
    address: SocketAddr,
    acceptor: ArcSwap<Acceptor>,
    /// Those that no worker has taken yet, by its number.
    sockets: Mutex<Vec<Option<std::net::TcpListener>>>,
}

impl BoundListener {
    fn url(&self) -> String {
        format!("{}://{}", self.acceptor.load().settings().scheme(), self.address)
    }

    fn take(&self, worker: usize) -> Option<std::net::TcpListener> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner).get_mut(worker)?.take()
    }
}

/// What a change came to, as URLs.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// Where requests arrive now and did not before.
    pub opened: Vec<String>,
    /// Where they do not any more.
    pub closed: Vec<String>,
}

/// See the file's head.
pub struct Listeners {
    workers: usize,
    bound_listeners: watch::Sender<Vec<Arc<BoundListener>>>,
    /// Left the set; workers may still be accepting the last connections there.
    leaving: Mutex<Vec<Weak<BoundListener>>>,
}

impl Listeners {
    /// None yet, for so many workers.
    pub fn new(workers: usize) -> Listeners {
        Listeners { workers, bound_listeners: watch::Sender::default(), leaving: Mutex::default() }
    }

    /// Listens on `wanted` and nowhere else. If that cannot be, nothing changes.
    ///
    /// Fails if anybody else listens there, even if they would share the port: two balancers on one port by
    /// mistake would be half of the requests going astray.
    pub fn change(&self, wanted: &[Listener]) -> Result<Changed, ListenError> {
        // Held until the end: one change at a time.
        let mut leaving = self.leaving();
        let mut before = self.bound_listeners.borrow().clone();
        leaving.retain(|bound_listener| bound_listener.strong_count() > 0);
        let mut ours: Vec<SocketAddr> = before.iter().map(|bound_listener| bound_listener.address).collect();
        ours.extend(leaving.iter().filter_map(|bound_listener| Some(bound_listener.upgrade()?.address)));
        let (mut bound_listeners, mut acceptors, mut changed) = (Vec::new(), Vec::new(), Changed::default());
        for listener in wanted {
            let known =
                before.iter().position(|bound_listener| bound_listener.configured == listener.address);
            let bound_listener = match known.map(|at| before.remove(at)) {
                Some(known) => {
                    if known.acceptor.load().settings() != listener {
                        acceptors.push((known.clone(), acceptor(listener)?));
                    }
                    known
                }
                None => {
                    let is_ours = ours.iter().any(|own| overlap(*own, listener.address));
                    let fresh = self.open(listener, is_ours)?;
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
        self.bound_listeners.send_replace(bound_listeners);
        Ok(changed)
    }

    /// Where requests arrive, as URLs.
    pub fn urls(&self) -> Vec<String> {
        self.bound_listeners.borrow().iter().map(|bound_listener| bound_listener.url()).collect()
    }

    /// The certificates of all that speak TLS.
    pub fn certificates(&self) -> Vec<Arc<Certificates>> {
        let acceptors = self
            .bound_listeners
            .borrow()
            .iter()
            .map(|bound_listener| bound_listener.acceptor.load_full())
            .collect::<Vec<_>>();
        acceptors.iter().filter_map(|acceptor| acceptor.certificates().cloned()).collect()
    }

    /// What the worker with this number has of them.
    pub fn for_worker(&self, worker: usize) -> WorkerListeners {
        WorkerListeners {
            worker,
            bound_listeners: self.bound_listeners.subscribe(),
            own: Vec::new(),
            turn: 0,
        }
    }

    fn open(&self, listener: &Listener, is_ours: bool) -> Result<BoundListener, ListenError> {
        let acceptor = acceptor(listener)?;
        let sockets = sockets(listener.address, self.workers, is_ours);
        let (address, sockets) = sockets.map_err(|e| ListenError::Address(listener.address, e))?;
        let sockets = Mutex::new(sockets.into_iter().map(Some).collect());
        Ok(BoundListener { configured: listener.address, address, acceptor: ArcSwap::new(acceptor), sockets })
    }

    fn leaving(&self) -> MutexGuard<'_, Vec<Weak<BoundListener>>> {
        self.leaving.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a connection could come to both.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_any = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && (is_any || one.ip() == other.ip())
}

/// So many sockets for `address`, and which one that is. `is_ours` if a listener of ours has it, or had it a moment ago:
/// then nobody else does.
fn sockets(
    address: SocketAddr,
    count: usize,
    is_ours: bool,
) -> io::Result<(SocketAddr, Vec<std::net::TcpListener>)> {
    if address.port() != 0 && !is_ours {
        // It does not listen: whoever connected to it would be reset.
        drop(bound(address, false)?);
    }
    let first = bind(address)?;
    let address = first.local_addr()?;
    let mut sockets = vec![first];
    for _ in 1..count {
        sockets.push(bind(address)?);
    }
    Ok((address, sockets))
}

fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = bound(address, true)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn bound(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;
    // Each connection that is accepted has it, too.
    socket.set_tcp_nodelay(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// A connection that was made.
pub struct Accepted {
    /// Its socket.
    pub stream: TcpStream,
    /// From whom it is.
    pub peer: SocketAddr,
    /// What it has to go through before it may speak HTTP.
    pub acceptor: Arc<Acceptor>,
}

/// What happens at a worker's sockets.
pub enum Event {
    /// Somebody came, or could not be let in. The permit is for as long as the connection lasts.
    Accepted(OwnedSemaphorePermit, io::Result<Accepted>),
    /// Listeners have come or gone: [`WorkerListeners::refresh`].
    Changed,
}

/// One worker's sockets.
pub struct WorkerListeners {
    worker: usize,
    bound_listeners: watch::Receiver<Vec<Arc<BoundListener>>>,
    own: Vec<OwnSocket>,
    /// Who was looked at last, so that a busy one leaves time for the others.
    turn: usize,
}

struct OwnSocket {
    bound_listener: Arc<BoundListener>,
    socket: TcpListener,
}

impl WorkerListeners {
    /// Takes the sockets that are new, and returns those that are to be let go of.
    pub fn refresh(&mut self) -> Vec<ClosingListener> {
        let bound_listeners = self.bound_listeners.borrow_and_update().clone();
        for bound_listener in &bound_listeners {
            match bound_listener.take(self.worker).map(TcpListener::from_std) {
                Some(Ok(socket)) => {
                    self.own.push(OwnSocket { bound_listener: bound_listener.clone(), socket })
                }
                // It is closed, and other workers have what would have come to it.
                Some(Err(error)) => {
                    warn!(%error, address = %bound_listener.address, "a worker cannot listen")
                }
                None => {}
            }
        }
        let stays = |own: &OwnSocket| {
            bound_listeners.iter().any(|bound_listener| Arc::ptr_eq(bound_listener, &own.bound_listener))
        };
        self.own.extract_if(.., |own| !stays(own)).map(OwnSocket::close).collect()
    }

    /// All of them, to be let go of.
    pub fn close(mut self) -> Vec<ClosingListener> {
        let mut all = self.refresh();
        all.extend(self.own.into_iter().map(OwnSocket::close));
        all
    }

    /// Waits for what happens next. There is one permit for whoever comes first, to whichever socket: at the limit, none of
    /// them keeps it from the others.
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
        let OwnSocket { bound_listener, socket } = &own[*turn];
        if let Poll::Ready(accepted) = socket.poll_accept(cx) {
            let acceptor = bound_listener.acceptor.load_full();
            return Poll::Ready(accepted.map(|(stream, peer)| Accepted { stream, peer, acceptor }));
        }
    }
    Poll::Pending
}

impl OwnSocket {
    fn close(self) -> ClosingListener {
        if let Err(error) = drop_new_syns(&self.socket) {
            debug!(%error, "cannot turn away who connects while a listener closes");
        }
        ClosingListener { socket: self.socket, bound_listener: self.bound_listener, late_left: LATE_MAX }
    }
}

/// Lets nobody begin to connect any more; whoever has begun goes on. Somebody whom the kernel connects between our last look
/// and the close would find the connection reset, and would not know what became of the request. Who is turned away asks
/// again after a second, and is refused.
fn drop_new_syns(socket: &TcpListener) -> io::Result<()> {
    // Classic BPF over the TCP header (RFC 9293 §3.1): drop it if its 14th byte has SYN.
    let program = [(0x30, 0, 0, 13), (0x45, 0, 1, 0x02), (0x06, 0, 0, 0), (0x06, 0, 0, u32::MAX)];
    let program = program.map(|(code, jt, jf, k)| SockFilter::new(code, jt, jf, k));
    SockRef::from(socket).attach_filter(&program)
}

/// A socket that lets in whoever has begun to connect, and then closes.
pub struct ClosingListener {
    // Closed before the entrance is dropped, by which is known whether somebody still listens.
    socket: TcpListener,
    bound_listener: Arc<BoundListener>,
    /// Of [`LATE_MAX`].
    late_left: i32,
}

impl ClosingListener {
    /// The next connection that is made by `until`, if there is one. In the end it asks the kernel itself: the runtime may
    /// not have heard of all of them yet.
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
