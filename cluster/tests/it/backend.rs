//! Tests of the sample backend's routes and shutdown, with an unreachable registry.

use std::{process::Stdio, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use hyper::Method;
use nix::sys::signal::{Signal, kill};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::{Child, Command},
};
use tokio_tungstenite::tungstenite::Message;

use crate::support::{EXE, TIMEOUT, eventually, get_json, request, run};

struct Backend {
    process: Child,
    url: String,
    metrics: String,
}

impl Backend {
    async fn start() -> Backend {
        let mut command = Command::new(EXE);
        command.args(["backend", "--service", "echo", "--port", "0", "--metrics-port", "0"]);
        command.args(["--registry", "http://127.0.0.1:1"]).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("the binary runs");
        let mut lines = BufReader::new(process.stderr.take().expect("the output is piped")).lines();
        let listening = async {
            loop {
                let line = lines.next_line().await.expect("text").expect("the backend logs its addresses");
                if let (Some(url), Some(metrics)) = (field(&line, "http="), field(&line, "metrics=")) {
                    return (url, metrics);
                }
            }
        };
        let (url, metrics) = tokio::time::timeout(TIMEOUT, listening).await.expect("the backend starts");
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Backend { process, url, metrics }
    }

    fn terminate(&self) {
        let pid = self.process.id().and_then(|pid| i32::try_from(pid).ok()).expect("the process is running");
        kill(nix::unistd::Pid::from_raw(pid), Signal::SIGTERM).expect("the child belongs to this test");
    }
}

fn field(line: &str, name: &str) -> Option<String> {
    let value = line.split_once(name)?.1.split_whitespace().next()?;
    Some(format!("http://{value}"))
}

