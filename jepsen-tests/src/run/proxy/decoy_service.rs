//! An instance of a service without a route. The balancers must never send it a request.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flux::{Client, Instance, Registration, ShutdownOptions};
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::monotonic_ns;
use crate::traffic::RECEIVED;

const ID: &str = "stranger-1";
/// The maximum number of bytes read from a request.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A registered, listening decoy instance.
pub(super) struct DecoyService {
    registration: Registration,
    _listens: DropGuard,
}

impl DecoyService {
    /// Listens on a free port of `host`, the caller's address, and registers it.
    pub(super) async fn register(dir: &Path, registry: &[String], host: IpAddr) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((host, 0)).await?;
        let port = listener.local_addr()?.port();
        let stop = CancellationToken::new();
        let file: Arc<Path> = PathBuf::from(dir).join(format!("{RECEIVED}{ID}.jsonl")).into();
        std::fs::write(&file, "")?;
        tokio::spawn(stop.clone().run_until_cancelled_owned(listen(listener, file)));
        let instance = Instance::new("stranger", host.to_string(), port).id(ID);
        let registration = Client::builder(registry).name(ID).build()?.register(instance).await?;
        Ok(Self { registration, _listens: stop.drop_guard() })
    }

    /// Deregisters the decoy.
    pub(super) async fn leave(self) -> anyhow::Result<()> {
        Ok(self.registration.shutdown(ShutdownOptions::default()).await?)
    }
}

async fn listen(listener: TcpListener, file: Arc<Path>) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(note(stream, file.clone()));
    }
}

/// Records a request if it has an id. Client requests have one, and health checks do not.
async fn note(stream: TcpStream, file: Arc<Path>) {
    let mut head = Vec::new();
    let mut stream = stream.take(HEAD_BYTES_MAX as u64);
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        match stream.read_buf(&mut head).await {
            Ok(read) if read > 0 => {}
            _ => return,
        }
    }
    let head = String::from_utf8_lossy(&head).to_ascii_lowercase();
    let id = head.lines().find_map(|line| line.strip_prefix("x-request-id:"));
    let (Some(id), Ok(at_ns)) = (id, monotonic_ns()) else { return };
    let method = head.split(' ').next().unwrap_or_default().to_ascii_uppercase();
    let line = format!("{}\n", json!({ "at_ns": at_ns, "method": method, "id": id.trim() }));
    if let Ok(mut file) = OpenOptions::new().append(true).open(&file) {
        drop(file.write_all(line.as_bytes())); // The request gets no response, so the test fails even if this write does.
    }
}
