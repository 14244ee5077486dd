//! Membership changes and other operator actions. Each is retried until it succeeds, because the leader and the
//! followers' progress can change meanwhile.

use std::time::Duration;

use anyhow::Context as _;
use cluster::{Kind, ProcessSpec};
use flux::{Member, Role};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::Environment;
use crate::run::rest::Rest;
use crate::run::verdict::RuleViolation;

/// The timeout for one change. It needs a quorum and a leader, which the next fault may remove, and the machine may be
/// busy.
const GRANTED_WITHIN: Duration = Duration::from_secs(60);
const AGAIN_EVERY: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

impl Environment<'_> {
    /// Removes `node` from the membership. Its process keeps running and must not disturb the cluster.
    pub(super) async fn remove(self, node: &str) -> anyhow::Result<()> {
        let id = id_of(&self.cluster.spec(node)?)?;
        let client = self.operator(node)?;
        let remove = async || {
            // A leader transfers leadership first, and the new leader removes it.
            if client.members().await?.value.iter().any(|it| it.id == id && it.role == Role::Leader) {
                client.transfer_leadership(None).await?;
            }
            client.remove_member(id).await.map(drop)
        };
        change(&client, remove, |members| members.iter().all(|member| member.id != id)).await
    }

    /// Transfers leadership away from `node` and waits until another node reports that it leads.
    pub(super) async fn transfer(self, node: &str) -> anyhow::Result<()> {
        let id = id_of(&self.cluster.spec(node)?)?;
        let client = self.operator(node)?;
        let mut successors = crate::run::node_urls_of(&self.cluster.specs()?);
        successors.retain(|(name, _)| name != node);
        let root = self.cluster.security().root()?;
        retry(async || {
            if client.members().await?.value.iter().any(|it| it.id == id && it.role == Role::Leader) {
                client.transfer_leadership(None).await?;
            }
            let responses =
                successors.iter().map(async |(_, rest)| Rest::with(&root, rest, CALL_TIMEOUT).leads().await);
            Ok::<_, flux::Error>(join_all(responses).await.iter().any(|leads| matches!(leads, Ok(Some(_)))))
        })
        .await
    }

    /// Makes `node` take a snapshot and purge its log.
    pub(super) async fn snapshot(self, node: &str) -> anyhow::Result<()> {
        let client = self.client([rest_of(&self.cluster.spec(node)?)?])?;
        retry(async || client.take_snapshot().await.map(|_| true)).await
    }

    /// Replaces a wiped or removed `node` with one that has the same addresses, a new id and an empty directory.
    pub(super) async fn replace(self, node: &str) -> anyhow::Result<()> {
        self.kill(node).await?;
        let old = self.cluster.spec(node)?;
        let old_id = id_of(&old)?;
        self.add(&old).await?;
        let client = self.operator(node)?;
        let is_out = |members: &[Member]| members.iter().all(|member| member.id != old_id);
        if !client.members().await.is_ok_and(|members| is_out(&members.value)) {
            change(&client, async || client.remove_member(old_id).await.map(drop), is_out).await?;
        }
        Ok(self.cluster.wait_ready_of(&[node]).await?)
    }

    /// Adds the extra node.
    pub(super) async fn grow(self) -> anyhow::Result<()> {
        let extra_node = self.hosts.extra_node()?;
        self.add(extra_node).await?;
        Ok(self.cluster.wait_ready_of(&[&extra_node.name]).await?)
    }

    /// Restores the cluster size: replaces `node`, then removes the node added by [`Self::grow`].
    pub(super) async fn shrink(self, node: &str) -> anyhow::Result<()> {
        self.remove(node).await?;
        self.replace(node).await?;
        let extra_node = &self.hosts.extra_node()?.name;
        self.remove(extra_node).await?;
        Ok(self.cluster.stop(extra_node).await?)
    }

    /// Starts a new node at `place`, adds it as a learner and promotes it.
    async fn add(self, place: &ProcessSpec) -> anyhow::Result<()> {
        let specs = self.cluster.specs()?;
        let ids = specs.iter().map(id_of).collect::<anyhow::Result<Vec<u64>>>()?;
        // Each new node takes a higher id than all others, so this id has never been used.
        let id = ids.iter().max().context("a cluster has nodes")? + 1;
        let new = self.introduce(place, id, &specs).await?;
        let client = self.operator(&place.name)?;
        let is_in = |members: &[Member]| members.iter().any(|member| member.id == id);
        let votes = |members: &[Member]| members.iter().any(|it| it.id == id && it.role != Role::Learner);
        change(&client, async || client.add_learner(&new).await.map(drop), is_in).await?;
        change(&client, async || client.promote(id).await.map(drop), votes).await
    }

    /// Starts the new node, trying each other node as its join address, and returns the member record from its status.
    async fn introduce(self, old: &ProcessSpec, id: u64, specs: &[ProcessSpec]) -> anyhow::Result<Member> {
        let deadline = Instant::now() + GRANTED_WITHIN;
        let itself = self.client([rest_of(old)?])?;
        for through in specs.iter().filter(|spec| spec.name != old.name).cycle() {
            let mut spec = replacement_spec(old, id, through)?;
            if self.cluster.security().covers(specs) {
                self.cluster.security().apply(&mut spec)?;
            }
            self.cluster.respecify(spec)?;
            self.start(&old.name).await?;
            while !self.has_ended(&old.name)? {
                if let Some(new) = itself.status().await.ok().and_then(|answer| answer.value.node) {
                    return Ok(new);
                }
                anyhow::ensure!(
                    Instant::now() < deadline,
                    late(&format!("the new {} has not reported its status", old.name))
                );
                sleep(AGAIN_EVERY).await;
            }
            anyhow::ensure!(
                Instant::now() < deadline,
                late(&format!("the new {} has not been able to join", old.name))
            );
        }
        anyhow::bail!("{} has no other node to join", old.name)
    }

    /// Returns a client of all nodes except `node`.
    fn operator(self, node: &str) -> anyhow::Result<flux::Client> {
        let nodes = crate::run::node_urls_of(&self.cluster.specs()?);
        let others = nodes.into_iter().filter(|(name, _)| name != node).map(|(_, rest)| rest);
        self.client(others)
    }

    fn client(self, urls: impl IntoIterator<Item = String>) -> anyhow::Result<flux::Client> {
        Ok(self.cluster.security().root()?.client(urls).call_timeout(CALL_TIMEOUT).name("jepsen").build()?)
    }
}

