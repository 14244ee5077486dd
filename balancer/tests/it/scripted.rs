//! A backend whose behaviour on each connection is a function that the test supplies.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::balancer::{Balancer, system_with};
use crate::registry::Registry;

pub struct ScriptedBackend {
    pub url: String,
    task: JoinHandle<()>,
}

/// One accepted connection.
pub struct Connection {
    /// Unique within the backend.
    pub number: usize,
    pub stream: BufReader<TcpStream>,
}

impl ScriptedBackend {
    pub async fn start<F>(script: impl Fn(Connection) -> F + Send + 'static) -> ScriptedBackend
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            for number in 0.. {
                let Ok((stream, _)) = listener.accept().await else { return };
                stream.set_nodelay(true).unwrap();
                connections.spawn(script(Connection { number, stream: BufReader::new(stream) }));
            }
        });
        ScriptedBackend { url, task }
    }
}

impl Drop for ScriptedBackend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Returns the next request head, decoded as Latin-1. Responds to health checks itself.
    pub async fn head(&mut self) -> Option<String> {
        loop {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                self.stream.read_until(b'\n', &mut head).await.ok().filter(|&n| n > 0)?;
            }
            if !head.starts_with(b"GET /health ") {
                return Some(head.into_iter().map(char::from).collect());
            }
            self.respond("200 OK", "").await;
        }
    }

    /// Like [`Connection::head`], but also reads and discards a body of known length.
    pub async fn request(&mut self) -> Option<String> {
        let head = self.head().await?;
        let length = header(&head, "content-length").map_or(0, |length| length.parse().unwrap());
        self.stream.read_exact(&mut vec![0; length]).await.ok()?;
        Some(head)
    }

    /// Sends a response. `start` is the status, optionally followed by header lines.
    pub async fn respond(&mut self, start: &str, body: &str) {
        self.send(format!("HTTP/1.1 {start}\r\ncontent-length: {}\r\n\r\n{body}", body.len())).await;
    }

    /// Sends `bytes`, unless the balancer has closed the connection.
    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let _ = self.stream.write_all(bytes.as_ref()).await;
    }
}

/// Returns the value of the header `name`, which is in lower case.
pub fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// Starts a backend named `s` that runs `script`, and a balancer with one worker and `settings`.
pub async fn system<F>(
    settings: &str,
    script: impl Fn(Connection) -> F + Send + 'static,
) -> (Registry, ScriptedBackend, Balancer)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (registry, _, lb) = system_with(0, &format!("workers: 1\n{settings}")).await;
    let backend = ScriptedBackend::start(script).await;
    registry.register("s", &backend.url);
    lb.wait_for_rotation(&["s"]).await;
    (registry, backend, lb)
}
