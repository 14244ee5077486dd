//! Measures how long an idle instance takes to drain, from the call until every participant has confirmed.

use std::time::Duration;

use anyhow::{Context as _, Result};
use cluster::{Cluster, Kind};
use flux::{Client, Instance, Participant, WriteOptions};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::JoinSet;

use crate::{
    drains::drain_times,
    report::{Bound, Line, quantile},
};

const SECTION: &str = "drain barrier, p99";

/// The size of the large case.
const PARTICIPANTS: usize = 200;
const INSTANCES: usize = 10_000;

/// The number of concurrent registrations while the catalog is filled.
const WRITERS: usize = 128;

/// The time for a simulated participant to join the roster.
const JOIN_WITHIN: Duration = Duration::from_secs(120);

/// Drains a backend `drains` times with the cluster's balancers. Then stops them, and does the same with simulated
/// participants and a large catalog.
pub(super) async fn measure(cluster: &Cluster, drains: u32, note: fn(&str)) -> Result<[Line; 2]> {
    let (mut nodes, mut balancers, mut backend) = (Vec::new(), Vec::new(), None);
    for spec in cluster.specs()? {
        match spec.kind {
            Kind::Node { grpc, .. } => nodes.push(grpc),
            Kind::Balancer { .. } => balancers.push(spec.name),
            Kind::Backend { id, .. } => backend = Some(id),
        }
    }
    let (client, id) = (Client::connect(&nodes)?, backend.context("the cluster has no backend")?);
    note("draining an idle instance");
    let small = drain_times(&client, &id, drains, balancers.len()).await?;
    let small = line(format!("{} balancers", balancers.len()), &small, 20.0);

    note("draining an idle instance with simulated participants");
    for name in &balancers {
        cluster.stop(name).await?;
    }
    fill(&client).await?;
    let mut participants = JoinSet::new();
    for nth in 0..PARTICIPANTS {
        // Each has its own client, and so its own connections.
        let participant = Client::connect(&nodes)?.participate(&format!("simulated-{nth}"), None);
        tokio::time::timeout(JOIN_WITHIN, participant.joined()).await.context("a participant cannot join")?;
        participants.spawn(acknowledge(participant));
    }
    let large = drain_times(&client, &id, drains, PARTICIPANTS).await?;
    Ok([small, line(format!("{PARTICIPANTS} simulated participants, {INSTANCES} instances"), &large, 100.0)])
}

fn line(what: String, millis: &[f64], goal: f64) -> Line {
    Line::info(SECTION, what, vec![quantile(millis, 0.99)], "ms")
        .with_bound(Bound::AtMost { must: goal * 10.0, goal })
        .with_detail(format!("median {:.1} ms of {} drains", quantile(millis, 0.5), millis.len()))
}

async fn fill(client: &Client) -> Result<()> {
    let pipeline = client.pipeline();
    let register = async |nth: usize| {
        let instance = Instance::new(format!("idle-{}", nth % 100), "127.0.0.1", 9).id(format!("idle-{nth}"));
        pipeline.register(&instance.ttl(Duration::from_secs(3_600)), WriteOptions::default()).await.map(drop)
    };
    Ok(stream::iter(0..INSTANCES).map(register).buffer_unordered(WRITERS).try_collect().await?)
}

/// Acknowledges every update at once, as a balancer without requests or health checks does.
async fn acknowledge(participant: Participant) {
    let mut feed = participant.feed(false);
    loop {
        let step = feed.next().await;
        participant.report(|report| report.set_position(&step.position));
    }
}
