//! A TCP proxy that injects faults between a client and a server.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::ports::listen;

/// How the proxy treats connections. Changing the mode closes existing connections, except that `Blackhole` stalls
/// them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Forwards everything.
    #[default]
    Pass,
    /// Closes each connection after accepting it.
    Refuse,
    /// Accepts connections and never responds.
    Blackhole,
    /// Closes HTTP/2 connections.
    ResetHttp2,
    /// Accepts HTTP/2 connections and never responds.
    BlackholeHttp2,
    /// Forwards responses at 1 KiB per second.
    Trickle,
}

/// The proxy. It runs until the test ends.
pub struct Middlebox {
    /// The address that clients connect to.
    pub address: SocketAddr,
    /// `http://ADDRESS`.
    pub url: String,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    mode: watch::Sender<Mode>,
    blocks_http2: watch::Sender<bool>,
    is_muted: AtomicBool,
    delay: watch::Sender<Duration>,
    connections: AtomicUsize,
}

impl Middlebox {
    /// Starts a proxy in front of `server`, on a free port.
    pub async fn before(server: SocketAddr, mode: Mode) -> Middlebox {
        let middlebox = Middlebox::at((Ipv4Addr::LOCALHOST, 0).into(), server);
        middlebox.set(mode);
        middlebox
    }

    /// Starts a proxy that listens on `address` and forwards everything.
    pub fn at(address: SocketAddr, server: SocketAddr) -> Middlebox {
        let ((listener, address), shared) = (listen(address), Arc::<Shared>::default());
        let middlebox = Middlebox { address, url: format!("http://{address}"), shared: shared.clone() };
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                shared.connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(serve(client, server, shared.clone()));
            }
        });
        middlebox
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Relaxed)
    }

    /// Changes the mode.
    pub fn set(&self, mode: Mode) {
        self.shared.mode.send_replace(mode);
    }

    /// Starts or stops closing HTTP/2 connections. Unlike [`Middlebox::set`], it leaves the others open.
    pub fn block_http2(&self, blocks: bool) {
        self.shared.blocks_http2.send_replace(blocks);
    }

    /// Delays all responses from now on, also on existing connections and in their handshakes.
    pub fn delay(&self, delay: Duration) {
        self.shared.delay.send_replace(delay);
    }

    /// Starts or stops discarding responses, also on existing connections. Requests are still forwarded.
    pub fn mute(&self, is_muted: bool) {
        self.shared.is_muted.store(is_muted, Ordering::SeqCst);
    }
}

async fn serve(mut client: TcpStream, server: SocketAddr, shared: Arc<Shared>) {
    let (mut modes, mut blocks_http2) = (shared.mode.subscribe(), shared.blocks_http2.subscribe());
    let mode = *modes.borrow_and_update();
    let http2 = speaks_http2(&client).await;
    match mode {
        _ if http2 && *blocks_http2.borrow() => return,
        Mode::Refuse => return,
        Mode::ResetHttp2 if http2 => return,
        Mode::BlackholeHttp2 if http2 => return hold(&mut modes).await,
        Mode::Blackhole => return hold(&mut modes).await,
        _ => {}
    }
    let Ok(mut server) = TcpStream::connect(server).await else { return };
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    let requests = carry(from_client, to_server, false, || Some(Duration::ZERO));
    let delay = || (!shared.is_muted.load(Ordering::SeqCst)).then(|| *shared.delay.borrow());
    let responses = carry(from_server, to_client, mode == Mode::Trickle, delay);
    // Both sockets outlive this statement, so a black hole keeps them open.
    tokio::select! {
        _ = async { tokio::try_join!(requests, responses) } => return,
        _ = blocks_http2.wait_for(|blocks| *blocks && http2) => return,
        _ = modes.changed() => {}
    }
    if *modes.borrow() == Mode::Blackhole {
        hold(&mut modes).await;
    }
}

/// Forwards one direction. Each piece is late by `delay`, or is discarded if that is `None`.
async fn carry(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    is_slow: bool,
    delay: impl Fn() -> Option<Duration>,
) -> io::Result<()> {
    let (mut buffer, (sender, mut late)) = (vec![0; if is_slow { 512 } else { 64 << 10 }], mpsc::channel(64));
    let read = async {
        let sender = sender;
        while let count @ 1.. = from.read(&mut buffer).await? {
            if let Some(delay) = delay() {
                let _ = sender.send((Instant::now() + delay, buffer[..count].to_vec())).await;
            }
            if is_slow {
                sleep(Duration::from_millis(500)).await;
            }
        }
        Ok::<(), io::Error>(())
    };
    let write = async {
        while let Some((due, piece)) = late.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            to.write_all(&piece).await?;
        }
        to.shutdown().await
    };
    // What was read before a reset is still delivered.
    let mut write = std::pin::pin!(write);
    tokio::select! {
        read = read => write.await.and(read),
        written = &mut write => written,
    }
}

/// Keeps the connection open and idle until the mode changes.
async fn hold(modes: &mut watch::Receiver<Mode>) {
    let _ = modes.changed().await;
}

async fn speaks_http2(client: &TcpStream) -> bool {
    let mut first = [0; 3];
    matches!(client.peek(&mut first).await, Ok(3)) && &first == b"PRI"
}
