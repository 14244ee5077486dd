//! Operator calls: status, readiness, membership, leadership transfer, snapshots and forced lease expiry.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use crate::{
    access::Need,
    consensus::{Member, NodeStatus},
    metrics::keys::KeyUsage,
    registry::{Answer, Core, Error, Registry},
};

/// The timeout of the readiness check's read. A node that takes longer is not ready.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout if the read is likely to fail. A probe that gives up after one second then still receives the reason.
const READY_TIMEOUT_OUT_OF_CONTACT: Duration = Duration::from_millis(250);

/// A node's state for a metrics scrape.
pub struct Statistics {
    /// The node's status.
    pub status: NodeStatus,
    /// The estimated memory use of the event history.
    pub history_bytes: usize,
    /// The number of times that a change woke a watcher.
    pub wake_ups: u64,
    /// The number of tokens in the catalog.
    pub tokens: usize,
    /// The state of the key-value store.
    pub keys: KeyUsage,
}

impl Registry {
    /// This node's state, for operators.
    pub fn status(&self) -> Result<NodeStatus, Error> {
        Ok(self.authorize("status", Need::Monitor)?.consensus.status())
    }

    /// This node's state, for a metrics scrape.
    pub fn statistics(&self) -> Result<Statistics, Error> {
        let Core { consensus, watchable, limits, .. } = &**self.authorize("metrics", Need::Monitor)?;
        Ok(Statistics {
            status: consensus.status(),
            history_bytes: watchable.history_bytes(),
            wake_ups: watchable.wake_ups(),
            tokens: watchable.read(|catalog| catalog.tokens().len()),
            keys: watchable.read(|catalog| KeyUsage::of(catalog.keys(), limits.key_store_bytes_max)),
        })
    }

    /// Fails unless the caller may read the description of the API.
    pub fn authorize_reflection(&self) -> Result<(), Error> {
        self.authorize("reflection", Need::Authenticated).map(drop)
    }

    /// Returns the locally applied membership without waiting, because clients use it to find nodes. A removed node
    /// returns an error once it detects its removal, which takes at most one second.
    pub fn members(&self) -> Result<Answer<Vec<Member>>, Error> {
        let core = self.authorize("members", Need::Authenticated)?;
        core.consensus.check_not_halted()?;
        Ok(core.known_members())
    }

    /// Adds a node that receives the log but does not vote. Leader only.
    pub async fn add_learner(&self, member: Member) -> Result<Answer<Vec<Member>>, Error> {
        let core = self.authorize("add_learner", Need::Admin)?;
        let entry = self.audit("add_learner", || json!({ "node": member.id }));
        entry.record(core.consensus.add_learner(member).await)?;
        Ok(core.known_members())
    }

    /// Promotes a learner that has caught up to a voter. Leader only.
    pub async fn promote(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        let core = self.authorize("promote", Need::Admin)?;
        let entry = self.audit("promote", || json!({ "node": id }));
        entry.record(core.consensus.promote(id).await)?;
        Ok(core.known_members())
    }

    /// Removes a node permanently. Leader only.
    pub async fn remove_member(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        let core = self.authorize("remove_member", Need::Admin)?;
        let entry = self.audit("remove_member", || json!({ "node": id }));
        entry.record(core.consensus.remove(id).await)?;
        Ok(core.known_members())
    }

    /// Transfers leadership to `to`, or by default to the most up-to-date node. Leader only.
    pub async fn transfer(&self, to: Option<u64>) -> Result<Answer<()>, Error> {
        let core = self.authorize("transfer_leadership", Need::Admin)?;
        let entry = self.audit("transfer_leadership", || json!({ "node": to }));
        entry.record(core.consensus.transfer(to).await)?;
        Ok(core.answer(()))
    }

    /// Overrides the expiry brake and returns the number of overdue leases that will expire. Leader only.
    pub fn release_leases(&self) -> Result<Answer<usize>, Error> {
        let core = self.authorize("release_leases", Need::Admin)?;
        let entry = self.audit("release_leases", || json!({}));
        Ok(core.answer(entry.record(core.keeper.release())?))
    }

    /// Takes a snapshot and returns its log index.
    pub async fn snapshot(&self) -> Result<Answer<u64>, Error> {
        let core = self.authorize("snapshot", Need::Admin)?;
        let entry = self.audit("snapshot", || json!({}));
        Ok(core.answer(entry.record(core.consensus.snapshot().await)?))
    }
}

impl Core {
    /// Checks readiness by performing a linearizable read. The error is the reason that the node is not ready.
    pub(in crate::registry) async fn ready(&self) -> Result<(), String> {
        let timeout =
            if self.consensus.is_out_of_contact() { READY_TIMEOUT_OUT_OF_CONTACT } else { READY_TIMEOUT };
        let deadline = Instant::now() + timeout;
        let why = |error| self.consensus.explain_not_ready(Error::from(error).to_string());
        self.consensus.check_serving().and_then(|()| self.consensus.check_progress()).map_err(why)?;
        self.consensus.wait_for_read_index(deadline).await.map_err(why)?;
        self.consensus.await_initial_level(deadline).await.map_err(why)
    }

    fn known_members(&self) -> Answer<Vec<Member>> {
        self.answer(self.consensus.members())
    }
}
