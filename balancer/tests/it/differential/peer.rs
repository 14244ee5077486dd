//! One side of a request, as client or backend, over HTTP/1 or HTTP/2. It follows a script and records what it receives,
//! in a form that does not depend on the protocol.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Barrier, mpsc};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

pub const MIB: usize = 1 << 20;
const WINDOW_BYTES: u32 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    Http1,
    Http2,
}

/// A head is `METHOD PATH` or a status, followed by lines of `name: value`.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Sends a head that a body follows.
    Head(&'static str),
    /// Sends a head without a body.
    OnlyHead(&'static str),
    Data(&'static str),
    Zeros(usize),
    /// Sends all that flow control allows, once in each simulated round trip, until that is a mebibyte.
    Bursts,
    End,
    Trailers(&'static str),
    /// Resets the stream. In HTTP/1, closes the connection.
    Reset(Reason),
    Disconnect,
    GoAway,
    SendPing,
    ReadHead,
    /// Reads this many bytes without opening the window.
    Read(usize),
    ReadToEnd,
    /// Like `ReadToEnd`, but does not record the data.
    Skip,
    /// Waits until the other side has reached its own `Meet`.
    Meet,
    /// Stays silent for this many milliseconds.
    Idle(u64),
}

pub struct Peer {
    wire: Wire,
    seen: Vec<String>,
    is_grpc: bool,
}

enum Wire {
    Http1(Http1),
    Http2(Box<Http2>),
}

enum Received {
    Data(Vec<u8>),
    End(Vec<String>),
    Reset(Reason),
    Disconnected,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Body {
    Length(usize),
    Chunked,
    Tunnel,
}

struct Http1 {
    stream: BufReader<TcpStream>,
    sending: Body,
    receiving: Body,
}

#[derive(Default)]
struct Http2 {
    client: Option<(SendRequest<Bytes>, PingPong, AbortOnDropHandle<()>)>,
    response: Option<ResponseFuture>,
    /// The channel takes `GoAway` and `Disconnect` to the connection's task.
    backend: Option<(SendResponse<Bytes>, mpsc::UnboundedSender<Step>)>,
    sending: Option<SendStream<Bytes>>,
    receiving: Option<RecvStream>,
}

impl Peer {
    pub async fn connect(version: Version, address: SocketAddr) -> Peer {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        if version == Version::Http1 {
            return Peer::new(Wire::Http1(Http1::new(stream)));
        }
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (sender, mut connection) = builder.max_send_buffer_size(2 * MIB).handshake(stream).await.unwrap();
        let pings = connection.ping_pong().unwrap();
        let task = AbortOnDropHandle::new(tokio::spawn(async move { drop(connection.await) }));
        Peer::new(Wire::Http2(Box::new(Http2 { client: Some((sender, pings, task)), ..Http2::default() })))
    }

    fn new(wire: Wire) -> Peer {
        Peer { wire, seen: Vec::new(), is_grpc: false }
    }

    /// Follows `steps`, and returns what it has received. The connection stays open until the other side is done too.
    pub async fn run(mut self, steps: &[Step], meeting: &Barrier) -> Vec<String> {
        for &step in steps {
            match (step, &mut self.wire) {
                (Step::Meet, _) => _ = meeting.wait().await,
                (Step::Idle(ms), _) => sleep(Duration::from_millis(ms)).await,
                (Step::ReadHead, Wire::Http1(wire)) => match wire.read_head().await {
                    Some(head) => self.record_head(head),
                    None => self.record_end(Received::Disconnected),
                },
                (Step::ReadHead, Wire::Http2(wire)) => match wire.read_head().await {
                    Ok(head) => self.record_head(head),
                    Err(error) => self.record_end(failure(&error)),
                },
                (Step::Read(len), _) => self.read(len, true).await,
                (Step::ReadToEnd, _) => self.read(usize::MAX, true).await,
                (Step::Skip, _) => self.read(usize::MAX, false).await,
                (_, Wire::Http1(wire)) => wire.send(step).await,
                (_, Wire::Http2(wire)) => {
                    self.is_grpc |= matches!(step, Step::Head(head) if head.contains("application/grpc\n"));
                    self.seen.extend(wire.send(step).await);
                }
            }
        }
        meeting.wait().await;
        self.seen
    }

    async fn read(&mut self, len: usize, is_recorded: bool) {
        let (mut body, mut end) = (Vec::new(), None);
        while body.len() < len && end.is_none() {
            let received = match &mut self.wire {
                Wire::Http1(wire) => wire.read().await.unwrap_or(Received::Disconnected),
                Wire::Http2(wire) => wire.read(len == usize::MAX).await,
            };
            match received {
                Received::Data(data) => body.extend(data),
                other => end = Some(other),
            }
        }
        match body.len() {
            1..100 if is_recorded => self.seen.push(String::from_utf8_lossy(&body).into_owned()),
            100.. if is_recorded => self.seen.push(format!("{} bytes", body.len())),
            _ => {}
        }
        end.into_iter().for_each(|end| self.record_end(end));
    }

    /// Records a head, without the fields that every proxy changes.
    fn record_head(&mut self, mut lines: Vec<String>) {
        let is_grpc = lines.iter().any(|line| line == "content-type: application/grpc");
        let own = [
            "host:",
            "date:",
            "x-forwarded-",
            "x-real-ip:",
            "x-request-id:",
            "connection:",
            "transfer-encoding:",
        ];
        lines.retain(|line| !own.iter().any(|name| line.starts_with(name)));
        // gRPC clients show a length as metadata. Every HTTP/2 backend is offered trailers.
        lines.retain(|line| is_grpc || line != "content-length: 0");
        lines.retain(|line| matches!(self.wire, Wire::Http1(_)) || line != "te: trailers");
        lines[1..].sort();
        self.seen.push(lines.join(", "));
    }

    fn record_end(&mut self, end: Received) {
        self.seen.push(match end {
            Received::Data(_) => unreachable!("data does not end a body"),
            Received::End(mut trailers) => {
                trailers.retain(|line| !line.starts_with("grpc-message:"));
                trailers.sort();
                format!("end {trailers:?}")
            }
            // This is what gRPC clients report.
            Received::Disconnected if self.is_grpc => r#"end ["grpc-status: 14"]"#.to_owned(),
            Received::Disconnected | Received::Reset(Reason::INTERNAL_ERROR) => "aborted".to_owned(),
            Received::Reset(code) => format!("aborted: {code:?}"),
        });
    }
}

impl Http1 {
    fn new(stream: TcpStream) -> Http1 {
        Http1 { stream: BufReader::new(stream), sending: Body::Length(0), receiving: Body::Length(0) }
    }

    async fn send(&mut self, step: Step) {
        let bytes = match step {
            Step::Head(head) => self.head(head, true).into(),
            Step::OnlyHead(head) => self.head(head, false).into(),
            Step::Data(text) => self.frame(text.as_bytes()),
            Step::Zeros(len) => self.frame(&vec![0; len]),
            Step::End if self.sending == Body::Chunked => b"0\r\n\r\n".to_vec(),
            Step::Trailers(lines) => format!("0\r\n{}\r\n\r\n", lines.replace('\n', "\r\n")).into(),
            Step::End if self.sending == Body::Tunnel => return drop(self.stream.shutdown().await),
            Step::Reset(_) | Step::Disconnect => {
                return drop(
                    socket2::SockRef::from(self.stream.get_ref()).shutdown(std::net::Shutdown::Both),
                );
            }
            _ => return,
        };
        // A failure shows in what the other side records.
        let _ = self.stream.write_all(&bytes).await;
    }

    fn head(&mut self, head: &str, has_body: bool) -> String {
        let head = head.replace("\ncookie: b", "; b");
        let (start, fields) = head.split_once('\n').unwrap_or((&head, ""));
        let is_request = start.contains(' ');
        // Closing after each response keeps the cases independent.
        let mut text = match is_request {
            true => format!("{start} HTTP/1.1\nhost: a\n"),
            false if start.starts_with('1') => format!("HTTP/1.1 {start} \n"),
            false => format!("HTTP/1.1 {start} \nconnection: close\n"),
        };
        fields.lines().for_each(|line| text += &format!("{line}\n"));
        self.sending = if fields.contains("upgrade:") { Body::Tunnel } else { Body::Length(0) };
        if self.sending != Body::Tunnel && !fields.contains("content-length:") {
            if has_body {
                text += "transfer-encoding: chunked\n";
                self.sending = Body::Chunked;
            } else if start == "200" {
                text += "content-length: 0\n";
            }
        }
        text.replace('\n', "\r\n") + "\r\n"
    }

    fn frame(&self, data: &[u8]) -> Vec<u8> {
        match self.sending {
            Body::Chunked => [format!("{:x}\r\n", data.len()).as_bytes(), data, b"\r\n"].concat(),
            _ => data.to_vec(),
        }
    }

    async fn read_line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await.ok()?;
        line.strip_suffix("\r\n").map(str::to_owned)
    }

    async fn read_fields(&mut self) -> Option<Vec<String>> {
        let mut lines = Vec::new();
        loop {
            let line = self.read_line().await?;
            let Some((name, value)) = line.split_once(": ") else { return Some(lines) };
            lines.push(format!("{}: {value}", name.to_lowercase()));
        }
    }

    async fn read_head(&mut self) -> Option<Vec<String>> {
        let start = self.read_line().await?;
        let start = start.strip_suffix(" HTTP/1.1").or_else(|| start.get(9..12))?.to_owned();
        let fields = self.read_fields().await?;
        let value = |name| fields.iter().find_map(|line| line.strip_prefix(name));
        self.receiving = match (value("upgrade: "), value("transfer-encoding: ")) {
            (Some(_), _) => Body::Tunnel,
            (_, Some(_)) => Body::Chunked,
            _ => Body::Length(value("content-length: ").map_or(0, |len| len.parse().unwrap())),
        };
        Some([vec![start], fields].concat())
    }

    async fn read(&mut self) -> Option<Received> {
        let left = match self.receiving {
            Body::Length(0) => return Some(Received::End(Vec::new())),
            Body::Length(left) => left,
            Body::Tunnel => usize::MAX,
            Body::Chunked => {
                let mut data = vec![0; usize::from_str_radix(&self.read_line().await?, 16).ok()?];
                if data.is_empty() {
                    return self.read_fields().await.map(Received::End);
                }
                self.stream.read_exact(&mut data).await.ok()?;
                return self.read_line().await.map(|_| Received::Data(data));
            }
        };
        let mut data = vec![0; left.min(1 << 16)];
        let len = self.stream.read(&mut data).await.ok()?;
        data.truncate(len);
        match &mut self.receiving {
            Body::Tunnel if len == 0 => return Some(Received::End(Vec::new())),
            Body::Length(left) => *left -= len,
            _ => {}
        }
        (len > 0).then_some(Received::Data(data))
    }
}

impl Http2 {
    /// Returns a line to record if the step did not go as it should.
    async fn send(&mut self, step: Step) -> Option<String> {
        // A failure to send shows in what the other side records.
        match (step, &mut self.sending) {
            (Step::Head(head), _) => self.head(head, false).await,
            (Step::OnlyHead(head), _) => self.head(head, true).await,
            (Step::Data(text), Some(body)) => drop(body.send_data(text.into(), false)),
            (Step::Zeros(len), Some(body)) => drop(body.send_data(vec![0; len].into(), false)),
            (Step::End, Some(body)) => drop(body.send_data(Bytes::new(), true)),
            (Step::Trailers(lines), Some(body)) => drop(body.send_trailers(parse(lines))),
            (Step::Reset(code), Some(body)) => body.send_reset(code),
            (Step::Reset(code), None) => self.backend.as_mut().unwrap().0.send_reset(code),
            (Step::Disconnect | Step::GoAway, _) => match &self.backend {
                Some((_, connection)) => connection.send(step).unwrap(),
                None => self.client = None,
            },
            (Step::SendPing, _) => drop(self.client.as_mut().unwrap().1.ping(Ping::opaque()).await.unwrap()),
            (Step::Bursts, Some(body)) => {
                for _ in 0..40 {
                    body.reserve_capacity(2 * MIB);
                    sleep(Duration::from_millis(60)).await;
                    let len = body.capacity();
                    body.send_data(vec![0; len].into(), false).unwrap();
                    if len >= MIB {
                        return None;
                    }
                }
                return Some("the window stayed small".to_owned());
            }
            _ => return Some(format!("{step:?} failed")),
        }
        None
    }

    async fn head(&mut self, head: &str, is_end: bool) {
        let (start, fields) = head.split_once('\n').unwrap_or((head, ""));
        if let Some((method, path)) = start.split_once(' ') {
            let mut request =
                Request::builder().method(method).uri(format!("http://a{path}")).body(()).unwrap();
            *request.headers_mut() = parse(fields);
            let mut sender = self.client.as_ref().unwrap().0.clone().ready().await.unwrap();
            let (response, body) = sender.send_request(request, is_end).unwrap();
            (self.response, self.sending) = (Some(response), Some(body));
            return;
        }
        let mut response = Response::builder().status(start).body(()).unwrap();
        *response.headers_mut() = parse(fields);
        let respond = &mut self.backend.as_mut().unwrap().0;
        match response.status().is_informational() {
            true => respond.send_informational(response).unwrap(),
            false => self.sending = respond.send_response(response, is_end).ok(),
        }
    }

    async fn read_head(&mut self) -> Result<Vec<String>, h2::Error> {
        let response = self.response.as_mut().unwrap();
        let head = match poll_fn(|cx| response.poll_informational(cx)).await {
            Some(interim) => interim?.into_parts().0,
            None => {
                let (head, body) = response.await?.into_parts();
                self.receiving = Some(body);
                head
            }
        };
        Ok([vec![head.status.as_str().to_owned()], lines(&head.headers)].concat())
    }

    async fn read(&mut self, opens_window: bool) -> Received {
        let Some(body) = &mut self.receiving else { return Received::Disconnected };
        match body.data().await {
            Some(Ok(data)) => {
                let _ = body.flow_control().release_capacity(if opens_window { data.len() } else { 0 });
                Received::Data(data.into())
            }
            Some(Err(error)) => failure(&error),
            None => match body.trailers().await {
                Ok(trailers) => Received::End(lines(&trailers.unwrap_or_default())),
                Err(error) => failure(&error),
            },
        }
    }
}

fn failure(error: &h2::Error) -> Received {
    error.reason().filter(|_| error.is_reset()).map_or(Received::Disconnected, Received::Reset)
}

fn parse(lines: &str) -> HeaderMap {
    let fields = lines.lines().map(|line| line.split_once(": ").unwrap());
    fields.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

/// Returns a line for each field, with the cookies joined as every HTTP/2 server joins them.
fn lines(fields: &HeaderMap) -> Vec<String> {
    let text = fields.iter().map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap()));
    text.collect::<String>().replace("\ncookie: b", "; b").lines().map(str::to_owned).collect()
}

/// Starts a backend, which passes each request to `requests` with its head already recorded. `has_websockets` enables
/// RFC 8441.
pub async fn listen(
    version: Version,
    has_websockets: bool,
    requests: mpsc::UnboundedSender<Peer>,
) -> (SocketAddr, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            match version {
                Version::Http1 => connections.spawn(serve_http1(stream, requests.clone())),
                Version::Http2 => connections.spawn(serve_http2(stream, has_websockets, requests.clone())),
            };
        }
    });
    (address, AbortOnDropHandle::new(task))
}

