//! The load and the backends, as cheap as can be: what they cost is paid by everybody alike.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context as _, Result, bail};
use futures_util::future::try_join_all;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::Instant,
};

/// No answer takes as long.
const PATIENCE: Duration = Duration::from_secs(10);

/// Bytes of a small body.
const SMALL: usize = 1 << 10;
/// Bytes of a large one.
pub(super) const LARGE: usize = 64 << 10;

/// What is asked for, and how.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    pub what: &'static str,
    pub connections: usize,
    pub posts: bool,
    pub answer_bytes: usize,
    /// A connection for each request.
    pub closes: bool,
    /// Over HTTP/2, with so many requests at once on each connection.
    pub http2_streams: Option<usize>,
}

/// The plainest work.
pub(super) const GET: Work = Work {
    what: "GET 1 KiB, 64 connections",
    connections: 64,
    posts: false,
    answer_bytes: SMALL,
    closes: false,
    http2_streams: None,
};

impl Work {
    fn request(&self) -> Vec<u8> {
        let path = if self.answer_bytes == LARGE { "/large" } else { "/small" };
        let close = if self.closes { "connection: close\r\n" } else { "" };
        match self.posts {
            false => format!("GET {path} HTTP/1.1\r\nhost: bench\r\n{close}\r\n").into_bytes(),
            true => format!(
                "POST {path} HTTP/1.1\r\nhost: bench\r\n{close}content-length: {SMALL}\r\n\r\n{}",
                "x".repeat(SMALL)
            )
            .into_bytes(),
        }
    }
}

/// One connection to whoever is measured.
struct Caller {
    address: SocketAddr,
    request: Vec<u8>,
    answer_bytes: usize,
    closes: bool,
    stream: Option<TcpStream>,
    bytes: Vec<u8>,
}

impl Caller {
    fn new(address: SocketAddr, work: &Work) -> Caller {
        let (request, answer_bytes, closes) = (work.request(), work.answer_bytes, work.closes);
        Caller { address, request, answer_bytes, closes, stream: None, bytes: vec![0; 96 << 10] }
    }

    /// Asks once and reads all of the answer.
    async fn call(&mut self) -> Result<()> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(self.address).await?;
                stream.set_nodelay(true)?;
                stream
            }
        };
        stream.write_all(&self.request).await?;
        let (mut have, mut want) = (0, usize::MAX);
        while have < want {
            if have == self.bytes.len() {
                bail!("an answer of more than {have} bytes");
            }
            let n = stream.read(&mut self.bytes[have..]).await?;
            if n == 0 {
                bail!("the connection was closed within an answer");
            }
            have += n;
            if want == usize::MAX
                && let Some(head) = self.bytes[..have].windows(4).position(|w| w == b"\r\n\r\n")
            {
                if !self.bytes.starts_with(b"HTTP/1.1 200 ") {
                    bail!("answered {:?}", String::from_utf8_lossy(&self.bytes[..head.min(100)]));
                }
                want = head + 4 + self.answer_bytes;
            }
        }
        if !self.closes {
            self.stream = Some(stream);
        }
        Ok(())
    }
}

/// Asks once, on a connection of its own.
pub(super) async fn once(address: SocketAddr) -> Result<()> {
    resting(address).await.map(drop)
}

/// A connection that has served a request.
pub(super) async fn resting(address: SocketAddr) -> Result<TcpStream> {
    let mut caller = Caller::new(address, &GET);
    tokio::time::timeout(PATIENCE, caller.call()).await.context("no answer")??;
    caller.stream.context("the connection was not kept")
}

type Sender = hyper::client::conn::http2::SendRequest<Empty<Bytes>>;

/// All who ask for one kind of work. Connections are kept from one time to the next.
pub(super) struct Callers {
    address: SocketAddr,
    work: Work,
    resting: Vec<Caller>,
    senders: Vec<Sender>,
}

impl Callers {
    /// Nobody has connected yet.
    pub fn new(address: SocketAddr, work: &Work) -> Callers {
        Callers { address, work: *work, resting: Vec::new(), senders: Vec::new() }
    }

    /// Each asks as soon as it has been answered, for so long and at least once. Returns how many requests that were; fails if any does.
    pub async fn closed_loop(&mut self, window: Duration) -> Result<u64> {
        if let Some(streams) = self.work.http2_streams {
            return self.closed_loop_http2(streams, window).await;
        }
        let end = Instant::now() + window;
        let ask = |_, mut caller: Caller| async move {
            let mut answered = 0;
            while answered == 0 || Instant::now() < end {
                caller.call().await?;
                answered += 1;
            }
            Ok((caller, answered))
        };
        Ok(self.each(window, ask).await?.iter().sum())
    }

    async fn closed_loop_http2(&mut self, streams: usize, window: Duration) -> Result<u64> {
        while self.senders.len() < self.work.connections {
            self.senders.push(connect_http2(self.address).await?);
        }
        let end = Instant::now() + window;
        let ask = |sender: &Sender| {
            try_join_all(
                (0..streams).map(|_| stream_loop(sender.clone(), self.address, self.work.answer_bytes, end)),
            )
        };
        let tasks = self.senders.iter().map(ask).collect();
        Ok(gather(tasks, self.work.what, window).await?.iter().flatten().sum())
    }

