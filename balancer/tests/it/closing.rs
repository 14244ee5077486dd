//! A close in either direction does not destroy a response.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::balancer::{Balancer, eventually, system, system_with};
use crate::client::TIMEOUT;
use crate::scripted;

async fn half_closed(lb: &Balancer, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    stream
}

async fn read_all(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    timeout(TIMEOUT, stream.read_to_string(&mut text))
        .await
        .unwrap()
        .expect("the connection should not be reset");
    text
}

/// Connects with a small receive buffer, so that a long response waits in the balancer's send buffer.
async fn slow_reader(lb: &Balancer) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket.connect(lb.http).await.unwrap()
}

async fn wait_for_log(lb: &Balancer, text: &str) {
    eventually("the request is logged", async || lb.output().iter().any(|line| line.contains(text))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn half_closed_client_gets_its_responses() {
    let (_registry, _backends, lb) = system_with(1, "responseTimeout: 1500ms\n").await;
    let cases = [
        ("GET /slow?ms=20 HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n", "HTTP/1.1 200 ", 1),
        ("GET /slow?ms=600 HTTP/1.1\r\nhost: a\r\n\r\n", "HTTP/1.1 200 ", 1),
        ("GET /slow?ms=600 HTTP/1.0\r\n\r\n", "HTTP/1.0 200 ", 1),
        ("GET /slow?ms=600 HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi", "HTTP/1.1 200 ", 1),
        ("GET / HTTP/1.1\r\nhost: a\r\n\r\nGET /slow?ms=600 HTTP/1.1\r\nhost: a\r\n\r\n", "HTTP/1.1 200 ", 2),
        ("GET /never HTTP/1.1\r\nhost: a\r\n\r\n", "HTTP/1.1 504 ", 1),
        // The backend rejects the incomplete body when it sees the close.
        ("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhi", "HTTP/1.1 400 ", 1),
    ];
    let check = async |(request, start, count): (&str, &str, usize)| {
        let text = read_all(&mut half_closed(&lb, request).await).await;
        assert!(text.starts_with(start) && !text.contains("HHTTP"), "{request:?}: {text:?}");
        assert_eq!(text.matches(start).count(), count, "{request:?}: {text:?}");
    };
    futures_util::future::join_all(cases.map(|case| Box::pin(check(case)))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_stream_continues_for_a_half_closed_client_and_ends_for_a_closed_one() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let mut stays = half_closed(&lb, "GET /sse HTTP/1.1\r\nhost: a\r\n\r\n").await;
    let mut leaves = TcpStream::connect(lb.http).await.unwrap();
    leaves.write_all(b"GET /quiet-events HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    for (stream, end) in [(&mut stays, "data: 4\n\n"), (&mut leaves, "data: 0\n\n\r\n")] {
        let mut bytes = Vec::new();
        while !String::from_utf8_lossy(&bytes).contains(end) {
            assert!(stream.read_buf(&mut bytes).await.unwrap() > 0);
        }
    }
    drop(leaves);
    eventually("one stream remains", async || lb.endpoint("b0", "in_flight").await == 1).await;
    drop(stays);
    eventually("no stream remains", async || lb.endpoint("b0", "in_flight").await == 0).await;
}

/// The backend closes with the body unread, which resets its connection.
#[tokio::test(flavor = "multi_thread")]
async fn client_that_sends_its_whole_body_first_gets_an_early_response() {
    const BYTES: usize = 32 << 20;
    let (_registry, _backend, lb) = scripted::system("", async |mut connection| {
        if connection.head().await.is_some() {
            connection.respond("413 Too Large", "too much").await;
        }
    })
    .await;
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {BYTES}\r\n\r\n");
    stream
        .write_all(&[head.into_bytes(), vec![0; BYTES]].concat())
        .await
        .expect("the body should be accepted");
    let text = read_all(&mut stream).await;
    assert!(text.starts_with("HTTP/1.1 413 ") && text.ends_with("too much"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_does_not_discard_the_unsent_end_of_a_response() {
    const BYTES: usize = 30_000;
    let (_registry, _backend, lb) = scripted::system("accessLog: stdout\n", async |mut connection| {
        if let Some(head) = connection.head().await {
            let length = if head.contains("/truncated") { BYTES + 1 } else { BYTES };
            connection
                .send(format!(
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{}",
                    "#".repeat(BYTES)
                ))
                .await;
        }
    })
    .await;
    for path in ["/whole", "/truncated"] {
        let mut stream = slow_reader(&lb).await;
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").as_bytes())
            .await
            .unwrap();
        wait_for_log(&lb, path).await;
        stream.write_all(b"\r\n").await.unwrap();
        assert_eq!(read_all(&mut stream).await.matches('#').count(), BYTES, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn half_close_during_an_upload_does_not_cut_the_response() {
    let (_registry, _backend, lb) = scripted::system("", async |mut connection| {
        if connection.head().await.is_some() {
            connection.send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").await;
            let received = connection.stream.read_to_end(&mut Vec::new()).await.unwrap();
            connection.send(format!("1\r\n{received}\r\n0\r\n\r\n")).await;
        }
    })
    .await;
    let mut stream = half_closed(&lb, "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nsome").await;
    let text = read_all(&mut stream).await;
    assert!(text.ends_with("\r\n\r\n01\r\n4\r\n0\r\n\r\n"), "{text:?}");
}
