//! Plans the faults of a deploy test and injects them, one at a time.

use std::time::Duration;

use anyhow::Context as _;
use cluster::Cluster;
use flux::Client;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::super::READY_WITHIN;
use super::super::recorder::Recorder;
use super::{LOST_MS, RETRY};
use crate::history::{Phase, Target};
use crate::plan;

/// The time between a heal and the next fault.
const GAP: Duration = Duration::from_millis(600);

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    PartitionLeader,
    PauseLeader,
    KillLeader,
    TransferLeader,
    /// Barriers must wait for the balancer.
    PauseBalancer,
    /// A pause that lasts until barriers report the balancer as lost.
    LoseBalancer,
}

impl Fault {
    const ALL: [Self; 6] = [
        Self::PartitionLeader,
        Self::PauseLeader,
        Self::KillLeader,
        Self::TransferLeader,
        Self::PauseBalancer,
        Self::LoseBalancer,
    ];

    /// Returns the action and the scope for the history.
    fn labels(self) -> (&'static str, &'static str) {
        match self {
            Self::PartitionLeader => ("cut", "leader"),
            Self::PauseLeader => ("pause", "leader"),
            Self::KillLeader => ("kill", "leader"),
            Self::TransferLeader => ("transfer", "leader"),
            Self::PauseBalancer => ("pause", "balancer"),
            Self::LoseBalancer => ("lose", "balancer"),
        }
    }

    /// Returns the name in coverage requirements.
    pub(super) fn name(self) -> String {
        let (action, scope) = self.labels();
        format!("{action}-{scope}")
    }

    fn duration(self) -> Duration {
        Duration::from_millis(match self {
            Self::PartitionLeader | Self::PauseLeader => 2_000,
            Self::KillLeader | Self::PauseBalancer => 1_000,
            Self::TransferLeader => 200,
            Self::LoseBalancer => LOST_MS + 1_200,
        })
    }
}

/// Returns the faults that start within `limit`. Each round has every fault once and takes 15 s.
pub(super) fn schedule(seed: u64, limit: Duration) -> Vec<Fault> {
    let mut rng = plan::rng(seed, "deploy faults");
    let (mut faults, mut elapsed) = (Vec::new(), Duration::ZERO);
    loop {
        let mut round = Fault::ALL;
        rng.shuffle(&mut round);
        for fault in round {
            if elapsed >= limit {
                return faults;
            }
            faults.push(fault);
            elapsed += fault.duration() + GAP;
        }
    }
}

/// Injects and heals each fault of `schedule`.
pub(super) async fn inject(
    cluster: &Cluster,
    client: &Client,
    balancers: &[String],
    schedule: &[Fault],
    mut rng: fastrand::Rng,
    recorder: &Recorder,
) -> anyhow::Result<()> {
    for (id, &fault) in (1_u64..).zip(schedule) {
        let leader = timeout(READY_WITHIN, Box::pin(find_leader(cluster))).await.context("no leader")??;
        let process = match fault {
            Fault::PauseBalancer | Fault::LoseBalancer => balancers[rng.usize(..balancers.len())].clone(),
            _ => leader.clone(),
        };
        let (action, scope) = fault.labels();
        let target = Target {
            fault: id,
            scope: scope.to_owned(),
            nodes: vec![process.clone()],
            leader: Some(leader),
            ..Target::default()
        };
        info!(fault = id, %process, "{action}");
        recorder.nemesis(action.to_owned(), target.clone(), Phase::Installed);
        Box::pin(inject_and_heal(cluster, client, fault, &process)).await?;
        recorder.nemesis(action.to_owned(), target, Phase::Healed);
        sleep(GAP).await;
    }
    Ok(())
}

async fn inject_and_heal(
    cluster: &Cluster,
    client: &Client,
    fault: Fault,
    process: &str,
) -> anyhow::Result<()> {
    match fault {
        Fault::PartitionLeader => {
            cluster.partition(&[process.to_owned()])?;
            sleep(fault.duration()).await;
            cluster.partition(&[])?;
        }
        Fault::PauseLeader | Fault::PauseBalancer | Fault::LoseBalancer => {
            cluster.pause(process).await?;
            sleep(fault.duration()).await;
            cluster.resume(process).await?;
        }
        Fault::KillLeader => {
            cluster.kill(process).await?;
            sleep(fault.duration()).await;
            cluster.start(process).await?;
            cluster.wait_ready_of(&[process]).await?;
        }
        Fault::TransferLeader => {
            timeout(READY_WITHIN, transfer(client)).await.context("the leadership was not transferred")?;
            sleep(fault.duration()).await;
        }
    }
    Ok(())
}

async fn find_leader(cluster: &Cluster) -> Result<String, cluster::Error> {
    loop {
        if let Some(leader) = cluster.leader().await? {
            return Ok(leader);
        }
        sleep(RETRY).await;
    }
}

async fn transfer(client: &Client) {
    while let Err(error) = Box::pin(client.transfer_leadership(None)).await {
        info!(%error, "cannot transfer the leadership");
        sleep(RETRY).await;
    }
}
