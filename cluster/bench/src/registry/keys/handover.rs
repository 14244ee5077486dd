//! Times the handover of a lock: from the holder's call to release it until a waiting client has it.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::callers::System;
use crate::{consul::Http, etcd, report::median};

const LOCK: &str = "handover";
/// Longer than any window.
const TTL_S: u16 = 600;
/// Time for the second client to start waiting.
const HOLD: Duration = Duration::from_millis(20);

/// Passes a lock between two clients for `window`.
pub(super) async fn median_ms(system: &System, window: Duration) -> Result<f64> {
    let (mut holder, mut waiter) = (Contender::new(system).await?, Contender::new(system).await?);
    Box::pin(holder.acquire()).await?;
    let (end, mut millis) = (Instant::now() + window, Vec::new());
    while Instant::now() < end {
        let release = Box::pin(async {
            sleep(HOLD).await;
            let released = Instant::now();
            holder.release().await.map(|()| released)
        });
        let acquire = Box::pin(async { waiter.acquire().await.map(|()| Instant::now()) });
        let (released, acquired) = tokio::try_join!(release, acquire)?;
        ensure!(acquired > released, "{} granted a lock that was held", system.name());
        millis.push((acquired - released).as_secs_f64() * 1e3);
        std::mem::swap(&mut holder, &mut waiter);
    }
    holder.release().await?;
    Ok(median(&millis))
}

enum Contender {
    Flux { lock: flux::Lock, guard: Option<flux::LockGuard> },
    Etcd { client: etcd::Client, lease: i64, key: Vec<u8> },
    Consul { http: Http, session: String },
}

impl Contender {
    async fn new(system: &System) -> Result<Self> {
        Ok(match system {
            System::Sdk(client) => Self::Flux { lock: client.lock(LOCK), guard: None },
            System::Unary(_) => bail!("locks are measured through the SDK"),
            System::Etcd(clients) => {
                let (mut client, lease) = (clients[0].clone(), fastrand::i64(1..));
                client.grant(lease, TTL_S.into()).await?;
                Self::Etcd { client, lease, key: Vec::new() }
            }
            System::Consul(address) => {
                let mut http = Http::connect(*address).await?;
                let request = json!({ "TTL": format!("{TTL_S}s") }).to_string();
                let created = http.put("/v1/session/create", request).await?;
                Self::Consul {
                    http,
                    session: created["ID"].as_str().context("the session has no id")?.into(),
                }
            }
        })
    }

    async fn acquire(&mut self) -> Result<()> {
        match self {
            Self::Flux { lock, guard } => *guard = Some(lock.acquire().await?),
            Self::Etcd { client, lease, key } => *key = client.lock(LOCK.into(), *lease).await?,
            Self::Consul { http, session } => {
                while http.put(&format!("/v1/kv/{LOCK}?acquire={session}"), "").await? != json!(true) {
                    let (index, entries) = http.json(&format!("/v1/kv/{LOCK}")).await?;
                    if entries[0]["Session"].is_string() {
                        http.get(&format!("/v1/kv/{LOCK}?index={index}")).await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        match self {
            Self::Flux { guard, .. } => guard.take().context("the lock is not held")?.release().await?,
            Self::Etcd { client, key, .. } => client.unlock(std::mem::take(key)).await?,
            Self::Consul { http, session } => {
                drop(http.put(&format!("/v1/kv/{LOCK}?release={session}"), "").await?)
            }
        }
        Ok(())
    }
}
