//! Test clients: single requests, keep-alive connections and raw bytes.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// An operation that takes longer than this is considered hung.
pub const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub struct TestResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl TestResponse {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e} in {:?}", self.text()))
    }

    /// Returns a request header as the echo backend received it. Multiple values are joined with `|`.
    pub fn echoed(&self, name: &str) -> String {
        let json = self.json();
        let all = json["headers"].as_array().expect("headers").iter();
        let values = all.filter(|pair| pair[0] == name).map(|pair| pair[1].as_str().unwrap_or_default());
        values.collect::<Vec<_>>().join("|")
    }

    pub fn header(&self, name: &str) -> String {
        let values = self.headers.get_all(name).iter().map(|v| v.to_str().unwrap_or("?"));
        values.collect::<Vec<_>>().join("|")
    }
}

/// An HTTP/1.1 keep-alive connection.
pub struct Client {
    sender: http1::SendRequest<Full<Bytes>>,
}

impl Client {
    pub async fn connect(address: SocketAddr) -> anyhow::Result<Client> {
        Client::over(TcpStream::connect(address).await?).await
    }

    /// Connects from the local address `ip`.
    pub async fn connect_from(ip: [u8; 4], address: SocketAddr) -> anyhow::Result<Client> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from((ip, 0)))?;
        Client::over(socket.connect(address).await?).await
    }

    /// Uses an established stream.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> anyhow::Result<Client> {
        Ok(Client { sender: testkit::http::http1_over(stream).await? })
    }

    pub async fn send(&mut self, request: Request<Full<Bytes>>) -> anyhow::Result<TestResponse> {
        let answer = async {
            self.sender.ready().await?;
            let (head, body) = self.sender.send_request(request).await?.into_parts();
            let body = body.collect().await?.to_bytes();
            Ok(TestResponse { status: head.status.as_u16(), headers: head.headers, body })
        };
        tokio::time::timeout(TIMEOUT, answer).await?
    }

    pub async fn get(&mut self, path: &str) -> anyhow::Result<TestResponse> {
        self.send(request(Method::GET, path, &[], "")).await
    }

    pub fn sender(&mut self) -> &mut http1::SendRequest<Full<Bytes>> {
        &mut self.sender
    }
}

pub fn request(method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Request<Full<Bytes>> {
    let host =
        Vec::from_iter(headers.iter().all(|(name, _)| *name != "host").then_some(("host", "shop.example")));
    testkit::http::request(method.as_str(), path, &[&host, headers].concat(), body)
}

/// Sends `request` on a new connection.
pub async fn send(address: SocketAddr, request: Request<Full<Bytes>>) -> anyhow::Result<TestResponse> {
    Client::connect(address).await?.send(request).await
}

pub async fn get(address: SocketAddr, path: &str) -> anyhow::Result<TestResponse> {
    send(address, request(Method::GET, path, &[], "")).await
}

pub async fn post(address: SocketAddr, path: &str, body: &str) -> anyhow::Result<TestResponse> {
    send(address, request(Method::POST, path, &[], body)).await
}

/// Sends `bytes` and returns everything received until the server closes the connection.
pub async fn raw(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.expect("the server should accept the connection");
    // The server may reject the request before reading all of it.
    let _ = stream.write_all(bytes).await;
    let mut out = Vec::new();
    let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut out))
        .await
        .expect("the server should close the connection");
    String::from_utf8_lossy(&out).into_owned()
}
