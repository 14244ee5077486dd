//! A loopback server that passes and counts the health checks of all instances.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

/// The first of the instances' loopback addresses.
const FIRST_ADDRESS: u32 = Ipv4Addr::new(127, 16, 0, 1).to_bits();
/// The listen backlog. It exceeds the number of checks that a balancer runs at once.
const BACKLOG: u32 = 1_024;
/// The limits on the size of a request and on the wait for it.
const REQUEST_BYTES_MAX: usize = 1_024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// The server. It stops when this is dropped.
pub(super) struct Backends {
    pub addresses: Arc<[SocketAddr]>,
    checks: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl Backends {
    /// Gives each of `instances` its own address, as far as the open file limit allows a connection to each.
    pub fn start(instances: u64) -> Result<Backends> {
        let (checks, mut tasks) = (Arc::<AtomicU64>::default(), JoinSet::new());
        let socket = TcpSocket::new_v4()?;
        socket
            .bind_device(Some(b"lo"))
            .context("cannot bind to the loopback interface, which needs Linux 5.7")?;
        socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
        let port = socket.local_addr()?.port();
        tasks.spawn(accept(socket.listen(BACKLOG)?, checks.clone()));
        let count = instances.min(flux_runtime::raise_open_files() as u64 * 2 / 5) as u32;
        let addresses = (0..count).map(|n| (Ipv4Addr::from_bits(FIRST_ADDRESS + n), port).into()).collect();
        Ok(Backends { addresses, checks, _tasks: tasks })
    }

    /// Returns the number of health checks served.
    pub fn checks(&self) -> u64 {
        self.checks.load(Ordering::Relaxed)
    }
}

async fn accept(listener: TcpListener, checks: Arc<AtomicU64>) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(connections.spawn(respond(stream, checks.clone()))),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn respond(mut stream: TcpStream, checks: Arc<AtomicU64>) -> std::io::Result<()> {
    const CLOSE: &[u8] = b"connection: close";
    let mut request = Vec::with_capacity(REQUEST_BYTES_MAX);
    loop {
        request.clear();
        while !request.ends_with(b"\r\n\r\n") {
            let read = timeout(REQUEST_TIMEOUT, stream.read_buf(&mut request)).await??;
            if read == 0 || request.len() >= REQUEST_BYTES_MAX {
                return Ok(());
            }
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await?;
        checks.fetch_add(1, Ordering::Relaxed);
        if request.split(|byte| *byte == b'\n').any(|line| line.starts_with(CLOSE)) {
            return Ok(());
        }
    }
}
