//! A cluster in which some or all nodes return to copies of their disks, while a follower keeps its positions (H1 to H4).
//!
//! A rollback of a majority loses acknowledged writes, which violates most other invariants. This scenario therefore has
//! a cluster of its own, which the checker does not observe.

use std::time::Duration;

use registry_catalog::{
    InstanceId, ServiceName, SettingsChange, Spec,
    keys::{Action, Op},
    tables::{RowWrite, Table},
};
use registry_core::registry::{
    Caller, Consistency, Error, Histories, KeySelector, Registry, RowsPage, RowsRequest, Source,
};
use registry_deploys::barriers::Acknowledgement;
use tokio::time::{Instant, sleep};

use crate::world::{RECOVERY, World};

/// One seed in this many runs the scenario.
pub const EVERY: u64 = 4;

const BALANCER: &str = "balancer";
const KEY: &str = "key";

/// Long enough for the nodes to store their commit index, and to compare their histories.
const SETTLE: Duration = Duration::from_millis(1_500);

/// What a follower of every feed holds.
struct Follower {
    revision: u64,
    settings_revision: u64,
    key_revision: u64,
    cursor: String,
    history: String,
}

pub async fn play(world: &mut World) {
    if let Err(what) = run(world).await {
        world.cluster.checker().violated(format!("{what}: {}", world.states()));
    }
}

async fn run(world: &mut World) -> Result<(), String> {
    let mut ids = world.cluster.ids();
    ids.iter().for_each(|id| world.cluster.start(*id));
    let join = async |registry: Registry| {
        registry.join(BALANCER.into(), BALANCER.into(), None, None, Caller::default()).await
    };
    call(world, "join", join).await?;
    write(world, 0..3).await?;
    sleep(SETTLE).await;
    let copies = Vec::from_iter(ids.iter().map(|id| (*id, world.cluster.disk(*id).copy())));

    let lost_writes = world.rng.u32(1..6);
    if let Some((leader, _)) = world.leader().filter(|_| world.rng.bool()) {
        world.cluster.crash(leader.id, false);
        world.cluster.start(leader.id);
    }
    write(world, 10..10 + lost_writes).await?;
    sleep(SETTLE).await;
    let follower = call(world, "read", Follower::read).await?;

    world.rng.shuffle(&mut ids);
    let (restored, intact) = ids.split_at(world.rng.usize(..=ids.len()));
    ids.iter().for_each(|id| world.cluster.crash(*id, false));
    for (id, copy) in copies.iter().filter(|(id, _)| restored.contains(id)) {
        world.cluster.disk(*id).roll_back(copy);
    }
    let is_lost = restored.len() > intact.len();
    world.faults.rollbacks += u64::from(is_lost);
    world.trace.note(&[30, restored.len() as u64], "rollback");
    let (first, last) = if is_lost { (restored, intact) } else { (intact, restored) };
    first.iter().for_each(|id| world.cluster.start(*id));
    // The new history may end before the lost one, or after it.
    let later_writes = world.rng.u32(1..4 * lost_writes);
    write(world, 100..100 + later_writes).await?;
    follower.check_feeds(world, is_lost).await?;

    last.iter().for_each(|id| world.cluster.start(*id));
    sleep(SETTLE).await;
    if is_lost && !intact.is_empty() {
        check_intact_nodes(world, intact).await?;
        follower.check_alarm(world).await?;
    }
    follower.check_acknowledgement(world, is_lost).await?;
    if is_lost {
        return follower.check_alarm(world).await;
    }
    match world.cluster.processes().iter().find(|node| node.consensus.status().rolled_back) {
        Some(node) => Err(format!("H3: node {} reports a rollback, but no write was lost", node.id)),
        None => Ok(()),
    }
}

impl Follower {
    async fn read(registry: Registry) -> Result<Follower, Error> {
        let (settings, _) = registry.all_settings(0, "", Duration::ZERO).await?;
        Ok(Follower {
            revision: settings.header.revision,
            settings_revision: settings.value.revision,
            key_revision: key_revision(&registry).await?,
            cursor: rows(&registry, "").await?.cursor,
            history: registry.history_position(),
        })
    }

    /// H1: every feed starts again if the follower's position is lost, and otherwise continues.
    async fn check_feeds(&self, world: &World, is_lost: bool) -> Result<(), String> {
        let resume = async |registry: Registry| {
            let cluster_id = registry.header().cluster_id;
            let source = Source { cluster_id: &cluster_id, history: Some(&self.history) };
            let watcher = registry.watch(None, source, Some(self.revision), 0, None).await?;
            let settings =
                registry.all_settings(self.settings_revision, &self.history, Duration::ZERO).await?;
            let keys = registry.watch_keys(
                KeySelector::Key(KEY.into()),
                source,
                self.key_revision,
                Duration::ZERO,
                None,
            );
            Ok([
                ("instances", watcher.current_progress().is_err()),
                ("settings", settings.1),
                ("rows", rows(&registry, &self.cursor).await?.reset),
                // A node that has loaded a snapshot may lack the changes of keys in any case.
                ("keys", keys.await?.value.compacted && is_lost),
            ])
        };
        match call(world, "resume", resume).await?.into_iter().find(|(_, is_reset)| *is_reset != is_lost) {
            Some((feed, true)) => {
                Err(format!("H1: the feed of {feed} was reset, but its position is not lost"))
            }
            Some((feed, false)) => Err(format!("H1: the feed of {feed} resumed from a lost position")),
            None => Ok(()),
        }
    }

