//! Runs expensive queries on a blocking thread, one at a time.

use std::panic::resume_unwind;

use tokio::time::timeout;

use super::{Core, Error};
use crate::consensus;

impl Core {
    /// Runs an expensive query on a blocking thread. The runtime's threads also serve peers, so stalling them could
    /// trigger an election. Queries run one at a time and therefore use at most one CPU core. A started query runs to
    /// completion even if the caller goes away. A query that cannot start within the call timeout fails as overloaded.
    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = timeout(self.limits.call_timeout, self.blocking_slot.clone().acquire_owned()).await;
        let permit = permit
            .map_err(|_| consensus::Error::Overloaded { what: "expensive queries waiting to run".into() })?;
        let permit = permit.expect("the semaphore is never closed");
        let work = move || {
            let _permit = permit;
            work()
        };
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|error| match error.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            Err(_) => consensus::Error::NotReady { why: "shutdown is in progress".into() }.into(),
        })
    }
}
