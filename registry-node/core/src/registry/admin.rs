//! Operator calls: status, readiness, membership, leadership transfer, snapshots and forced lease expiry.

use std::time::Duration;

use tokio::time::Instant;

use super::{Answer, Registry, error::Error};
use crate::consensus::{Member, NodeStatus};

/// How long the readiness check may take to read; a node that needs longer is not ready.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

impl Registry {
    /// This node's state, for operators.
    pub fn status(&self) -> NodeStatus {
        self.consensus.status()
    }

    /// Whether this node answers linearizable reads now, proven by one; else why not.
    pub async fn ready(&self) -> Result<(), String> {
        let deadline = Instant::now() + READY_TIMEOUT;
        self.consensus.wait_for_read_index(deadline).await.map_err(|e| Error::from(e).to_string())
    }

    /// The members as this node last applied them: at once, because clients find their way by it. A node that was
    /// removed does not know them; it answers as ever until it has heard of that, a second at most.
    pub fn members(&self) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.check_not_halted()?;
        Ok(self.known_members())
    }

    fn known_members(&self) -> Answer<Vec<Member>> {
        self.answer(self.consensus.members())
    }

    /// Adds a node that receives the log and has no vote. The leader only.
    pub async fn add_learner(&self, member: Member) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.add_learner(member).await?;
        Ok(self.known_members())
    }

    /// Gives a learner that has caught up a vote. The leader only.
    pub async fn promote(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.promote(id).await?;
        Ok(self.known_members())
    }

    /// Takes a node out for good. The leader only.
    pub async fn remove_member(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        self.consensus.remove(id).await?;
        Ok(self.known_members())
    }

    /// Hands leadership to a node, or to the most up to date. The leader only.
    pub async fn transfer(&self, to: Option<u64>) -> Result<Answer<()>, Error> {
        self.consensus.transfer(to).await?;
        Ok(self.answer(()))
    }

    /// Lets the overdue leases expire that are held back because they are so many; the answer is how many. The
    /// leader only.
    pub fn release_leases(&self) -> Result<Answer<usize>, Error> {
        Ok(self.answer(self.keeper.release()?))
    }

    /// Takes a snapshot now; the answer is the log index it holds.
    pub async fn snapshot(&self) -> Result<Answer<u64>, Error> {
        Ok(self.answer(self.consensus.snapshot().await?))
    }
}
