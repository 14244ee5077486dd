//! A gRPC service that calls the gRPC service `stock` with tonic.
//!
//! Both sides use gRPC's health service, which needs no `.proto` file. Your generated servers and clients take its place.

use std::time::Duration;

use flux::{Client, Instance};
use tonic::service::Routes;
use tonic_health::ServingStatus::{NotServing, Serving};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

#[tokio::main]
async fn main() -> Result<(), flux::Error> {
    tracing_subscriber::fmt().init();
    let client = Client::from_env()?;
    let stock = client.discover("stock");
    let channel = stock.channel(|endpoint| Ok(endpoint.timeout(Duration::from_secs(5))));
    let (reporter, health) = tonic_health::server::health_reporter();

    // Call `stock` every second, and report whether it responds.
    let calls = tokio::spawn(async move {
        let mut stock = HealthClient::new(channel);
        loop {
            let reply = stock.check(HealthCheckRequest::default()).await;
            reporter.set_service_status("stock", if reply.is_ok() { Serving } else { NotServing }).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });

    // With this metadata, the balancers use HTTP/2 and check the health service.
    let instance = Instance::from_env()?.meta("protocol", "grpc");
    client.serve(instance, Routes::new(health).into_axum_router()).await?;
    calls.abort();
    stock.close().await;
    Ok(())
}
