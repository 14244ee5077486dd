//! The calls with which a registration takes its instance out of rotation for good.

use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;

use crate::deploys::barrier::Subject;
use crate::nodes::failover::Dispatcher;
use crate::{Barrier, BarrierReport, Error, Instance};

/// The reason that the history shows for the drain of an instance by its own registration.
pub(super) const OWN_DRAIN_REASON: &str = "shutting down";

impl Dispatcher {
    /// Returns a request that ignores `min_ready` and does not wait.
    pub(crate) fn retire(&self, id: &str, reg_rev: u64) -> wire::RetireRequest {
        let mut request = wire::RetireRequest {
            id: id.to_owned(),
            reg_rev,
            deadline_ms: Some(0),
            force: true,
            ..Default::default()
        };
        request.by.clone_from(&self.name);
        request.why = OWN_DRAIN_REASON.to_owned();
        request
    }
}

/// Retires the registration `record`, and waits for the balancers. With `force`, it ignores `min_ready`.
pub(super) async fn wait(
    dispatcher: &Arc<Dispatcher>,
    record: Arc<Instance>,
    deadline: Duration,
    force: bool,
    progress: impl FnMut(&BarrierReport),
) -> Result<BarrierReport, Error> {
    let barrier = Barrier::new(Arc::clone(dispatcher), Subject::Retired { id: record.id.clone() });
    let barrier = barrier.reg_rev(record.reg_rev).deadline(deadline);
    let barrier = if force { barrier.force() } else { barrier };
    barrier.wait_with_progress(progress).await
}
