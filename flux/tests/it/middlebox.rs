//! A TCP proxy that injects faults between a client and a node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// How the proxy treats connections. Changing the mode closes existing connections, except that `Blackhole` stalls
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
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

pub struct Middlebox {
    pub url: String,
    mode: watch::Sender<Mode>,
    connections: Arc<AtomicUsize>,
}

impl Middlebox {
    /// Starts a proxy in front of `node`.
    pub async fn before(node: SocketAddr, mode: Mode) -> Middlebox {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("the listener is bound"));
        let mode = watch::Sender::new(mode);
        let modes = mode.clone();
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(serve(client, node, modes.subscribe()));
            }
        });
        Middlebox { url, mode, connections }
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    pub fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }
}

async fn serve(mut client: TcpStream, node: SocketAddr, mut modes: watch::Receiver<Mode>) {
    let mode = *modes.borrow_and_update();
    let http2 = speaks_http2(&client).await;
    match mode {
        Mode::Refuse => return,
        Mode::ResetHttp2 if http2 => return,
        Mode::BlackholeHttp2 if http2 => return hold(&mut modes).await,
        Mode::Blackhole => return hold(&mut modes).await,
        _ => {}
    }
    let Ok(mut node) = TcpStream::connect(node).await else { return };
    if mode == Mode::Trickle {
        let _ = trickle(client, node).await; // either side may close the connection
        return;
    }
    tokio::select! {
        _ = copy_bidirectional(&mut client, &mut node) => {}
        _ = modes.changed() => {
            if *modes.borrow() == Mode::Blackhole {
                hold(&mut modes).await;
            }
        }
    }
}

async fn trickle(client: TcpStream, node: TcpStream) -> std::io::Result<()> {
    let ((mut from_client, mut to_client), (mut from_node, mut to_node)) =
        (client.into_split(), node.into_split());
    let upload = tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_node).await });
    let mut few = [0; 512];
    loop {
        let count = from_node.read(&mut few).await?;
        if count == 0 {
            upload.abort();
            return Ok(());
        }
        to_client.write_all(&few[..count]).await?;
        tokio::time::sleep(Duration::from_millis(500)).await;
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
