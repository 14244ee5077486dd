//! What the drain of a host does to the requests and connections of its balancer.

use std::time::{Duration, Instant};

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::machine::{HTTP_PORT, Machine, SITE, get};
use crate::support::{TIMEOUT, eventually, run};

/// Returns a host that runs `web`, and a second one that has only a balancer.
async fn site(test: &str) -> (Machine, Machine) {
    let (mut first, _) = Machine::first(test, "").await;
    first.install_with(&["--internal"]).await;
    first.start_balancer();
    first.start_service();
    let mut second = Machine::new(test, "second");
    second.join(&first.invite("--roles balancer").await).await.ok();
    second.start_balancer();
    for host in [&first, &second] {
        eventually("the site is served", TIMEOUT, async || get(host.address).await.is_ok()).await;
    }
    (first, second)
}

async fn connect(host: &Machine, port: &str) -> TcpStream {
    TcpStream::connect(format!("{}:{port}", host.address)).await.expect("the balancer listens")
}

#[test]
fn drain_waits_for_a_request_whose_copy_runs_elsewhere() {
    run(async {
        let (first, mut second) = site("open_request").await;
        let mut visitor = connect(&second, HTTP_PORT).await;
        let request = format!("POST /8000 HTTP/1.0\r\nHost: {SITE}\r\nContent-Length: 0\r\n\r\n");
        visitor.write_all(request.as_bytes()).await.expect("it is open");
        first.ctl("hosts drain second").await.ok();
        second.kill().await;
        let mut response = String::new();
        visitor.read_to_string(&mut response).await.expect("it was closed regularly");
        assert!(response.contains(" 200 "), "{response:?}");
    });
}

#[test]
fn only_public_http2_connections_are_asked_to_leave() {
    run(async {
        let (first, second) = site("goaway").await;
        let open = async |port, host| {
            let stream = TokioIo::new(connect(&second, port).await);
            let (mut sender, connection) =
                http2::handshake(TokioExecutor::new(), stream).await.expect("HTTP/2");
            let connection = tokio::spawn(connection);
            let request =
                hyper::Request::get(format!("http://{host}/")).body(String::new()).expect("it is valid");
            assert_eq!(sender.send_request(request).await.expect("it is served").status(), 200);
            (sender, connection)
        };
        let (_idle, idle) = open(HTTP_PORT, SITE).await;
        first.ctl("hosts drain second").await.ok();
        let (_internal, internal) = open("7090", "web.internal").await;
        let opened = Instant::now();
        let (_new, new) = open(HTTP_PORT, SITE).await;
        for connection in [new, idle] {
            timeout(TIMEOUT, connection).await.expect("it is closed").expect("no panic").expect("no error");
            assert!(opened.elapsed() > Duration::from_secs(4));
        }
        sleep(Duration::from_secs(1)).await;
        assert!(!internal.is_finished());
    });
}
