//! A web service that calls the service `pay` with reqwest.

use std::time::Duration;

use axum::{Router, extract::State, http::StatusCode, response::Result, routing::post};
use flux::{Client, Discovery, Instance};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let client = Client::from_env()?;
    let pay = client.discover("pay");
    // Some servers close an idle connection after 2 s, which would fail a request that is just being sent.
    let http = reqwest::Client::builder().pool_idle_timeout(Duration::from_secs(1));
    let http = http.timeout(Duration::from_secs(30)).build()?;
    let app = Router::new().route("/", post(order)).with_state((pay.clone(), http));
    client.serve(Instance::from_env()?, app).await?;
    pay.close().await;
    Ok(())
}

async fn order(State((pay, http)): State<(Discovery, reqwest::Client)>, body: String) -> Result<String> {
    // A drain of the instance waits until `picked` is dropped, so keep it until the response is complete.
    let picked = pay.pick().await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let response = http.post(&picked.url).body(body).send().await;
    // A deploy of `pay` judges its new version by these results.
    match &response {
        Ok(response) => picked.responded(response.status().as_u16()),
        Err(_) => picked.failed(),
    }
    let reply = async { response?.error_for_status()?.text().await }.await;
    Ok(reply.map_err(|error| (StatusCode::BAD_GATEWAY, error.to_string()))?)
}
