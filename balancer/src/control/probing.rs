//! Runs the probes that are due in the background.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

use super::Control;
use super::state::{ProbeOrder, ProbeResult};

/// Maximum concurrent probes. Further probes wait until one of these finishes.
const PROBES_MAX: usize = 512;

impl Control {
    /// Returns how many more probes may start.
    pub(super) fn room_for_probes(&self) -> usize {
        PROBES_MAX.saturating_sub(self.probes.len())
    }

    /// Starts the probes. Their results come back as inputs.
    pub(super) fn start_probes(&mut self, orders: Vec<ProbeOrder>) {
        for order in orders {
            let prober = self.prober.clone();
            self.probes.spawn(async move {
                let result = catch_panic(prober.send(&order)).await;
                (order.ticket, result)
            });
        }
    }
}

/// Turns a panic in `probe` into a failed probe. Without a result, the endpoint would never be probed again.
pub(super) async fn catch_panic(probe: impl Future<Output = ProbeResult>) -> ProbeResult {
    let result = AssertUnwindSafe(probe).catch_unwind().await;
    result.unwrap_or_else(|_| ProbeResult::Unhealthy("the probe panicked".into()))
}
