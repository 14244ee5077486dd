//! Loopback servers that pass and count the health checks of all instances.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

/// Each check is a new connection. One port would run out of client ports at about 28,000 recent connections.
const LISTENERS: usize = 16;
/// The listen backlog. It exceeds the number of checks that a balancer runs at once.
const BACKLOG: u32 = 1_024;
/// The limits on the size of a request and on the time to serve it.
const REQUEST_BYTES_MAX: usize = 1_024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// The servers. They stop when this is dropped.
pub(super) struct Backends {
    pub addresses: Arc<[SocketAddr]>,
    checks: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl Backends {
    pub fn start() -> Result<Backends> {
        let (mut addresses, checks, mut tasks) = (Vec::new(), Arc::<AtomicU64>::default(), JoinSet::new());
        for _ in 0..LISTENERS {
            let socket = TcpSocket::new_v4()?;
            socket.bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
            addresses.push(socket.local_addr()?);
            tasks.spawn(accept(socket.listen(BACKLOG)?, checks.clone()));
        }
        Ok(Backends { addresses: addresses.into(), checks, _tasks: tasks })
    }

    /// Returns the number of health checks served.
    pub fn checks(&self) -> u64 {
        self.checks.load(Ordering::Relaxed)
    }
}

async fn accept(listener: TcpListener, checks: Arc<AtomicU64>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(timeout(REQUEST_TIMEOUT, respond(stream, checks.clone())))),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn respond(mut stream: TcpStream, checks: Arc<AtomicU64>) -> std::io::Result<()> {
    let mut request =
        BufReader::with_capacity(REQUEST_BYTES_MAX, (&mut stream).take(REQUEST_BYTES_MAX as u64));
    let mut line = Vec::new();
    while line != b"\r\n" {
        line.clear();
        if request.read_until(b'\n', &mut line).await? == 0 {
            return Ok(());
        }
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await?;
    checks.fetch_add(1, Ordering::Relaxed);
    Ok(())
}
