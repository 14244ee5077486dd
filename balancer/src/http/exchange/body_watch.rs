//! Tells the strategy `adaptive` what follows a response head. An endpoint can send a good head, and then stall.

use std::task::Context;
use std::time::Duration;

use super::Exchange;
use super::waiting::HangCheck;
use crate::clock;
use crate::grpc::CallEnd;
use crate::http::downstream::Downstream;
use crate::http::relay::Download;

/// A body has stalled if it sends nothing for this long, or has sent less than [`GOOD_BYTES`] by then.
const STALL: Duration = Duration::from_secs(1);
const GOOD_BYTES: u64 = 64 << 10;

/// The same for a body whose client has given up.
const ABANDONED_STALL: Duration = Duration::from_millis(100);

impl<D: Downstream> Exchange<'_, D> {
    /// Examines the body after each poll.
    pub(super) fn watch_body(&mut self, cx: &mut Context<'_>, download: &Download) {
        let metrics = &self.context.metrics;
        match download.call_end {
            CallEnd::ServerError => return metrics.hold_against_endpoint(),
            CallEnd::ClientError => return metrics.record_flaw(400),
            _ if download.complete => return metrics.confirm_response(),
            _ => {}
        }
        let is_stream = self.is_stream();
        if download.body_bytes >= if is_stream { 1 } else { GOOD_BYTES } {
            metrics.confirm_response();
        }
        if is_stream || !self.awaits_endpoint(download) {
            return;
        }
        let deadlines = &self.context.worker.deadlines;
        let check = self
            .hang_check
            .get_or_insert_with(|| HangCheck { timer: deadlines.add(), at: clock::now() + STALL });
        if download.body_bytes >= GOOD_BYTES {
            check.at = download.last_progress + STALL;
        }
        if check.timer.poll(cx, check.at).is_ready() {
            metrics.record_flaw(0);
        }
    }

    /// Examines a body whose client has left.
    pub(super) fn watch_abandoned_body(&self, download: &Download) {
        if self.awaits_endpoint(download)
            && download.last_progress.elapsed() >= ABANDONED_STALL
            && !self.is_stream()
        {
            self.context.metrics.record_flaw(0);
        }
    }

    /// An endpoint that is still waiting for the request body is not at fault.
    pub(super) fn awaits_endpoint(&self, download: &Download) -> bool {
        download.awaiting_upstream && !self.upload.is_blocked_on_client()
    }
}