async fn serve_http1(stream: TcpStream, requests: mpsc::UnboundedSender<Peer>) -> Option<()> {
    let mut wire = Http1::new(stream);
    let head = wire.read_head().await?;
    let mut peer = Peer::new(Wire::Http1(wire));
    peer.record_head(head);
    requests.send(peer).ok()
}

async fn serve_http2(
    stream: TcpStream,
    has_websockets: bool,
    requests: mpsc::UnboundedSender<Peer>,
) -> Option<()> {
    let mut builder = h2::server::Builder::new();
    builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    if has_websockets {
        builder.enable_connect_protocol();
    }
    let mut connection = builder.max_send_buffer_size(2 * MIB).handshake(stream).await.ok()?;
    let (commands, mut received) = mpsc::unbounded_channel();
    loop {
        let (request, respond) = tokio::select! {
            accepted = connection.accept() => accepted?.ok()?,
            command = received.recv() => {
                matches!(command?, Step::GoAway).then(|| connection.graceful_shutdown())?;
                continue;
            }
        };
        let (head, body) = request.into_parts();
        let wire =
            Http2 { backend: Some((respond, commands.clone())), receiving: Some(body), ..Http2::default() };
        let mut peer = Peer::new(Wire::Http2(Box::new(wire)));
        let mut start = vec![format!("{} {}", head.method, head.uri.path_and_query()?)];
        start.extend(
            head.extensions.get::<h2::ext::Protocol>().map(|name| format!(":protocol: {}", name.as_str())),
        );
        peer.record_head([start, lines(&head.headers)].concat());
        requests.send(peer).ok()?;
    }
}