/// Retries `attempt` until the membership satisfies `is_done`.
async fn change(
    client: &flux::Client,
    attempt: impl AsyncFn() -> Result<(), flux::Error>,
    is_done: impl Fn(&[Member]) -> bool,
) -> anyhow::Result<()> {
    retry(async || {
        let attempted = attempt().await;
        match client.members().await {
            Ok(members) if is_done(&members.value) => Ok(true),
            _ => attempted.map(|()| false),
        }
    })
    .await
}

/// Retries `attempt` until it returns `true` or times out.
async fn retry(attempt: impl AsyncFn() -> Result<bool, flux::Error>) -> anyhow::Result<()> {
    let deadline = Instant::now() + GRANTED_WITHIN;
    loop {
        let done = attempt().await;
        if matches!(done, Ok(true)) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            done.with_context(|| late("the operation still fails"))?;
            return Err(late("the operation was accepted but has had no effect").into());
        }
        sleep(AGAIN_EVERY).await;
    }
}

/// Builds a violation of C4: operator actions eventually succeed despite other faults.
fn late(what: &str) -> RuleViolation {
    RuleViolation::new("C4", format!("{what} after {GRANTED_WITHIN:?}"))
}

fn id_of(spec: &ProcessSpec) -> anyhow::Result<u64> {
    match spec.kind {
        Kind::Node { id, .. } => Ok(id),
        _ => anyhow::bail!("{} is not a registry node", spec.name),
    }
}

pub(super) fn rest_of(spec: &ProcessSpec) -> anyhow::Result<String> {
    match &spec.kind {
        Kind::Node { rest, .. } => Ok(rest.clone()),
        _ => anyhow::bail!("{} is not a registry node", spec.name),
    }
}

/// Builds the spec of a node that replaces `old` and joins via `through`.
fn replacement_spec(old: &ProcessSpec, id: u64, through: &ProcessSpec) -> anyhow::Result<ProcessSpec> {
    let Kind::Node { rest, grpc, peer, .. } = old.kind.clone() else {
        anyhow::bail!("{} is not a registry node", old.name)
    };
    let Kind::Node { peer: host, .. } = &through.kind else {
        anyhow::bail!("{} is not a registry node", through.name)
    };
    let host = host.trim_start_matches("http://").trim_start_matches("https://").to_owned();
    let mut spec = ProcessSpec { kind: Kind::Node { id, rest, grpc, peer }, ..old.clone() };
    for at in 1..spec.argv.len() {
        let value = match spec.argv[at - 1].as_str() {
            "--id" => id.to_string(),
            "--dir" => format!("data-{id}"),
            "--members" => {
                spec.argv[at - 1] = "--join".into();
                host.clone()
            }
            "--join" => host.clone(),
            _ => continue,
        };
        spec.argv[at] = value;
    }
    Ok(spec)
}

#[cfg(test)]
mod tests;
