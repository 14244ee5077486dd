//! The built-in HTTP/1 load generator and the backends. Both are minimal, because they share the CPUs with the proxies.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::BoxBody};
use hyper::{
    body::{Bytes, Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    runtime::Runtime,
    task::{AbortHandle, JoinSet},
    time::Instant,
};

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The size of a small body in bytes.
pub(super) const SMALL: usize = 1 << 10;
/// The size of a large body in bytes.
pub(super) const LARGE: usize = 64 << 10;
/// The size of an HTML page in bytes. It is requested with gzip.
pub(super) const PAGE: usize = 50 << 10;
/// The size of a download in bytes.
pub(super) const HUGE: usize = 1 << 20;

/// The path of each body size. The last also serves all other paths, such as those of health checks.
const PATHS: [(&str, usize); 4] = [("/huge", HUGE), ("/page", PAGE), ("/large", LARGE), ("/small", SMALL)];

/// A gRPC message that has [`SMALL`] bytes with its prefix.
pub(super) static MESSAGE: [u8; SMALL] = {
    let (mut message, len) = ([0; SMALL], (SMALL as u16 - 5).to_be_bytes());
    message[3] = len[0];
    message[4] = len[1];
    message
};

/// A third-party load generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tool {
    /// Sends only HTTP/1 GETs.
    Wrk,
    H2load,
}

/// The requests to send and the connections to send them on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub what: &'static str,
    pub connections: usize,
    /// Whether requests have a body. With HTTP/2, they are then gRPC calls.
    pub posts: bool,
    pub response_bytes: usize,
    /// Whether each request uses a new connection.
    pub closes: bool,
    /// If set, use HTTP/2 with this many concurrent streams per connection. This needs h2load.
    pub http2_streams: Option<usize>,
    /// The program that sends the requests in place of [`Callers`].
    pub tool: Option<Tool>,
}

/// The basic workload.
pub(super) const GET: Workload = Workload {
    what: "GET 1 KiB, 64 connections",
    connections: 64,
    posts: false,
    response_bytes: SMALL,
    closes: false,
    http2_streams: None,
    tool: None,
};

impl Workload {
    pub fn path(&self) -> &'static str {
        PATHS.iter().find(|(_, len)| *len == self.response_bytes).map_or("/", |(path, _)| path)
    }

    fn request(&self) -> Vec<u8> {
        let path = self.path();
        let close = if self.closes { "connection: close\r\n" } else { "" };
        match self.posts {
            false if self.response_bytes == PAGE => {
                format!("GET {path} HTTP/1.1\r\nhost: bench\r\naccept-encoding: gzip\r\n\r\n").into_bytes()
            }
            false => format!("GET {path} HTTP/1.1\r\nhost: bench\r\n{close}\r\n").into_bytes(),
            true => format!(
                "POST {path} HTTP/1.1\r\nhost: bench\r\n{close}content-length: {SMALL}\r\n\r\n{}",
                "x".repeat(SMALL)
            )
            .into_bytes(),
        }
    }
}

/// One HTTP/1 client connection to a proxy.
struct Caller {
    address: SocketAddr,
    request: Vec<u8>,
    response_bytes: usize,
    closes: bool,
    tls: Option<Arc<flux_tls::Client>>,
    stream: Option<TcpStream>,
    tls_stream: Option<Box<flux_tls::tokio_rustls::client::TlsStream<TcpStream>>>,
    bytes: Vec<u8>,
}

impl Caller {
    fn new(address: SocketAddr, work: &Workload) -> Caller {
        let (request, response_bytes, closes) = (work.request(), work.response_bytes, work.closes);
        Caller {
            address,
            request,
            response_bytes,
            closes,
            tls: None,
            stream: None,
            tls_stream: None,
            bytes: vec![0; 96 << 10],
        }
    }

    /// Sends one request and reads the whole response.
    async fn call(&mut self) -> Result<()> {
        if let Some(mut stream) = self.tls_stream.take() {
            self.exchange(&mut stream).await?;
            self.tls_stream = Some(stream);
            return Ok(());
        }
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(self.address).await?;
                stream.set_nodelay(true)?;
                stream
            }
        };
        if let Some(tls) = self.tls.clone() {
            let mut stream = Box::new(tls.connect(&self.address.ip().to_string(), stream).await?);
            self.exchange(&mut stream).await?;
            self.tls_stream = (!self.closes).then_some(stream);
            return Ok(());
        }
        self.exchange(&mut stream).await?;
        if !self.closes {
            self.stream = Some(stream);
        }
        Ok(())
    }

    async fn exchange(&mut self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<()> {
        stream.write_all(&self.request).await?;
        stream.flush().await?;
        if self.response_bytes == PAGE {
            return read_compressed(stream, &mut self.bytes).await.map(drop);
        }
        let (mut have, mut want) = (0, usize::MAX);
        while have < want {
            // The body is not kept.
            let at = if want == usize::MAX { have } else { 0 };
            if at == self.bytes.len() {
                bail!("the response head exceeds {have} bytes");
            }
            let n = stream.read(&mut self.bytes[at..]).await?;
            if n == 0 {
                bail!("the connection closed before the response was complete");
            }
            have += n;
            if want == usize::MAX
                && let Some(head) = self.bytes[..have].windows(4).position(|w| w == b"\r\n\r\n")
            {
                if !self.bytes.starts_with(b"HTTP/1.1 200 ") {
                    bail!("unexpected response: {:?}", String::from_utf8_lossy(&self.bytes[..head.min(100)]));
                }
                want = head + 4 + self.response_bytes;
            }
        }
        Ok(())
    }
}

