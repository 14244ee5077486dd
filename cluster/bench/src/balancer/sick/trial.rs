//! Sends the arrivals of a scene through one contender, without waiting for earlier responses.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use cluster::internal::load::Client;
use http::{Method, Request};
use http_body_util::Full;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::{
    backends::{ARRIVAL, Backends},
    contenders::{Contender, Launcher},
    scene::{PROXIES, Script},
};

/// What the client saw of one arrival. Both times count from when it was due.
pub(super) struct Outcome {
    /// When the request was sent.
    pub lag: Duration,
    /// When the response ended, or `None` if the request failed.
    pub latency: Option<Duration>,
}

/// The measurements of one contender in one scene.
pub(super) struct Trial {
    pub contender: Contender,
    /// One for each arrival.
    pub outcomes: Vec<Outcome>,
    /// The backends that received each arrival.
    pub receivers: Vec<Vec<usize>>,
    /// Known only for the balancer.
    pub ejections: Option<usize>,
    /// The number of balancers that say why they avoid an instance, at the end.
    pub explanations: usize,
    /// How long the proxies ran.
    pub uptime: Duration,
}

pub(super) async fn run(launcher: &Launcher, contender: Contender, script: &Arc<Script>) -> Result<Trial> {
    let backends = Backends::listen(script)?;
    let service = launcher.register(backends.addresses.iter().map(ToString::to_string).collect()).await?;
    let (mut proxies, launched) = (Vec::new(), Instant::now());
    for _ in 0..PROXIES {
        let started = Box::pin(launcher.start(contender, &service, script.timing.slots)).await;
        proxies.push(started.with_context(|| contender.name())?);
    }
    // Contenders that run together must not send each request at the same moment.
    tokio::time::sleep(Duration::from_millis(fastrand::u64(..500))).await;
    // A task of its own, because the caller blocks while it starts and stops other proxies.
    let load =
        send_all(script.clone(), proxies.iter().map(|proxy| proxy.address).collect(), backends.start());
    let outcomes = AbortOnDropHandle::new(tokio::spawn(load)).await??;
    let (uptime, mut ejections, mut explanations) = (launched.elapsed(), Vec::new(), 0);
    for proxy in &proxies {
        ejections.push(proxy.ejections().await?);
        explanations += usize::from(proxy.explains().await?);
    }
    Ok(Trial {
        contender,
        outcomes,
        receivers: backends.receivers(),
        ejections: ejections.into_iter().sum(),
        explanations,
        uptime,
    })
}

async fn send_all(script: Arc<Script>, proxies: Vec<SocketAddr>, start: Instant) -> Result<Vec<Outcome>> {
    let (client, mut calls) = (Client::default(), Vec::new());
    for (index, arrival) in script.arrivals.iter().enumerate() {
        let (method, body) = if arrival.is_post { (Method::POST, "order") } else { (Method::GET, "") };
        let url = format!(
            "http://{}/{}",
            proxies[arrival.proxy],
            if arrival.is_special { "report" } else { "item" }
        );
        let request =
            Request::builder().method(method).uri(url).header(ARRIVAL, index).body(Full::from(body))?;
        let (client, due, timeout) = (client.clone(), start + arrival.at, script.scene.client_timeout());
        sleep_until(due).await;
        calls.push(tokio::spawn(Box::pin(async move {
            let lag = due.elapsed();
            Outcome { lag, latency: client.send(request, timeout).await.ok().map(|_| due.elapsed()) }
        })));
    }
    let mut outcomes = Vec::new();
    for call in calls {
        outcomes.push(call.await?);
    }
    Ok(outcomes)
}
