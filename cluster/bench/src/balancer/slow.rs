//! Slow clients that never finish their request headers (slowloris). They must not delay other clients.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::oneshot,
    time::timeout,
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The number of slow clients.
pub(super) const CONNECTIONS: usize = 2_000;
/// Each client sends one header byte per interval.
const INTERVAL: Duration = Duration::from_millis(500);
/// Concurrent connection attempts, few enough not to overflow the listen queue.
const CONCURRENCY: usize = 64;
/// The connect timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The slow clients. They run until this is dropped, and reconnect when a connection is closed.
#[derive(Debug)]
pub(super) struct Slow {
    sends: Arc<AtomicBool>,
    _stop: DropGuard,
}

impl Slow {
    /// Returns once all clients have started a request. They run on a separate thread, so that they do not delay the
    /// measured clients within this process.
    pub async fn begin(address: SocketAddr) -> Result<Slow> {
        let (stop, (sender, receiver)) = (CancellationToken::new(), oneshot::channel());
        let sends = Arc::new(AtomicBool::new(true));
        let slow = Slow { sends: sends.clone(), _stop: stop.clone().drop_guard() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::spawn(move || {
            drop(sender.send(runtime.block_on(spawn_all(address, sends))));
            runtime.block_on(stop.cancelled());
        });
        receiver.await?.context("cannot start the slow clients")?;
        Ok(slow)
    }

    /// Sets whether the clients send header bytes. They stay connected either way.
    pub fn send(&self, sends: bool) {
        self.sends.store(sends, Ordering::Relaxed);
    }
}

async fn spawn_all(address: SocketAddr, sends: Arc<AtomicBool>) -> Result<()> {
    let opened = stream::iter(0..CONNECTIONS).map(|_| start_request(address));
    let streams: Vec<_> = opened.buffer_unordered(CONCURRENCY).try_collect().await?;
    for (nth, stream) in streams.into_iter().enumerate() {
        let sends = sends.clone();
        tokio::spawn(async move {
            tokio::time::sleep(INTERVAL.mul_f64(nth as f64 / CONNECTIONS as f64)).await;
            trickle(stream, &sends).await;
            while let Ok(again) = start_request(address).await {
                trickle(again, &sends).await;
            }
        });
    }
    Ok(())
}

/// Opens a connection and sends the start of a request.
async fn start_request(address: SocketAddr) -> Result<TcpStream> {
    let mut stream =
        timeout(TIMEOUT, TcpStream::connect(address)).await.context("the connection attempt timed out")??;
    stream.write_all(b"GET /small HTTP/1.1\r\nhost: bench\r\nx-slow: ").await?;
    Ok(stream)
}

/// Sends header bytes one at a time while `sends` is set, until the server closes the connection.
async fn trickle(mut stream: TcpStream, sends: &AtomicBool) {
    let mut response = [0; 256];
    loop {
        tokio::select! {
            read = stream.read(&mut response) => match read {
                Ok(1..) => {}
                Ok(0) | Err(_) => return,
            },
            () = tokio::time::sleep(INTERVAL) => {
                if sends.load(Ordering::Relaxed) && stream.write_all(b"x").await.is_err() {
                    return;
                }
            }
        }
    }
}
