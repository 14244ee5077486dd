//! Clients that never get to the end of a request's head (slowloris): they cost connections, and nobody else's time.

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

/// So many of them.
pub(super) const CONNECTIONS: usize = 2_000;
/// A byte of a head from each.
const EVERY: Duration = Duration::from_millis(500);
/// Connections that are opened at once, so that none waits for the kernel.
const AT_ONCE: usize = 64;
/// No connection takes as long to open.
const PATIENCE: Duration = Duration::from_secs(10);

/// Goes on until dropped; a connection that is closed is opened again.
#[derive(Debug)]
pub(super) struct Slow {
    sends: Arc<AtomicBool>,
    _stop: DropGuard,
}

impl Slow {
    /// All of them have begun. They have a thread of their own: those who are measured must not queue behind them here.
    pub async fn begin(address: SocketAddr) -> Result<Slow> {
        let (stop, (tell, told)) = (CancellationToken::new(), oneshot::channel());
        let sends = Arc::new(AtomicBool::new(true));
        let slow = Slow { sends: sends.clone(), _stop: stop.clone().drop_guard() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::spawn(move || {
            drop(tell.send(runtime.block_on(spawn_all(address, sends))));
            runtime.block_on(stop.cancelled());
        });
        told.await?.context("slow heads")?;
        Ok(slow)
    }

    /// Whether they go on with their heads. They stay connected either way.
    pub fn send(&self, sends: bool) {
        self.sends.store(sends, Ordering::Relaxed);
    }
}

async fn spawn_all(address: SocketAddr, sends: Arc<AtomicBool>) -> Result<()> {
    let opened = stream::iter(0..CONNECTIONS).map(|_| begun(address));
    let streams: Vec<_> = opened.buffer_unordered(AT_ONCE).try_collect().await?;
    for (nth, stream) in streams.into_iter().enumerate() {
        let sends = sends.clone();
        tokio::spawn(async move {
            tokio::time::sleep(EVERY.mul_f64(nth as f64 / CONNECTIONS as f64)).await;
            trickle(stream, &sends).await;
            while let Ok(again) = begun(address).await {
                trickle(again, &sends).await;
            }
        });
    }
    Ok(())
}

/// A head has begun.
async fn begun(address: SocketAddr) -> Result<TcpStream> {
    let mut stream = timeout(PATIENCE, TcpStream::connect(address)).await.context("not accepted")??;
    stream.write_all(b"GET /small HTTP/1.1\r\nhost: bench\r\nx-slow: ").await?;
    Ok(stream)
}

/// Goes on with it, byte by byte while it `sends`, until the other side has had enough.
async fn trickle(mut stream: TcpStream, sends: &AtomicBool) {
    let mut answer = [0; 256];
    loop {
        tokio::select! {
            read = stream.read(&mut answer) => match read {
                Ok(1..) => {}
                Ok(0) | Err(_) => return,
            },
            () = tokio::time::sleep(EVERY) => {
                if sends.load(Ordering::Relaxed) && stream.write_all(b"x").await.is_err() {
                    return;
                }
            }
        }
    }
}
