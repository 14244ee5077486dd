//! Operator calls: status, readiness, membership, leadership transfer, snapshots and forced lease expiry.

use std::time::Duration;

use tokio::time::Instant;

use super::{Answer, Registry, error::Error};
use crate::consensus::{Member, NodeStatus};

/// The timeout of the readiness check's read. A node that takes longer is not ready.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout if the read is likely to fail. A probe that gives up after one second then still receives the reason.
const READY_TIMEOUT_OUT_OF_CONTACT: Duration = Duration::from_millis(250);

impl Registry {
    /// This node's state, for operators.
    pub fn status(&self) -> NodeStatus {
        self.consensus.status()
    }

    /// Checks readiness by performing a linearizable read. The error is the reason that the node is not ready.
    pub async fn ready(&self) -> Result<(), String> {
        let timeout =
            if self.consensus.is_out_of_contact() { READY_TIMEOUT_OUT_OF_CONTACT } else { READY_TIMEOUT };
        let deadline = Instant::now() + timeout;
        let why = |error| self.consensus.explain_not_ready(Error::from(error).to_string());
        self.consensus.wait_for_read_index(deadline).await.map_err(why)?;
        self.consensus.await_initial_level(deadline).await.map_err(why)
    }

    /// Returns the locally applied membership without waiting, because clients use it to find nodes. A removed node
    /// returns an error once it detects its removal, which takes at most one second.
    pub fn members(&self) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.check_not_halted()?;
        Ok(self.known_members())
    }

    fn known_members(&self) -> Answer<Vec<Member>> {
        self.answer(self.consensus.members())
    }

    /// Adds a node that receives the log but does not vote. Leader only.
    pub async fn add_learner(&self, member: Member) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.add_learner(member).await?;
        Ok(self.known_members())
    }

    /// Promotes a learner that has caught up to a voter. Leader only.
    pub async fn promote(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.promote(id).await?;
        Ok(self.known_members())
    }

    /// Removes a node permanently. Leader only.
    pub async fn remove_member(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.remove(id).await?;
        Ok(self.known_members())
    }

    /// Transfers leadership to `to`, or by default to the most up-to-date node. Leader only.
    pub async fn transfer(&self, to: Option<u64>) -> Result<Answer<()>, Error> {
        self.consensus.transfer(to).await?;
        Ok(self.answer(()))
    }

    /// Overrides the expiry brake and returns the number of overdue leases that will expire. Leader only.
    pub fn release_leases(&self) -> Result<Answer<usize>, Error> {
        Ok(self.answer(self.keeper.release()?))
    }

    /// Takes a snapshot and returns its log index.
    pub async fn snapshot(&self) -> Result<Answer<u64>, Error> {
        Ok(self.answer(self.consensus.snapshot().await?))
    }
}