/// Reads a chunked gzip response into `bytes`, and returns the length of its body with the chunk sizes.
async fn read_compressed(stream: &mut (impl AsyncRead + Unpin), bytes: &mut [u8]) -> Result<usize> {
    let (mut have, mut head) = (0, None);
    while !bytes[..have].ends_with(b"\r\n0\r\n\r\n") {
        match stream.read(&mut bytes[have..]).await? {
            0 => bail!("the compressed response is incomplete or too long"),
            n => have += n,
        }
        if head.is_none()
            && let Some(end) = bytes[..have].windows(4).position(|w| w == b"\r\n\r\n")
        {
            let text = String::from_utf8_lossy(&bytes[..end]);
            if !text.starts_with("HTTP/1.1 200 ") || !text.contains(": gzip") {
                bail!("unexpected response: {text:?}");
            }
            head = Some(end + 4);
        }
    }
    Ok(have - head.unwrap_or_default())
}

/// Returns the size of the response to one request of `work`, which asks for the page.
pub(super) async fn compressed_bytes(address: SocketAddr, work: &Workload) -> Result<usize> {
    let (mut stream, mut bytes) = (TcpStream::connect(address).await?, vec![0; 2 * PAGE]);
    stream.write_all(&work.request()).await?;
    tokio::time::timeout(TIMEOUT, read_compressed(&mut stream, &mut bytes))
        .await
        .context("the request timed out")?
}

/// Returns a page that compresses about as well as English text: paragraphs of words with a Zipf distribution.
fn page() -> String {
    let mut rng = fastrand::Rng::with_seed(1);
    let words: Vec<String> =
        (0..2_000).map(|_| (0..rng.usize(2..10)).map(|_| rng.lowercase()).collect()).collect();
    let mut page = String::new();
    while page.len() < PAGE {
        page += &words[(words.len() as f64).powf(rng.f64()) as usize - 1];
        page += if rng.u8(..40) == 0 { ".</p>\n<p class=\"text\">" } else { " " };
    }
    page.truncate(PAGE);
    page
}

/// Sends one request on a new connection.
pub(super) async fn once(address: SocketAddr) -> Result<()> {
    idle(address).await.map(drop)
}

/// Returns an idle connection that has served one request.
pub(super) async fn idle(address: SocketAddr) -> Result<TcpStream> {
    let mut caller = Caller::new(address, &GET);
    tokio::time::timeout(TIMEOUT, caller.call()).await.context("the request timed out")??;
    caller.stream.context("the connection was not kept alive")
}

/// The clients of one workload. Their connections are reused across calls.
pub(super) struct Callers {
    address: SocketAddr,
    /// If set, connections use TLS.
    tls: Option<Arc<flux_tls::Client>>,
    work: Workload,
    idle: Vec<Caller>,
}

impl Callers {
    /// Creates the clients without connecting them.
    pub fn new(address: SocketAddr, tls: Option<Arc<flux_tls::Client>>, work: &Workload) -> Callers {
        Callers { address, tls, work: *work, idle: Vec::new() }
    }

    /// Sends requests in a closed loop for `window`, at least one per client. Returns the number of requests,
    /// and fails if any request fails.
    pub async fn closed_loop(&mut self, window: Duration) -> Result<u64> {
        let end = Instant::now() + window;
        let task_for = |_, mut caller: Caller| async move {
            let mut completed = 0;
            while completed == 0 || Instant::now() < end {
                caller.call().await?;
                completed += 1;
            }
            Ok((caller, completed))
        };
        Ok(self.each(window, task_for).await?.iter().sum())
    }

    /// Sends `rate` HTTP/1 requests per second, rotating over the connections. Returns the latencies in milliseconds.
    ///
    /// A request that is delayed by the previous response is timed from its scheduled start. Any other request is timed
    /// from when it is sent, because timers fire up to a millisecond late, which is several times a proxy's latency.
    pub async fn fixed_rate(&mut self, rate: u32, window: Duration) -> Result<Vec<f64>> {
        if self.idle.is_empty() {
            // Open all connections first.
            self.closed_loop(Duration::ZERO).await?;
        }
        let (begin, apart) = (Instant::now(), Duration::from_secs(1) / rate);
        let between = apart * u32::try_from(self.work.connections)?;
        let task_for = |nth, mut caller: Caller| async move {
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
        Ok(self.each(window, task_for).await?.concat())
    }

    /// Runs one task per client, passing it the client and its index. The tasks are expected to last for `window`.
    async fn each<T, F>(&mut self, window: Duration, task_for: impl Fn(u32, Caller) -> F) -> Result<Vec<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<(Caller, T)>> + Send + 'static,
    {
        self.idle.resize_with(self.work.connections, || Caller {
            tls: self.tls.clone(),
            ..Caller::new(self.address, &self.work)
        });
        let tasks = (0..).zip(self.idle.drain(..)).map(|(nth, caller)| task_for(nth, caller)).collect();
        let (callers, seen) = gather(tasks, self.work.what, window).await?.into_iter().unzip();
        self.idle = callers;
        Ok(seen)
    }
}

/// Sends a GET over a new TLS connection, and returns whether that resumed a session.
pub(super) async fn resumes(address: SocketAddr, tls: &flux_tls::Client) -> Result<bool> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let mut stream = tls.connect(&address.ip().to_string(), stream).await?;
    Caller::new(address, &GET).exchange(&mut stream).await?;
    Ok(stream.get_ref().1.handshake_kind() == Some(flux_tls::rustls::HandshakeKind::Resumed))
}

