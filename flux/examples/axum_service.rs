//! A web service that registers itself, and shuts down on Ctrl-C or SIGTERM without failing a request.
//!
//! With `cargo cluster up` running, start it with `cargo run -p flux --example axum_service`, then check it with `cargo
//! registryctl instances hello`.

use std::time::Duration;

use axum::{Router, routing::get};
use flux::{Client, Instance, ShutdownOptions};
use tokio::sync::oneshot;

/// How long requests in flight may take to finish during shutdown.
const GRACE: Duration = Duration::from_secs(20);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let app = Router::new()
        .route("/", get(move || async move { format!("hello from {port}\n") }))
        .route("/health", get(|| async { "ok" }));

    // Register only after binding the listener, because requests can arrive immediately.
    let client = Client::connect(["http://127.0.0.1:8081", "http://127.0.0.1:8181"])?;
    let hello = Instance::new("hello", "127.0.0.1", port).health_path("/health");
    let registration = client.register(hello).await?;
    println!("registered {} at revision {}", registration.instance().id, registration.reg_rev());

    let (left, has_left) = oneshot::channel();
    let leave = async move {
        flux::asked_to_end().await;
        // Drain and deregister first. The server then stops accepting and finishes its requests in flight.
        if let Err(error) = registration.shutdown(ShutdownOptions::default()).await {
            eprintln!("deregistration failed, the lease will expire: {error}");
        }
        let _ = left.send(());
    };
    let serving = axum::serve(listener, app).with_graceful_shutdown(leave).into_future();
    let too_long = async {
        let _ = has_left.await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        served = serving => Ok(served?),
        () = too_long => anyhow::bail!("requests were still in flight after {GRACE:?}"),
    }
}