    /// H2: an acknowledgement counts only if its position is part of the history.
    async fn check_acknowledgement(&self, world: &World, is_lost: bool) -> Result<(), String> {
        let acknowledge = async |registry: Registry| {
            let ack = Acknowledgement {
                id: BALANCER.into(),
                revision: self.revision,
                seq: 1,
                ..Default::default()
            };
            let histories = Histories { feed: self.history.clone(), ..Histories::default() };
            registry.report(&registry.header().cluster_id, ack, None, &histories).await?;
            Ok(registry.participants().await?.value.first().map(|balancer| balancer.revision))
        };
        let (counted, expected) =
            (call(world, "acknowledge", acknowledge).await?, if is_lost { 0 } else { self.revision });
        if counted != Some(expected) {
            return Err(format!("H2: an acknowledgement counts as revision {counted:?}, not {expected}"));
        }
        Ok(())
    }

    /// H3: evidence of a rollback raises the alarm, and the fencing numbers leave those of the lost history behind.
    async fn check_alarm(&self, world: &World) -> Result<(), String> {
        let is_raised = async || world.leader().filter(|(leader, _)| leader.consensus.status().rolled_back);
        until("H3: the leader has raised no alarm", is_raised).await?;
        let revision = call(world, "read a key", async |registry| key_revision(&registry).await).await?;
        if revision < self.key_revision + 1_000_000 {
            return Err(format!(
                "H3: fencing numbers continue at {revision}, after {} was lost",
                self.key_revision
            ));
        }
        Ok(())
    }
}

/// H4: a node with writes that the cluster has lost halts, and says why.
async fn check_intact_nodes(world: &World, intact: &[u64]) -> Result<(), String> {
    for id in intact {
        let has_halted = async || {
            let node = world.cluster.process(*id)?.consensus;
            (node.check_not_halted().is_err() && node.status().rolled_back).then_some(())
        };
        until(&format!("H4: node {id} has not halted to keep the lost writes"), has_halted).await?;
    }
    Ok(())
}

/// Changes every feed once for each number.
async fn write(world: &World, numbers: std::ops::Range<u32>) -> Result<(), String> {
    let service = ServiceName::new("web").expect("a valid name");
    for number in numbers {
        let write = async |registry: Registry| {
            let id = InstanceId::new(format!("web-{number}")).expect("a valid id");
            let spec = Spec { ttl_ms: 3_600_000, ..Spec::new(id, service.clone(), "http://web:1") };
            registry.register(spec, None, Caller::default()).await?;
            let change = SettingsChange { min_ready: Some(number + 1), ..SettingsChange::default() };
            registry.set_settings(service.clone(), change, Caller::default()).await?;
            let row = RowWrite::put(number.to_string(), []);
            registry.write_own_rows(Table::Certificates, vec![row], Caller::default()).await?;
            let put = Action::Put { value: number.to_le_bytes().to_vec().into(), flags: 0, expected: None };
            registry.transact(vec![Op::new(KEY, put)], Consistency::Linearizable, Caller::default()).await
        };
        call(world, "write", write).await?;
    }
    Ok(())
}

async fn rows(registry: &Registry, cursor: &str) -> Result<RowsPage, Error> {
    let request = RowsRequest {
        table: Table::Certificates,
        prefix: String::new(),
        cursor: cursor.into(),
        wait: Duration::ZERO,
        with_deleted: false,
        history: String::new(),
    };
    Ok(registry.read_rows(request, None).await?.value)
}

async fn key_revision(registry: &Registry) -> Result<u64, Error> {
    Ok(registry.get_key(KEY, Consistency::Linearizable).await?.value.revision)
}

/// Repeats a call on the leader until it succeeds.
async fn call<T>(
    world: &World,
    what: &str,
    call: impl AsyncFn(Registry) -> Result<T, Error>,
) -> Result<T, String> {
    let attempt = async || {
        let (leader, _) = world.leader()?;
        let result = leader.call(Box::pin(call(leader.registry.clone()))).await?;
        world.trace.note(&[31, leader.id, u64::from(result.is_ok())], what);
        result.ok()
    };
    until(&format!("C3: the follower could not {what}"), attempt).await
}

/// Repeats `attempt` until it has a result. Fails with `violation` after [`RECOVERY`].
async fn until<T>(violation: &str, attempt: impl AsyncFn() -> Option<T>) -> Result<T, String> {
    let deadline = Instant::now() + RECOVERY;
    while Instant::now() < deadline {
        if let Some(result) = attempt().await {
            return Ok(result);
        }
        sleep(Duration::from_millis(50)).await;
    }
    Err(format!("{violation} within {RECOVERY:?}"))
}
