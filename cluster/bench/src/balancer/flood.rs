//! Clients that keep guessing passwords. Each guess is new, so that no cache can answer it.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The number of clients.
pub(super) const CONNECTIONS: usize = 64;

/// An `htpasswd` file with a hash of cost 10.
pub(super) const USERS: &str = "bench:$2y$10$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC\n";

/// A running flood. Dropping it stops the clients.
pub(super) struct Flood {
    clients: JoinSet<Result<u64>>,
    stop: DropGuard,
}

impl Flood {
    /// Starts guessing at the path `/private` of `address`.
    pub fn begin(address: SocketAddr) -> Flood {
        let stop = CancellationToken::new();
        let clients = (0..CONNECTIONS).map(|_| guess(address, stop.clone())).collect();
        Flood { clients, stop: stop.drop_guard() }
    }

    /// Waits for the last responses, and returns the number of guesses that were checked and refused.
    pub async fn end(self) -> Result<u64> {
        drop(self.stop);
        self.clients.join_all().await.into_iter().sum::<Result<u64>>().context("a password guess failed")
    }
}

async fn guess(address: SocketAddr, stop: CancellationToken) -> Result<u64> {
    let (mut stream, mut checked) = (TcpStream::connect(address).await?, 0);
    while !stop.is_cancelled() {
        // `YmVuY2g6` is `bench:` in base64, and any letters and digits continue it.
        let password: String = (0..16).map(|_| fastrand::alphanumeric()).collect();
        let request = format!(
            "HEAD /private HTTP/1.1\r\nhost: bench\r\nauthorization: Basic YmVuY2g6{password}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut head = Vec::with_capacity(512);
        while !head.ends_with(b"\r\n\r\n") {
            ensure!(stream.read_buf(&mut head).await? > 0, "the connection was closed");
        }
        let is_checked = head.starts_with(b"HTTP/1.1 401 ");
        ensure!(
            is_checked || head.starts_with(b"HTTP/1.1 429 "),
            "unexpected {}",
            String::from_utf8_lossy(&head)
        );
        checked += u64::from(is_checked);
    }
    Ok(checked)
}