    /// `rate` requests a second over HTTP/1, one connection after the other. Returns how long each took, in milliseconds.
    ///
    /// One that has to wait for the answer before it counts from when it was due. Any other counts from
    /// when it is sent: timers here are up to a millisecond late, several times what a proxy takes.
    pub async fn fixed_rate(&mut self, rate: u32, window: Duration) -> Result<Vec<f64>> {
        if self.resting.is_empty() {
            // All connect first.
            self.closed_loop(Duration::ZERO).await?;
        }
        let (begin, apart) = (Instant::now(), Duration::from_secs(1) / rate);
        let between = apart * u32::try_from(self.work.connections)?;
        let ask = |nth, mut caller: Caller| async move {
            let (mut due, mut millis) = (begin + apart * (nth + 1), Vec::new());
            while due <= begin + window {
                let mut since = due;
                if millis.is_empty() || Instant::now() < due {
                    tokio::time::sleep_until(due).await;
                    since = Instant::now();
                }
                caller.call().await?;
                millis.push(since.elapsed().as_secs_f64() * 1e3);
                due += between;
            }
            Ok((caller, millis))
        };
        Ok(self.each(window, ask).await?.concat())
    }

    /// Lends each caller, with its number, to a task that lasts for a `window`.
    async fn each<T, F>(&mut self, window: Duration, ask: impl Fn(u32, Caller) -> F) -> Result<Vec<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<(Caller, T)>> + Send + 'static,
    {
        self.resting.resize_with(self.work.connections, || Caller::new(self.address, &self.work));
        let tasks = (0..).zip(self.resting.drain(..)).map(|(nth, caller)| ask(nth, caller)).collect();
        let (callers, seen) = gather(tasks, self.work.what, window).await?.into_iter().unzip();
        self.resting = callers;
        Ok(seen)
    }
}

/// A connection of HTTP/2, which the proxy takes without being asked first. It ends with its last sender.
async fn connect_http2(address: SocketAddr) -> Result<Sender> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (sender, connection) = handshake.await.context("no HTTP/2")?;
    tokio::spawn(connection);
    Ok(sender)
}

async fn stream_loop(
    mut sender: Sender,
    address: SocketAddr,
    answer_bytes: usize,
    end: Instant,
) -> Result<u64> {
    let mut answered = 0;
    while Instant::now() < end {
        let request = hyper::Request::get(format!("http://{address}/small")).body(Empty::new())?;
        sender.ready().await?;
        let response = sender.send_request(request).await?;
        if response.status() != hyper::StatusCode::OK {
            bail!("answered {}", response.status());
        }
        let body = response.into_body().collect().await?.to_bytes();
        if body.len() != answer_bytes {
            bail!("answered {} bytes instead of {answer_bytes}", body.len());
        }
        answered += 1;
    }
    Ok(answered)
}

async fn gather<T: 'static>(mut callers: JoinSet<Result<T>>, what: &str, window: Duration) -> Result<Vec<T>> {
    let all = async {
        let mut all = Vec::new();
        while let Some(ended) = callers.join_next().await {
            let ended = ended.context("a caller has panicked")?;
            all.push(ended.with_context(|| format!("{what}: a request failed"))?);
        }
        Ok(all)
    };
    tokio::time::timeout(window + PATIENCE, all).await.with_context(|| format!("{what}: no answer"))?
}

/// A backend in this process: it answers each request with a small or a large body. Ends when dropped.
#[derive(Debug)]
pub(super) struct Backend {
    pub address: SocketAddr,
    task: AbortHandle,
}

impl Backend {
    pub async fn start() -> Result<Backend> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let answer = |len: usize| {
            format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {len}\r\ndate: Thu, 01 Jan 1970 00:00:00 GMT\r\n\r\n{}",
                "x".repeat(len)
            )
            .into_bytes()
        };
        let (small, large): (&'static [u8], &'static [u8]) = (answer(SMALL).leak(), answer(LARGE).leak());
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                drop(stream.set_nodelay(true));
                tokio::spawn(serve(stream, small, large));
            }
        });
        Ok(Backend { address, task: task.abort_handle() })
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Requests come one at a time, and bodies are of [`SMALL`] bytes.
async fn serve(mut stream: TcpStream, small: &'static [u8], large: &'static [u8]) {
    let mut bytes = vec![0; 8 << 10];
    let mut have = 0;
    while let Ok(n @ 1..) = stream.read(&mut bytes[have..]).await {
        have += n;
        let Some(head) = bytes[..have].windows(4).position(|w| w == b"\r\n\r\n") else { continue };
        let body = if bytes.starts_with(b"POST ") { SMALL } else { 0 };
        if have < head + 4 + body {
            continue;
        }
        let answer = if bytes[..head].windows(6).any(|w| w == b"/large") { large } else { small };
        have = 0;
        if stream.write_all(answer).await.is_err() {
            return;
        }
    }
}