#[test]
fn all_routes_respond() {
    run(async {
        let Backend { process: _process, url, metrics } = Backend::start().await;
        let port = url.rsplit_once(':').expect("a port").1;
        let who = json!({"instance": format!("echo-127.0.0.1-{port}")});
        assert_eq!(get_json(&url).await, Ok(who.clone()));
        assert_eq!(get_json(&format!("{url}/slow?ms=20")).await, Ok(who));
        assert_eq!(
            request(Method::GET, &format!("{url}/health"), None).await.map(|(status, _)| status),
            Ok(200)
        );

        let (status, body) =
            request(Method::PUT, &format!("{url}/echo?a=1"), Some(json!("x"))).await.expect("a response");
        let echo: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        assert_eq!((status, &echo["method"], &echo["uri"]), (200, &json!("PUT"), &json!("/echo?a=1")));
        assert_eq!(
            (&echo["headers"]["content-type"], &echo["body_bytes"]),
            (&json!("application/json"), &json!(3))
        );

        let (status, body) =
            request(Method::GET, &format!("{url}/sse?n=2&ms=1"), None).await.expect("a response");
        let text = String::from_utf8_lossy(&body);
        assert_eq!((status, text.matches("data: ").count()), (200, 2), "{text}");

        let (mut socket, _) = tokio_tungstenite::connect_async(format!("{}/ws", url.replace("http", "ws")))
            .await
            .expect("a WebSocket");
        socket.send(Message::text("hello")).await.expect("the WebSocket is open");
        assert_eq!(
            socket.next().await.expect("the WebSocket is open").expect("a message"),
            Message::text("hello")
        );

        let (_, body) = request(Method::GET, &format!("{metrics}/metrics"), None).await.expect("a response");
        let text = String::from_utf8_lossy(&body);
        assert!(text.contains(r#"backend_requests_total{route="/",status="200"} 1"#), "{text}");
    });
}

/// Sends raw bytes to the server at `url` and returns all that it sends before it closes the connection.
async fn raw_exchange(url: &str, bytes: &[u8]) -> String {
    let exchange = async {
        let address = url.trim_start_matches("http://");
        let (mut read, mut write) =
            TcpStream::connect(address).await.expect("the server accepts connections").into_split();
        let mut answer = Vec::new();
        // The server may respond and close before it has read everything. Errors from that are harmless.
        let (_, _) = tokio::join!(write.write_all(bytes), read.read_to_end(&mut answer));
        String::from_utf8_lossy(&answer).into_owned()
    };
    tokio::time::timeout(TIMEOUT, exchange).await.expect("the server closes the connection")
}

#[test]
fn oversized_and_malformed_requests_are_rejected() {
    run(async {
        let Backend { process: _process, url, metrics } = Backend::start().await;
        let long = format!("GET / HTTP/1.1\r\nhost: h\r\nx-long: {}\r\n\r\n", "a".repeat(100 << 10));
        let fits = format!(
            "GET /health HTTP/1.1\r\nhost: h\r\nconnection: close\r\nx: {}\r\n\r\n",
            "a".repeat(32 << 10)
        );
        let cases: [(&str, &[u8], &str); 3] = [
            ("too long", long.as_bytes(), "HTTP/1.1 431"),
            ("garbage", b"\x16\x03\x01\x00 no http at all\r\n\r\n", "HTTP/1.1 400"),
            ("fits", fits.as_bytes(), "HTTP/1.1 "),
        ];
        for (what, bytes, expected) in cases {
            for url in [&url, &metrics] {
                let answer = raw_exchange(url, bytes).await;
                assert!(answer.starts_with(expected), "{what} to {url}: {:?}", answer.lines().next());
            }
        }
        assert!(get_json(&url).await.is_ok());
        let (status, _) = request(Method::GET, &format!("{metrics}/metrics"), None).await.expect("a scrape");
        assert_eq!(status, 200);
    });
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn connection_without_a_complete_request_is_closed() {
    run(async {
        let Backend { process: _process, url, metrics } = Backend::start().await;
        // No bytes, a partial HTTP/2 preface, and partial HTTP/1 headers.
        let starts: [&[u8]; 3] = [b"", b"PRI * HT", b"GET / HTTP/1.1\r\nhost:"];
        let all = starts.iter().flat_map(|start| [(start, &url), (start, &metrics)]);
        let answers = all.map(|(start, url)| raw_exchange(url, start));
        for answer in futures_util::future::join_all(answers).await {
            assert!(!answer.starts_with("HTTP/1.1 200"), "{answer}");
        }
        assert!(get_json(&url).await.is_ok());
    });
}

#[test]
fn shutdown_waits_for_in_flight_requests() {
    run(async {
        let mut backend = Backend::start().await;
        // The request stays in flight until its body is complete, however slow the machine is.
        let address = backend.url.trim_start_matches("http://");
        let mut upload = TcpStream::connect(address).await.expect("the server accepts connections");
        let head = b"PUT /echo HTTP/1.1\r\nhost: h\r\ncontent-length: 1\r\n\r\n";
        upload.write_all(head).await.expect("the headers are sent");
        let metrics = format!("{}/metrics", backend.metrics);
        eventually("the request is in flight", TIMEOUT, async || {
            let (_, body) = request(Method::GET, &metrics, None).await.ok()?;
            String::from_utf8_lossy(&body).contains("backend_in_flight 1").then_some(())
        })
        .await;
        backend.terminate();
        let root = backend.url.clone();
        eventually("the backend stops accepting connections", TIMEOUT, async || {
            get_json(&root).await.is_err().then_some(())
        })
        .await;
        upload.write_all(b"x").await.expect("the connection is still open");
        let mut answer = String::new();
        let answered = tokio::time::timeout(TIMEOUT, upload.read_to_string(&mut answer)).await;
        answered.expect("the backend responds and closes").expect("the connection is not reset");
        assert!(answer.starts_with("HTTP/1.1 200"), "the request was aborted: {answer:?}");
        let ended = tokio::time::timeout(Duration::from_secs(10), backend.process.wait())
            .await
            .expect("the process exits in time");
        assert!(ended.expect("the child belongs to this test").success());
    });
}

#[test]
fn degraded_backend_passes_its_health_check_and_recovers() {
    run(async {
        let Backend { process: _process, url, metrics } = Backend::start().await;
        let status = async |method, url: String| request(method, &url, None).await.map(|(status, _)| status);
        let degrade = async |fault: &str| {
            assert_eq!(status(Method::POST, format!("{metrics}/degrade/{fault}")).await, Ok(200));
            assert_eq!(status(Method::GET, format!("{url}/health")).await, Ok(200));
        };
        degrade("errors").await;
        assert_eq!(status(Method::GET, url.clone()).await, Ok(500));
        degrade("slow").await;
        let started = std::time::Instant::now();
        assert_eq!(status(Method::GET, url.clone()).await, Ok(200));
        assert!(started.elapsed() >= Duration::from_millis(500));
        degrade("hang").await;
        let mut hanging = Box::pin(status(Method::GET, url.clone()));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut hanging).await.is_err());
        degrade("none").await;
        assert_eq!(hanging.await, Ok(200));
        assert_eq!(status(Method::POST, format!("{url}/degrade/errors")).await, Ok(404));
    });
}
