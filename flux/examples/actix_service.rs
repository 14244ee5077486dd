//! An actix-web service that registers itself. The same steps apply to any server other than axum.

use actix_web::{App, HttpServer, web};
use flux::{Client, Instance, ShutdownOptions};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let client = Client::from_env()?;
    let instance = Instance::from_env()?;
    let app = || {
        App::new()
            .route("/", web::to(async |name: String| format!("hello {name}\n")))
            .route("/health", web::to(async || "ok\n"))
    };
    if let Some(address) = instance.supervised_address() {
        // `registryctl run` or `install` registers and drains this program.
        return Ok(HttpServer::new(app).bind(address)?.run().await?);
    }
    // The server must keep accepting during the drain, so it must not handle SIGTERM itself.
    let server = HttpServer::new(app).disable_signals().bind((instance.host.as_str(), instance.port))?.run();
    let handle = server.handle();
    let server = tokio::spawn(server);

    let mut signal = std::pin::pin!(flux::asked_to_end());
    tokio::select! {
        // `register` waits while the registry is down, so the signal may come first.
        () = &mut signal => {}
        registration = client.register(instance) => {
            let registration = registration?;
            signal.await;
            if let Err(error) = registration.shutdown(ShutdownOptions::default()).await {
                eprintln!("cannot deregister, so the lease will expire: {error}");
            }
        }
    }
    // Finish the requests that are still open if the registry is down.
    handle.stop(true).await;
    Ok(server.await??)
}