/// Answers a POST as a unary gRPC call, and any other request with the small body.
async fn respond_http2(
    request: hyper::Request<Incoming>,
) -> hyper::Result<hyper::Response<BoxBody<Bytes, !>>> {
    if request.method() != http::Method::POST {
        return Ok(hyper::Response::new(Full::new(Bytes::from_static(&[b'x'; SMALL])).boxed()));
    }
    request.into_body().collect().await?;
    let mut trailers = http::HeaderMap::new();
    trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from_static(&MESSAGE)), Frame::trailers(trailers)];
    let mut response =
        hyper::Response::new(BoxBody::new(StreamBody::new(futures_util::stream::iter(frames.map(Ok)))));
    response.headers_mut().insert("content-type", http::HeaderValue::from_static("application/grpc"));
    Ok(response)
}

async fn gather<T: 'static>(mut callers: JoinSet<Result<T>>, what: &str, window: Duration) -> Result<Vec<T>> {
    let all = async {
        let mut all = Vec::new();
        while let Some(ended) = callers.join_next().await {
            let ended = ended.context("a client task panicked")?;
            all.push(ended.with_context(|| format!("{what}: a request failed"))?);
        }
        Ok(all)
    };
    tokio::time::timeout(window + TIMEOUT, all).await.with_context(|| format!("{what}: timed out"))?
}

/// The threads of the backends. Real clients and backends are scheduled separately. Sharing the generator's threads would
/// change how many requests a proxy finds each time it wakes, and so its CPU time.
static BACKENDS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(Runtime::new);

/// An in-process backend that responds with a body of a fixed size. It stops accepting connections when dropped.
#[derive(Debug)]
pub(super) struct Backend {
    pub address: SocketAddr,
    task: AbortHandle,
}

impl Backend {
    /// Starts an HTTP/1 backend that serves all [`PATHS`].
    pub async fn start() -> Result<Backend> {
        let response = |len: usize| {
            let (kind, body) =
                if len == PAGE { ("content-type: text/html\r\n", page()) } else { ("", "x".repeat(len)) };
            format!(
                "HTTP/1.1 200 OK\r\n{kind}content-length: {len}\r\ndate: Thu, 01 Jan 1970 00:00:00 GMT\r\n\r\n{body}"
            )
            .into_bytes()
        };
        let responses = PATHS.map(|(_, len)| &*response(len).leak());
        Self::listen(move |stream| serve(stream, responses)).await
    }

    /// Starts an HTTP/2 backend without TLS that serves only the small body and gRPC calls.
    pub async fn start_http2() -> Result<Backend> {
        Self::listen(|stream| async move {
            let respond = service_fn(respond_http2);
            // A proxy may close the connection at any time.
            drop(
                http2::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), respond)
                    .await,
            );
        })
        .await
    }

    /// Starts a backend that passes each connection to `serve`.
    pub async fn listen<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> Result<Backend>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let runtime = BACKENDS.as_ref().context("cannot start the threads of the backends")?;
        let listener = runtime.spawn(TcpListener::bind("127.0.0.1:0")).await??;
        let address = listener.local_addr()?;
        let task = runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                drop(stream.set_nodelay(true));
                tokio::spawn(serve(stream));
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

/// Serves one connection. Assumes that requests are not pipelined and that POST bodies have [`SMALL`] bytes.
async fn serve(mut stream: TcpStream, responses: [&'static [u8]; PATHS.len()]) {
    let mut bytes = vec![0; 8 << 10];
    let mut have = 0;
    while let Ok(n @ 1..) = stream.read(&mut bytes[have..]).await {
        have += n;
        let Some(head) = bytes[..have].windows(4).position(|w| w == b"\r\n\r\n") else { continue };
        let body = if bytes.starts_with(b"POST ") { SMALL } else { 0 };
        if have < head + 4 + body {
            continue;
        }
        let target = bytes[..head].split(|byte| *byte == b' ').nth(1).unwrap_or_default();
        let nth = PATHS.iter().position(|(path, _)| target.ends_with(path.as_bytes()));
        let response = responses[nth.unwrap_or(PATHS.len() - 1)];
        have = 0;
        if stream.write_all(response).await.is_err() {
            return;
        }
    }
}
