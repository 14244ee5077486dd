//! Tests of probes against listeners on loopback. The balancer and the node test them through their own dialers too.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Redirect};
use http::{Method, StatusCode, header};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic_health::pb::HealthCheckResponse;

use super::grpc::{SERVING, unframed};
use super::*;

struct Loopback;

impl Dial for Loopback {
    type Tls = TcpStream;

    async fn connect(&self, port: u16, handshake: Handshake) -> Result<TcpStream, Failure> {
        handshake.connect(([127, 0, 0, 1], port).into()).await.map_err(Failure::Connect)
    }

    async fn secure(&self, _: TcpStream, _: bool) -> Result<TcpStream, String> {
        Err("no TLS".to_owned())
    }
}

fn probe(address: SocketAddr, http: Http) -> Probe {
    Probe {
        port: Port { number: address.port(), is_tls: false, is_http2: false },
        main_port: None,
        authority: address.to_string(),
        action: Action::Http(http),
        timeout: Duration::from_secs(20),
        agent: "test",
    }
}

#[tokio::test]
async fn stalled_body_passes_and_its_connection_is_closed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let probe = probe(listener.local_addr().unwrap(), Http::get("/", (200..=200).into()));
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok").await.unwrap();
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    };
    let (result, closed) = tokio::join!(probe.run(&Loopback), tokio::time::timeout(probe.timeout, serve));
    assert_eq!(result.unwrap(), Passed::Status(StatusCode::OK));
    closed.expect("the probe should close its connection");
}

#[tokio::test]
async fn redirects_are_followed_on_request_within_the_same_host_and_port() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let respond = move |request: Request| async move {
        let is_authorized =
            request.headers().get(header::AUTHORIZATION).is_some_and(|it| it == "Basic dTpwQA==");
        match (request.method().as_str(), request.uri().path()) {
            (_, "/see-other") => Redirect::to(&format!("http://{address}/up")).into_response(),
            (_, "/temporary") => Redirect::temporary("up").into_response(),
            (_, "/loop") => Redirect::to("/loop").into_response(),
            (_, "/away") => Redirect::to(&format!("http://127.0.0.2:{}/up", address.port())).into_response(),
            ("GET", "/up") if is_authorized => StatusCode::NO_CONTENT.into_response(),
            _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
        }
    };
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(respond)).await });
    for (path, follows_redirects, expected) in [
        ("/see-other", true, "Status(204)"),
        ("/see-other", false, "HTTP 303 See Other"),
        ("/temporary", true, "HTTP 405 Method Not Allowed"),
        ("/loop", true, "stopped after 10 redirects"),
        ("/away", true, "HTTP 303 See Other; a redirect to another scheme, host or port is not followed"),
    ] {
        let mut http =
            Http { method: Method::POST, follows_redirects, ..Http::get(path, (200..=299).into()) };
        http.headers.insert(header::AUTHORIZATION, basic_authorization("u:p%40"));
        let result = probe(address, http).run(&Loopback).await;
        assert_eq!(
            result.map_or_else(|failure| failure.to_string(), |passed| format!("{passed:?}")),
            expected
        );
    }
}

#[test]
fn truncated_or_compressed_grpc_response_is_rejected() {
    let whole = [0, 0, 0, 0, 2, 8, 1];
    assert_eq!(unframed(&whole), Some(HealthCheckResponse { status: SERVING }));
    assert_eq!(unframed(&[0, 0, 0, 0, 0]), Some(HealthCheckResponse { status: 0 }));
    for bad in [&whole[..6], &whole[..4], &[], &[1, 0, 0, 0, 2, 8, 1], &[0, 0, 0, 0, 2, 8, 1, 0]] {
        assert_eq!(unframed(bad), None, "{bad:?}");
    }
}

struct Keeping(IdleConnections, std::sync::Arc<str>);

impl Dial for Keeping {
    type Tls = TcpStream;

    async fn connect(&self, port: u16, handshake: Handshake) -> Result<TcpStream, Failure> {
        Loopback.connect(port, handshake).await
    }

    async fn secure(&self, tcp: TcpStream, is_http2: bool) -> Result<TcpStream, String> {
        Loopback.secure(tcp, is_http2).await
    }

    fn keep_alive(&self) -> Option<KeepAlive<'_>> {
        Some(KeepAlive { idle: &self.0, address: &self.1, reconnects: false })
    }
}

#[tokio::test]
async fn connection_is_reused_only_after_a_complete_response() {
    for (response, max, connections) in [
        ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", 1, 1),
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok", 1, 1),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", 1, 1),
        ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", 0, 3),
        ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok", 1, 3),
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nokHTTP/1.1 500 No\r\n\r\n", 1, 3),
        ("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n", 1, 3),
        ("HTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n", 1, 3),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = probe(listener.local_addr().unwrap(), Http::get("/", (200..=200).into()));
        let dialer = Keeping(IdleConnections::new(max), probe.authority.as_str().into());
        let mut accepted = 0;
        let serve = async {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                accepted += 1;
                while stream.read(&mut [0; 1024]).await.is_ok_and(|bytes| bytes > 0) {
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
            }
        };
        let check = async {
            for _ in 0..3 {
                assert_eq!(probe.run(&dialer).await.unwrap(), Passed::Status(StatusCode::OK), "{response}");
            }
        };
        tokio::select! {
            () = check => {}
            () = serve => {}
        }
        assert_eq!(accepted, connections, "{response}");
    }
}

#[tokio::test]
async fn silent_address_does_not_hold_up_the_next() {
    // Linux drops the handshakes of a listener whose queue is full.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (full, open) = (socket.listen(0).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let [silent, good] = [&full, &open].map(|listener| listener.local_addr().unwrap());
    let _queued = TcpStream::connect(silent).await.unwrap();
    let connect = direct::connect_to_any([silent, good].into_iter(), Handshake::Full);
    let stream = tokio::time::timeout(Duration::from_secs(30), connect).await.unwrap().unwrap();
    assert_eq!(stream.peer_addr().unwrap(), good);

    drop(open);
    assert!(direct::connect_to_any([good, good].into_iter(), Handshake::Full).await.is_err());
}
