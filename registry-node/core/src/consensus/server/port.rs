//! Accepts connections on the peer port, limits their number, and closes those that send nothing or do not
//! authenticate as a node.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::Stream;
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::transport::server::Connected;
use tracing::{debug, warn};

use super::auth::Sender;
use crate::{
    config::{Config, TlsMode},
    protocol_detect::{DetectedConnection, is_new_warning},
};

/// Delay after a failed accept, so that file descriptors or memory can be released.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections until `stop` is cancelled, and yields each one once it is detected as HTTP/2.
pub fn accept(
    listener: TcpListener,
    config: &Config,
    tracker: &TaskTracker,
    stop: CancellationToken,
) -> impl Stream<Item = io::Result<DetectedConnection>> + use<> {
    let (ready, begun) = mpsc::channel(1);
    let (max, patience) = (config.limits.peer_connections_max, config.limits.head_timeout);
    let (tls, open_to) = (config.tls.clone(), config.peer_open_to.clone());
    let tasks = tracker.clone();
    tracker.spawn(async move {
        let permits = Arc::new(Semaphore::new(max));
        while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
            let (stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    debug!(%error, "failed to accept a peer connection");
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let Ok(permit) = permits.clone().try_acquire_owned() else {
                warn!(
                    max,
                    "too many connections on the peer port: closing the new one (--peer-connections-max)"
                );
                continue;
            };
            let is_outside = open_to.as_ref().is_some_and(|networks| !networks.contains(from.ip()));
            let (ready, stop, tls) = (ready.clone(), stop.clone(), tls.clone());
            tasks.spawn(async move {
                let _ = stream.set_nodelay(true); // a failure only affects latency
                let mode = tls.as_ref().and_then(|tls| tls.peer_mode);
                let acceptor = tls.map(|tls| async move {
                    Some(tls.certificates.fresh_config().await.peers.as_ref()?.0.clone())
                });
                let Ok(Ok(peer)) = timeout(patience, DetectedConnection::new(stream, acceptor)).await else {
                    return;
                };
                if peer.is_http2() && is_acceptable(&peer, mode, from, is_outside) {
                    stop.run_until_cancelled(ready.send(Ok(peer.with_permit(permit)))).await;
                }
            });
        }
    });
    ReceiverStream::new(begun)
}

/// Returns whether `peer` has authenticated as `mode` requires, and logs a refusal. One that `is_outside` the open
/// networks needs TLS in every mode.
fn is_acceptable(
    peer: &DetectedConnection,
    mode: Option<TlsMode>,
    from: SocketAddr,
    is_outside: bool,
) -> bool {
    let why = match peer.is_tls() {
        true if peer.node_id().is_none() => {
            "its certificate is not bound to a node id; a client must use the REST or gRPC port"
        }
        false if mode == Some(TlsMode::Require) => {
            "it uses plain text, but this node requires TLS; start a peer with --tls-ca, and with a mode other than allow"
        }
        false if is_outside => "it uses plain text, and --open-to does not have its address",
        _ => return true,
    };
    if is_new_warning(format!("{} {why}", from.ip())) {
        warn!(%from, "refused a connection on the peer port: {why}");
    }
    false
}

impl Connected for DetectedConnection {
    type ConnectInfo = Sender;

    fn connect_info(&self) -> Sender {
        Sender(self.node_id())
    }
}
