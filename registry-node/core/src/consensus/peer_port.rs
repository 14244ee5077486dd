//! Accepts connections on the peer port, limits their number, and closes those that send nothing.

use std::{io, sync::Arc, time::Duration};

use futures_util::Stream;
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::transport::server::{Connected, TcpConnectInfo};
use tracing::{debug, warn};

use crate::{config::Limits, protocol_detect::DetectedConnection};

/// Delay after a failed accept, so that file descriptors or memory can be released.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections until `stop` is cancelled, and yields each one once it is detected as HTTP/2.
pub fn accept(
    listener: TcpListener,
    limits: &Limits,
    tracker: &TaskTracker,
    stop: CancellationToken,
) -> impl Stream<Item = io::Result<DetectedConnection>> + use<> {
    let (ready, begun) = mpsc::channel(1);
    let (max, patience) = (limits.peer_connections_max, limits.head_timeout);
    let tasks = tracker.clone();
    tracker.spawn(async move {
        let permits = Arc::new(Semaphore::new(max));
        while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
            let stream = match accepted {
                Ok((stream, _)) => stream,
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
            let (ready, stop) = (ready.clone(), stop.clone());
            tasks.spawn(async move {
                let _ = stream.set_nodelay(true); // a failure only affects latency
                let Ok(Ok(peer)) = timeout(patience, DetectedConnection::new(stream)).await else { return };
                if peer.is_http2() {
                    stop.run_until_cancelled(ready.send(Ok(peer.with_permit(permit)))).await;
                }
            });
        }
    });
    ReceiverStream::new(begun)
}

impl Connected for DetectedConnection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.tcp().connect_info()
    }
}
