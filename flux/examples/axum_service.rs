//! A web service that registers itself, and shuts down on Ctrl-C or SIGTERM without failing a request.
//!
//! With `cargo cluster up` running, start it with `cargo run -p flux --example axum_service`, then check it with `cargo
//! registryctl instances hello`.

use axum::{Router, routing::get};
use flux::{Client, Instance};

#[tokio::main]
async fn main() -> Result<(), flux::Error> {
    let app = Router::new().route("/", get(|| async { "hello\n" }));
    let client = Client::connect(["http://127.0.0.1:8081", "http://127.0.0.1:8181"])?;
    // Port 0 picks a free port.
    client.serve(Instance::new("hello", "127.0.0.1", 0), app).await
}
