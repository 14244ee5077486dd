//! Watches and blocking queries. Each counts as a watcher of the client at `peer`, and fails if the caller's token ends
//! or the node loses contact with the cluster.

use std::{net::IpAddr, time::Duration};

use registry_catalog::Role;
use tokio::time::Instant;

use super::READ_ANY;
use crate::{
    consensus,
    registry::{Answer, Consistency, Core, Error, Registry, Source},
    watch::{KeyChanges, KeySelector, KeyTopic},
};

impl Registry {
    /// Returns the changes after the revision `after` that the caller may read, and waits up to `wait` for the first.
    /// An empty `cluster_id` stands for this cluster.
    pub async fn watch_keys(
        &self,
        selector: KeySelector,
        Source { cluster_id, history }: Source<'_>,
        mut after: u64,
        wait: Duration,
        peer: Option<IpAddr>,
    ) -> Result<Answer<KeyChanges>, Error> {
        let (core, deadline) = (self.authorize_selector(&selector)?, Instant::now() + wait);
        let _permit = core.watcher_permit(peer)?;
        core.consensus.caught_up()?;
        let is_ours = cluster_id.is_empty() || cluster_id == &*core.consensus.cluster_id();
        if !is_ours
            || core.lacks_history(history.unwrap_or_default()).await?
            || !core.has_key_revision(after).await?
        {
            return Ok(core.answer(KeyChanges::compacted(after)));
        }
        let floor = self.key_history_floor();
        let poll = async {
            loop {
                let waiter = core
                    .watchable
                    .key_waiter(KeyTopic::keys(&selector))
                    .ok_or_else(|| core.too_many_watchers())?;
                let changes = core.watchable.read_keys(|keys, history| {
                    if selector.reaches_below(keys, after, floor) {
                        return KeyChanges::compacted(after);
                    }
                    history.changes(keys, &selector, after, |key| self.may_read_key(key))
                });
                core.check_contact()?;
                if !changes.is_unchanged() || Instant::now() >= deadline {
                    self.check_not_revoked("watch_keys")?;
                    return Ok(core.answer(changes));
                }
                after = changes.revision.max(waiter.wait(deadline).await);
            }
        };
        self.while_valid(poll).await
    }

    /// Returns when the selected keys may have changed after `index`, or at the deadline. It does not wait for an index
    /// that the store has not reached.
    pub async fn wait_for_keys(
        &self,
        selector: KeySelector,
        index: u64,
        deadline: Instant,
        peer: Option<IpAddr>,
    ) -> Result<(), Error> {
        let core = self.authorize_selector(&selector)?;
        let is_unchanged = || {
            let skipped_to =
                core.watchable.read(|it| it.lineage().rollback().map_or(0, |it| it.key_revision));
            core.watchable.read_keys(|keys, history| match &selector {
                // The index may be from a history that a rollback has lost.
                _ if index < skipped_to => selector.index(keys) == index,
                // The index of a missing key moves with every write.
                KeySelector::Key(key) if keys.get(key).is_none() => {
                    history.changes(keys, &selector, index, |_| true).is_unchanged()
                }
                _ => selector.index(keys) <= index,
            })
        };
        // Spring polls its prefixes in turn, and relies on any write to end the wait for an unused one.
        let is_unused =
            |prefix: &str| core.watchable.read_keys(|keys, _| keys.list(prefix, None).next().is_none());
        let topic = match &selector {
            KeySelector::Prefix(prefix) if is_unused(prefix) => {
                KeyTopic::keys(&KeySelector::Prefix("".into()))
            }
            _ => KeyTopic::keys(&selector),
        };
        self.while_valid(core.block(topic, index, deadline, peer, is_unchanged)).await
    }

    /// Like [`Registry::wait_for_keys`], for the set of sessions.
    pub async fn wait_for_sessions(
        &self,
        index: u64,
        deadline: Instant,
        peer: Option<IpAddr>,
    ) -> Result<(), Error> {
        let core = self.authorize("list_sessions", READ_ANY)?;
        let is_unchanged = || core.watchable.read_keys(|keys, _| keys.sessions_revision() <= index);
        self.while_valid(core.block(KeyTopic::sessions(), index, deadline, peer, is_unchanged)).await
    }

    fn authorize_selector<'a>(&'a self, selector: &'a KeySelector) -> Result<&'a Core, Error> {
        match selector {
            KeySelector::Key(key) => self.authorize_key("watch_keys", Role::KeyRead, key),
            KeySelector::Prefix(prefix) => Ok(self.authorize_prefix("watch_keys", prefix)?.0),
        }
    }
}

impl Core {
    /// Fails if this node may not learn of changes, so that its client turns to another.
    pub(super) fn check_contact(&self) -> Result<(), consensus::Error> {
        self.consensus.caught_up()?;
        if self.consensus.is_out_of_contact() { Err(consensus::Error::NoLeader) } else { Ok(()) }
    }

    /// Catches up with `revision`. Returns `false` if the cluster has not reached it.
    pub(super) async fn has_key_revision(&self, revision: u64) -> Result<bool, Error> {
        let is_applied = || self.watchable.read_keys(|keys, _| keys.revision() >= revision);
        if !is_applied() {
            self.fresh(Consistency::Linearizable, 0).await?;
        }
        Ok(is_applied())
    }

    async fn block(
        &self,
        topic: KeyTopic,
        index: u64,
        deadline: Instant,
        peer: Option<IpAddr>,
        is_unchanged: impl FnOnce() -> bool,
    ) -> Result<(), Error> {
        let _permit = self.watcher_permit(peer)?;
        if !self.has_key_revision(index).await? {
            return Ok(());
        }
        let waiter = self.watchable.key_waiter(topic).ok_or_else(|| self.too_many_watchers())?;
        if is_unchanged() {
            waiter.wait(deadline).await;
            if self.check_contact().is_err() {
                // These clients know one node. Like their other calls, this one outlasts an election.
                self.fresh(Consistency::Linearizable, 0).await?;
            }
        }
        Ok(())
    }
}
