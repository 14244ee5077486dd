//! A web service that registers itself, and shuts down on Ctrl-C or SIGTERM without failing a request.

use axum::{Router, routing::any};
use flux::{Client, Instance};

#[tokio::main]
async fn main() -> Result<(), flux::Error> {
    tracing_subscriber::fmt().init();
    let app = Router::new().route("/", any(async |name: String| format!("hello {name}\n")));
    Client::from_env()?.serve(Instance::from_env()?, app).with_metrics().await
}
