//! A worker's accept loop, which starts one task for each client connection.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use prometheus::IntGauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::http::downstream::ListenerKind;
use crate::http::h1;
use crate::http::worker::Worker;
use crate::net::acceptor::{Acceptor, Established};
use crate::net::listeners::{Accepted, ClosingListener, Event, WorkerListeners};
use crate::net::socket::Socket;
use crate::telemetry::access::reason::Reason;
use crate::{clock, tcp};

/// Pause after a failed accept. The usual cause is a lack of file descriptors, so other connections must close first.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// How long a closing listener waits for TCP handshakes in progress: enough within one site, on a busy machine.
///
/// It must be short, because a new SYN is dropped during this time and the client retransmits only after a second. That also
/// applies when another listener takes over the port (0.0.0.0:80 from 127.0.0.1:80): the kernel routes new connections
/// to the old socket until it is closed.
const TCP_HANDSHAKE_GRACE: Duration = Duration::from_millis(25);

/// Accepts connections until `stop` is cancelled, and returns once all listening sockets are closed.
pub async fn run(
    worker: &Rc<Worker>,
    mut listeners: WorkerListeners,
    connections_max: usize,
    stop: &CancellationToken,
) {
    let (permits, _) = worker
        .connections
        .get_or_init(|| (Arc::new(Semaphore::new(connections_max)), connections_max))
        .clone();
    close_listeners(worker, listeners.refresh(), &permits);
    loop {
        let event = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            event = listeners.next(&permits) => event,
        };
        match event {
            Event::Accepted(permit, Ok(accepted)) => spawn_connection(worker, accepted, permit),
            Event::Accepted(_, Err(error)) => {
                debug!(%error, "failed to accept a connection");
                worker.sweep();
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
            Event::Changed => drop(close_listeners(worker, listeners.refresh(), &permits)),
        }
    }
    for closed in close_listeners(worker, listeners.close(), &permits) {
        // A task that panicked has closed its socket, too.
        let _ = closed.await;
    }
}

/// Starts one task for each listener, which accepts the connections in progress and then closes the socket. Their clients
/// may already consider themselves connected.
fn close_listeners(
    worker: &Rc<Worker>,
    listeners: Vec<ClosingListener>,
    permits: &Arc<Semaphore>,
) -> Vec<JoinHandle<()>> {
    let until = tokio::time::Instant::now() + TCP_HANDSHAKE_GRACE;
    let close = |mut listener: ClosingListener| {
        let (worker, permits) = (worker.clone(), permits.clone());
        worker.clone().tasks.spawn_local(async move {
            loop {
                match listener.next(until).await {
                    Ok(Some(accepted)) => {
                        // A connection over the limit is closed, because it cannot wait in the backlog of a closing socket.
                        if let Ok(permit) = permits.clone().try_acquire_owned() {
                            spawn_connection(&worker, accepted, permit);
                        }
                    }
                    // This error concerns only one connection.
                    Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                    Err(error) => {
                        return debug!(%error, "failed to accept a connection on a closing listener");
                    }
                    Ok(None) => return,
                }
            }
        })
    };
    listeners.into_iter().map(close).collect()
}

fn spawn_connection(worker: &Rc<Worker>, accepted: Accepted, permit: OwnedSemaphorePermit) {
    let Accepted { stream, peer, acceptor } = accepted;
    let (tasks, worker) = (&worker.tasks, worker.clone());
    tasks.spawn_local(async move {
        worker.metrics.connections.inc();
        let _open = OpenConnection { gauge: worker.metrics.connections.clone(), _permit: permit };
        let port = |_| stream.local_addr().map_or(0, |address| address.port());
        let internal = acceptor.settings().internal.as_ref().map(port).map(ListenerKind::Internal);
        let socket = Socket::new(stream, worker.write_batch.clone());
        let established = match acceptor.needs_handshake() {
            // Boxed, because a task occupies the memory of its largest state for its whole life.
            true => Box::pin(handshake(&worker, &acceptor, socket, peer)).await,
            false => Ok(Established::Http(Either::Left(socket), peer)),
        };
        match established {
            Ok(Established::Tcp(client)) => Box::pin(tcp::serve(worker, *client)).await,
            Ok(Established::Http(stream, client)) => {
                let listener = match acceptor.settings() {
                    settings if settings.tls.is_some() => ListenerKind::Tls(settings.address),
                    settings if settings.redirect_to_https => ListenerKind::Redirecting,
                    _ => internal.unwrap_or(ListenerKind::Plain),
                };
                h1::serve(worker, stream, client, listener).await
            }
            Err(why) => {
                debug!(%peer, why, "rejected a connection");
                worker.count_rejection(Reason::Handshake);
                if let Some(telemetry) = &worker.telemetry {
                    telemetry.log_rejected_connection(&peer.ip().to_canonical().to_string(), &why);
                }
            }
        }
    });
}

/// Performs the PROXY protocol and TLS handshakes, which together must finish within the header timeout.
async fn handshake(
    worker: &Worker,
    acceptor: &Acceptor,
    socket: Socket,
    peer: SocketAddr,
) -> Result<Established, String> {
    let (deadline, since) = (worker.deadlines.add(), clock::now());
    let timeout =
        poll_fn(|cx| worker.poll_client_timeout(cx, &deadline, since, worker.limits.header_timeout));
    tokio::select! {
        result = acceptor.handshake(socket, peer) => result,
        () = timeout => Err("handshake timed out".into()),
    }
}

/// Counts a connection as open until it is dropped, which also happens when its task panics.
struct OpenConnection {
    gauge: IntGauge,
    _permit: OwnedSemaphorePermit,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}
