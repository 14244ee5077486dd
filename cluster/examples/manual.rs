//! A service that uses the SDK as the manual of release 0.1.6 shows: it registers, discovers, locks and drains.
//!
//! The tests run it both with this SDK and with that of the release, so it must not use anything newer.

use std::time::Duration;

use axum::{Router, extract::State, routing::get};
use flux::{Client, Discovery, Instance};

#[tokio::main]
async fn main() -> Result<(), flux::Error> {
    tracing_subscriber::fmt().init();
    let client = Client::from_env()?;
    let hello = client.discover("hello");
    let app = Router::new()
        .route("/pick", get(pick).with_state(hello.clone()))
        .route("/count", get(count).with_state(client.clone()))
        .route("/watch", get(watch).with_state(client.clone()))
        .route("/slow", get(slow).with_state(client.clone()));
    client.serve(Instance::from_env()?.meta("flux-deadline", "1m"), app).with_metrics().await?;
    hello.close().await;
    Ok(())
}

/// Responds with the id of an instance of `hello`.
async fn pick(State(hello): State<Discovery>) -> Result<String, String> {
    Ok(hello.pick().await.map_err(|error| error.to_string())?.id.clone())
}

/// Stores the fencing number of a lock while it holds that lock, and responds with it.
async fn count(State(client): State<Client>) -> Result<String, String> {
    let locked = async {
        let (keys, guard) = (client.keys(), client.lock("locks/count").acquire().await?);
        let fence = guard.fence().to_string();
        let revision = keys.put("count/fence", "").await?.value;
        let is_written = tokio::select! {
            biased;
            error = guard.lost() => return Err(error),
            written = keys.compare_and_set("count/fence", revision, fence.as_str()) => written?.value.is_some(),
        };
        guard.release().await?;
        Ok(if is_written { fence } else { "overwritten".to_owned() })
    };
    Box::pin(locked).await.map_err(|error: flux::Error| error.to_string())
}

/// Responds with the names of the keys below `count/`.
async fn watch(State(client): State<Client>) -> Result<String, String> {
    let mut watch = client.keys().watch(flux::KeySelector::prefix("count/"));
    let mut config = std::collections::BTreeMap::new();
    watch.next().await.map_err(|error| error.to_string())?.apply_to(&mut config);
    Ok(Vec::from_iter(config.into_keys()).join(" "))
}

/// Writes the key `slow`, and responds two seconds later.
async fn slow(State(client): State<Client>) -> Result<&'static str, String> {
    client.keys().put("slow", "begun").await.map_err(|error| error.to_string())?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    Ok("finished")
}
