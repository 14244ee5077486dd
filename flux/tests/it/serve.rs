//! Tests of the SDK's HTTP server.

use axum::{Router, routing::post};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::DEADLINE;

#[tokio::test]
async fn an_unread_body_does_not_close_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let stream = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("a connection");
    let router = Router::new().route("/", post(async || "ok"));
    tokio::spawn(flux::serve_router(listener, router, CancellationToken::new(), DEADLINE));
    testkit::http::assert_survives_unread_body(stream, "POST /", 200).await;
}
