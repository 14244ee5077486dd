//! Four services that call each other in a chain, each through a proxy of its own. The last one refuses everything.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use cluster::internal::load::Client;
use http::{HeaderValue, Request, StatusCode, header::RETRY_AFTER};
use http_body_util::Full;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    backends::{ARRIVAL, Reply, arrival_of, reply, serve},
    contenders::{Contender, Launcher},
    scene::{Scene, Script},
};
use crate::{balancer::at_most, report::Line};

const SERVICES: usize = 4;
const INSTANCES: usize = 2;

/// The arrivals of this first time do not count.
const SETTLING: Duration = Duration::from_secs(10);

/// Returns how many requests the last service gets for each of the clients'.
pub(super) async fn run(launcher: &Launcher, contender: Contender, script: &Script) -> Result<Line> {
    let first_counted = script.arrivals.partition_point(|arrival| arrival.at < SETTLING.min(script.end / 2));
    let (scene, received, client) = (script.scene, Arc::new(AtomicUsize::new(0)), Client::default());
    let (mut tasks, mut proxies, mut next) = (JoinSet::new(), Vec::new(), None);
    for _ in 0..SERVICES {
        let (client, received) = (client.clone(), received.clone());
        let handle = move |request| {
            let (index, client, received) = (arrival_of(&request), client.clone(), received.clone());
            async move {
                let Some(index) = index else { return Ok(reply(StatusCode::OK)) };
                let Some(next) = next else {
                    received.fetch_add((index >= first_counted).into(), Relaxed);
                    return io::Result::Ok(refusal(scene));
                };
                let is_served = Box::pin(call(&client, next, index, scene)).await;
                Ok(reply(if is_served { StatusCode::OK } else { StatusCode::BAD_GATEWAY }))
            }
        };
        let instances = (0..INSTANCES).map(|_| Ok(serve(&mut tasks, handle.clone())?.to_string()));
        let service = launcher.register(instances.collect::<Result<_>>()?).await?;
        let proxy = Box::pin(launcher.start(contender, &service, script.timing.slots)).await;
        proxies.push(proxy.with_context(|| contender.name())?);
        next = proxies.last().map(|proxy| proxy.address);
    }
    let (entry, start, mut calls) = (next.context("the chain is empty")?, Instant::now(), JoinSet::new());
    for (index, arrival) in script.arrivals.iter().enumerate() {
        sleep_until(start + arrival.at).await;
        let client = client.clone();
        calls.spawn(Box::pin(async move { call(&client, entry, index, scene).await }));
    }
    calls.join_all().await;
    let factor = received.load(Relaxed) as f64 / (script.arrivals.len() - first_counted) as f64;
    let line = Line::info(
        scene.title(),
        format!("{}: requests at the last service", contender.name()),
        vec![factor],
        "x",
    );
    Ok(if contender == Contender::Adaptive { line.with_bound(at_most(1.2, 1.2)) } else { line })
}

fn refusal(scene: Scene) -> Reply {
    let mut refusal = reply(StatusCode::SERVICE_UNAVAILABLE);
    if scene == Scene::ChainRetryAfter {
        refusal.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("30"));
    }
    refusal
}

/// Returns whether a GET succeeds.
async fn call(client: &Client, proxy: SocketAddr, index: usize, scene: Scene) -> bool {
    let request = Request::get(format!("http://{proxy}/item")).header(ARRIVAL, index).body(Full::default());
    client.send(request.expect("the request is valid"), scene.client_timeout()).await.is_ok()
}
