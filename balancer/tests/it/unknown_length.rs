//! Request bodies of unknown length on routes without `bufferRequests`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually};
use crate::client::TIMEOUT;
use crate::registry::Registry;
use crate::registry_routes::System;
use crate::request_buffering::{CHUNKED, Upload, chunk, text, wait_for_store};
use crate::scripted::{self, Connection};
use crate::{http2, pauses, site};

const LAST_CHUNK: &str = "0\r\n\r\n";

/// Sends three bytes in chunks, and asserts that the instance gets their length.
async fn assert_gets_length(lb: &Balancer) {
    let response =
        Upload::begin(lb, "/", CHUNKED, &chunk(1)).await.finish(&(chunk(2) + LAST_CHUNK), 200).await;
    assert!(response.contains(r#"["content-length","3"]"#) && !response.contains("chunked"), "{response}");
    assert_eq!(http2::post_streamed(lb.http, &["1", "23"]).await.echoed("content-length"), "3");
}

/// Sends the start of a body, and asserts that the instance gets the request before its end.
async fn assert_streams(lb: &Balancer, backend: &Backend, header: &str, start: &str) {
    let before = backend.requests();
    let _upload = Upload::begin(lb, "/", header, start).await;
    eventually("the request arrives", async || backend.requests() > before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn body_gets_a_length_with_and_without_routes() {
    for settings in ["", "routes: [{ service: web }]"] {
        let (_registry, backend, lb) = site::start(settings).await;
        assert_gets_length(&lb).await;
        assert_streams(&lb, &backend, "content-length: 2", "a").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_route_can_turn_it_off() {
    let mut system = System::start("registryRoutes: true").await;
    system.add("web-1", json!({})).await;
    let plain = system.store("web", json!({})).await;
    site::wait_until_up(&system.lb, "web-1").await;
    assert_gets_length(&system.lb).await;
    system.delete(&plain).await;
    system.store("web", json!({"bufferRequests": false})).await;
    site::wait_until_up(&system.lb, "web-1").await;
    assert_streams(&system.lb, &system.backends[0], CHUNKED, &chunk(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn body_for_an_http2_instance_is_streamed() {
    let (_registry, backend, lb) = site::start("protocols: { web: h2c }").await;
    assert_streams(&lb, &backend, CHUNKED, &chunk(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn body_that_has_waited_for_an_instance_gets_a_length() {
    let registry = Registry::start().await;
    let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, "routes: [{ service: web }]").await;
    pauses::set(&registry, "web", pauses::paused(60_000)).await;
    let upload = Upload::begin(&lb, "/", CHUNKED, &chunk(3)).await;
    pauses::wait_for_held(&lb, 1).await;
    let backend = Backend::start("b0");
    registry.register("b0", &backend.url());
    site::wait_until_up(&lb, "b0").await;
    pauses::set(&registry, "web", None).await;
    wait_for_store(&lb, 3, 0).await;
    assert_eq!(lb.endpoint("b0", "in_flight").await, 0);
    assert!(upload.finish(LAST_CHUNK, 200).await.contains(r#"["content-length","3"]"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_expects_100_continue_gets_it_once() {
    let (_registry, _backend, lb) = site::start("requestBuffering: { maxTotalBytes: 1000 }").await;
    for length in [3, 2000] {
        let mut upload = Upload::begin(&lb, "/", &format!("{CHUNKED}\r\nexpect: 100-continue"), "").await;
        let mut interim = [0; 25];
        timeout(TIMEOUT, upload.0.read_exact(&mut interim)).await.unwrap().unwrap();
        assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
        let response = upload.finish(&(chunk(length) + LAST_CHUNK), 200).await;
        assert!(response.contains(&format!(r#""body_bytes":{length}"#)) && !response.contains("expect"));
    }
}

/// Responds with the body of a chunked request, and closes the connection like a server without keep-alive.
async fn return_chunks(mut connection: Connection) {
    let Some(head) = connection.head().await else { return };
    assert_eq!(scripted::header(&head, "transfer-encoding"), Some("chunked"));
    let mut body = Vec::new();
    loop {
        let mut line = String::new();
        connection.stream.read_line(&mut line).await.unwrap();
        let size = usize::from_str_radix(line.trim_end(), 16).unwrap();
        let mut data = vec![0; size + 2];
        connection.stream.read_exact(&mut data).await.unwrap();
        body.extend_from_slice(&data[..size]);
        if size == 0 {
            return connection.respond("200 OK\r\nconnection: close", str::from_utf8(&body).unwrap()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn body_beyond_the_buffer_arrives_whole() {
    let (_registry, _backend, lb) =
        scripted::system("requestBuffering: { maxTotalBytes: 100000 }", return_chunks).await;
    let body = text(1_000_000);
    let parts: Vec<&str> = body.as_bytes().chunks(10_000).map(|part| str::from_utf8(part).unwrap()).collect();
    let chunks: String = parts.iter().map(|part| format!("{:x}\r\n{part}\r\n", part.len())).collect();
    // The second round finds most of the buffer taken by another upload.
    let mut other_uploads = Vec::new();
    for _ in 0..2 {
        assert!(
            Upload::begin(&lb, "/", CHUNKED, &chunks).await.finish(LAST_CHUNK, 200).await.ends_with(&body)
        );
        let stream = TcpStream::connect(lb.http).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let (response, mut sent) =
            sender.send_request(http::Request::post("http://a/").body(()).unwrap(), false).unwrap();
        sent.send_data(body.clone().into(), true).unwrap();
        let (mut received, mut echoed) = (response.await.unwrap().into_body(), Vec::new());
        while let Some(data) = received.data().await.transpose().unwrap() {
            received.flow_control().release_capacity(data.len()).unwrap();
            echoed.extend(data);
        }
        assert!(echoed == body.as_bytes());
        if other_uploads.is_empty() {
            wait_for_store(&lb, 0, 0).await;
            other_uploads.push(Upload::begin(&lb, "/", CHUNKED, &chunk(95_000)).await);
        }
        wait_for_store(&lb, 95_000, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_body_is_streamed_after_the_time_limit() {
    let (_registry, backend, lb) = site::start("requestBuffering: { timeout: 200ms }").await;
    for start in [String::new(), chunk(20_000)] {
        let before = backend.requests();
        let upload = Upload::begin(&lb, "/", CHUNKED, &start).await;
        eventually("the request arrives", async || backend.requests() > before).await;
        wait_for_store(&lb, 0, 0).await;
        let length = if start.is_empty() { 5 } else { 20_005 };
        let response = upload.finish(&(chunk(5) + LAST_CHUNK), 200).await;
        assert!(response.contains(&format!(r#""body_bytes":{length}"#)), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_of_every_body_still_apply() {
    let settings = "maxBodyBytes: 3000\nbodyIdleTimeout: 500ms\nrequestBuffering: { maxTotalBytes: 1000 }";
    let (_registry, _backend, lb) = site::start(settings).await;
    Upload::begin(&lb, "/", CHUNKED, &chunk(1)).await.finish("", 408).await;
    Upload::begin(&lb, "/", CHUNKED, &chunk(3001)).await.finish("", 413).await;
    let upload = Upload::begin(&lb, "/", CHUNKED, &chunk(2000)).await;
    eventually("it is streamed", async || lb.endpoint("b0", "in_flight").await == 1).await;
    upload.finish(&chunk(1001), 413).await;
}

fn git(dir: &Path, arguments: &str) -> Command {
    let mut command = Command::new("git");
    command.current_dir(dir).env("GIT_CONFIG_GLOBAL", "/dev/null").env("no_proxy", "*");
    command.args("-c user.name=test -c user.email=test@example.com -c http.receivepack=true".split(' '));
    command.args(arguments.split(' '));
    command
}

/// Serves the repositories in `root` as a CGI server does, which reads a body only if it has a length.
async fn serve_git(mut connection: Connection, root: PathBuf) {
    let Some(head) = connection.head().await else { return };
    let length = scripted::header(&head, "content-length").unwrap_or("0");
    let mut body = vec![0; length.parse().unwrap()];
    connection.stream.read_exact(&mut body).await.unwrap();
    let mut words = head.split(' ');
    let (method, target) = (words.next().unwrap(), words.next().unwrap());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut command = git(&root, "http-backend");
    command.env("GIT_PROJECT_ROOT", &root).envs([
        ("GIT_HTTP_EXPORT_ALL", "1"),
        ("REQUEST_METHOD", method),
        ("PATH_INFO", path),
        ("QUERY_STRING", query),
        ("CONTENT_LENGTH", length),
        ("CONTENT_TYPE", scripted::header(&head.to_lowercase(), "content-type").unwrap_or_default()),
    ]);
    let output = tokio::task::spawn_blocking(move || {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(&body).unwrap();
        child.wait_with_output().unwrap().stdout
    });
    connection.send([b"HTTP/1.0 200 OK\r\n", &output.await.unwrap()[..]].concat()).await;
}

/// git sends a pack of more than 1 MiB in chunks.
#[tokio::test(flavor = "multi_thread")]
async fn large_git_push_arrives() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().to_owned();
    let (_registry, _backend, lb) =
        scripted::system("", move |connection| serve_git(connection, root.clone())).await;
    let mut noise = vec![0; 3 << 20];
    fastrand::fill(&mut noise);
    std::fs::write(dir.path().join("noise"), &noise).unwrap();
    let push = format!("push -q http://{}/remote.git HEAD:refs/heads/main", lb.http);
    for arguments in ["init -q", "init -q --bare remote.git", "add noise", "commit -q -m noise", &push] {
        let mut command = git(dir.path(), arguments);
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        assert!(output.status.success(), "git {arguments}: {output:?}");
    }
    assert!(git(dir.path(), "--git-dir remote.git show main:noise").output().unwrap().stdout == noise);
}
