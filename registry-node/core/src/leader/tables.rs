//! Holds the calls that wait for a revision of a table.

use registry_deploys::barriers::{Failure, TableBarrier, TableVerdict};
use tokio::time::Instant;

use super::{Inner, Response};
use crate::consensus::Error;

impl Inner {
    /// Waits until the barrier holds or fails, or until `until`.
    pub(super) async fn wait_table(
        &self,
        term: u64,
        barrier: &TableBarrier,
        until: Instant,
    ) -> Result<Result<Response, Failure>, Error> {
        let mut wakeups = self.wakeups();
        let look = || {
            self.look(term, |term, catalog| match catalog.table(barrier.table).revision() {
                current if current < barrier.revision => {
                    Err(Failure::FutureRevision { named: barrier.revision, current })
                }
                _ => Ok(term.tracker.table_verdict(barrier, Instant::now().into_std())),
            })
        };
        let waits = |looked: &Result<TableVerdict, Failure>| {
            looked.as_ref().is_ok_and(|verdict| !verdict.is_decided()) && Instant::now() < until
        };
        loop {
            if waits(&look()?) {
                wakeups.next(until).await;
                continue;
            }
            self.confirm(term).await?;
            let looked = look()?;
            if !waits(&looked) {
                return Ok(looked.map(Response::TableVerdict));
            }
        }
    }
}
