//! Runs expensive queries on a blocking thread, one at a time.

use std::panic::resume_unwind;

use tokio::time::timeout;

use super::{Registry, error::Error};
use crate::consensus;

impl Registry {
    /// Does work that takes long in a large registry on a thread of its own: those of the runtime serve peers as well, which
    /// elect another leader when they hear nothing for a moment. One such work at a time, so that it takes one processor
    /// and no more; once begun it goes on whether anybody waits for it or not. Whose turn does not come in the time of a call is
    /// told.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = timeout(self.limits.call_timeout, self.blocking_slot.clone().acquire_owned()).await;
        let permit = permit.map_err(|_| consensus::Error::Overloaded {
            what: "long answers waiting for their turn".into(),
        })?;
        let permit = permit.expect("the semaphore is never closed");
        let work = move || {
            let _until_it_is_done = permit;
            work()
        };
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|error| match error.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            Err(_) => consensus::Error::NotReady { why: "it is stopping".into() }.into(),
        })
    }
}
