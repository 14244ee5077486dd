//! How long each kind of request lasts once its instance drains or the balancer stops, and how it ends.

use std::io::ErrorKind;
use std::net::SocketAddr;

use http::Method;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::balancer::{Balancer, eventually};
use crate::client::{self, TIMEOUT};
use crate::registry::Registry;
use crate::scripted::{Connection, ScriptedBackend};
use crate::{http2, site};

const LISTENERS: &str = "routes: [{ service: web }]
listeners: [{ address: '127.0.0.1:0' }, { address: '127.0.0.1:0', tcp: { service: web } }]";
const EVENTS: &str =
    "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n";

/// Sends the start of the response that the path names, and the rest after `release`.
async fn serve(mut connection: Connection, release: CancellationToken) {
    let Some(head) = connection.request().await else { return };
    let (start, rest) = match head.split(' ').nth(1).unwrap() {
        "/events" => (EVENTS, "1\r\nb\r\n0\r\n\r\n"),
        "/until-close" => ("HTTP/1.0 200 OK\r\n\r\na", ""),
        "/socket" => ("HTTP/1.1 101 Yes\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n", ""),
        _ => ("", "HTTP/1.1 200 OK\r\ngrpc-status: 0\r\ncontent-length: 0\r\n\r\n"),
    };
    connection.send(start).await;
    release.cancelled().await;
    connection.send(rest).await;
}

struct System {
    registry: Registry,
    lb: Balancer,
    backend: ScriptedBackend,
    release: CancellationToken,
}

impl System {
    async fn start(settings: &str) -> System {
        let registry = Registry::start().await;
        let release = CancellationToken::new();
        let released = release.clone();
        let backend = ScriptedBackend::start(move |connection| serve(connection, released.clone())).await;
        registry.register("s", &backend.url);
        let settings = format!("{LISTENERS}\n{settings}");
        let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, &settings).await;
        site::wait_until_up(&lb, "s").await;
        System { registry, lb, backend, release }
    }

    async fn await_requests(&self, count: u32) {
        eventually("the requests are open", async || self.lb.endpoint("s", "in_flight").await == count).await;
    }

    fn drain(&self, deadline: &str) {
        self.registry.drain("s", &self.backend.url, deadline);
    }

    /// Starts a unary gRPC call, which yields its status.
    async fn call(&self) -> tokio::task::JoinHandle<http::HeaderValue> {
        let mut sender = http2::connect(self.lb.http).await;
        let call = client::request(
            Method::POST,
            "http://shop.example/call",
            &[("content-type", "application/grpc")],
            "",
        );
        tokio::spawn(async move { sender.send_request(call).await.unwrap().headers()["grpc-status"].clone() })
    }

    /// Opens a TCP connection on which the server has sent last.
    async fn quiet_connection(&self) -> TcpStream {
        open(self.lb.listeners[1], "GET /until-close HTTP/1.0\r\n\r\n").await
    }

    /// Opens a TCP connection on which the client has sent last.
    async fn busy_connection(&self) -> TcpStream {
        open(self.lb.listeners[1], "GET /query HTTP/1.0\r\n\r\n").await
    }
}

async fn open(address: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn rest(mut stream: TcpStream) -> Result<Vec<u8>, ErrorKind> {
    let mut bytes = Vec::new();
    let read = timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap();
    read.map(|_| bytes).map_err(|error| error.kind())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_clients_that_reconnect_end_before_the_deadline() {
    let system = System::start("reconnectAfter: 0s").await;
    let answer = tokio::spawn(client::post(system.lb.http, "/events", ""));
    let call = system.call().await;
    let busy = system.busy_connection().await;
    let events = tokio::spawn(client::get(system.lb.http, "/events"));
    let quiet = system.quiet_connection().await;
    system.await_requests(5).await;
    system.drain("1h");
    assert_eq!(events.await.unwrap().unwrap().text(), "a");
    assert!(rest(quiet).await.is_ok());
    system.release.cancel();
    assert_eq!(answer.await.unwrap().unwrap().text(), "ab");
    assert_eq!(call.await.unwrap(), "0");
    assert!(rest(busy).await.unwrap().starts_with(b"HTTP/1.1 200"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deadline_cuts_streams_visibly_and_counts_them() {
    let system = System::start("reconnectAfter: 1h").await;
    let answer = tokio::spawn(client::post(system.lb.http, "/events", ""));
    let call = system.call().await;
    let busy = system.busy_connection().await;
    let events = tokio::spawn(client::get(system.lb.http, "/events"));
    system.await_requests(4).await;
    system.drain("100ms");
    assert!(answer.await.unwrap().is_err());
    assert_eq!(call.await.unwrap(), "14");
    assert_eq!(rest(busy).await, Err(ErrorKind::ConnectionReset));
    assert_eq!(events.await.unwrap().unwrap().text(), "a");
    let cuts = || system.registry.tables().report().observations.into_values().sum::<u32>();
    eventually("the cuts are reported", async || cuts() == 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn close_of_an_instance_that_gave_up_its_drain_does_not_complete_a_body() {
    for gives_up in [false, true] {
        let system = System::start("reconnectAfter: 0s").await;
        let answer = tokio::spawn(client::get(system.lb.http, "/until-close"));
        let events = tokio::spawn(client::get(system.lb.http, "/events"));
        system.await_requests(2).await;
        system.drain("1h");
        events.await.unwrap().unwrap();
        if gives_up {
            system.registry.deregister("s");
            eventually("it is removed", async || system.lb.endpoint("s", "id").await.is_null()).await;
        }
        system.release.cancel();
        assert_eq!(answer.await.unwrap().is_err(), gives_up);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_only_for_clients_that_do_not_reconnect() {
    let mut system = System::start("reconnectAfter: 1h\ndrainGrace: 1h").await;
    let answer = tokio::spawn(client::post(system.lb.http, "/events", ""));
    let busy = system.busy_connection().await;
    let events = tokio::spawn(client::get(system.lb.http, "/events"));
    let quiet = system.quiet_connection().await;
    let handshake = "GET /socket HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    let socket = open(system.lb.http, handshake).await;
    system.await_requests(5).await;
    system.lb.signal(Signal::SIGTERM);
    assert!(events.await.unwrap().is_ok());
    assert!(rest(socket).await.unwrap().ends_with(&[0x88, 2, 0x03, 0xe9]));
    assert!(rest(quiet).await.is_ok());
    system.release.cancel();
    assert_eq!(answer.await.unwrap().unwrap().text(), "ab");
    assert!(rest(busy).await.unwrap().starts_with(b"HTTP/1.1 200"));
    assert!(system.lb.exited().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_the_balancer_does_not_look_like_the_end_of_a_response() {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let system = System::start("drainGrace: 1ms").await;
        let mut answer = open(system.lb.http, "POST /events HTTP/1.0\r\ncontent-length: 0\r\n\r\n").await;
        let mut download = system.quiet_connection().await;
        answer.read_u8().await.unwrap();
        download.read_u8().await.unwrap();
        system.lb.signal(signal);
        assert_eq!(rest(answer).await, Err(ErrorKind::ConnectionReset), "{signal}");
        assert_eq!(rest(download).await, Err(ErrorKind::ConnectionReset), "{signal}");
    }
}
