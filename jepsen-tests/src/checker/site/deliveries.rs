//! Checks the requests that the copies have received.
//!
//! - Once: an idempotent request arrives at most twice, and any other at most once.
//! - True: with `--buffer-requests`, an upload arrives only after its client has sent all of it.

use super::verdicts::Verdicts;
use crate::site_log::{At, Delivery, Kind, SiteLog};

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    // The route has the flag from the start or never, and an older executable lacks it.
    let buffers = log.commands.iter().any(|it| it.has("--buffer-requests") && it.has_succeeded());
    let describe = |it: &Delivery| format!("{} at {}", log.copies[it.copy], At(it.at));
    for request in &log.requests {
        let deliveries = log.deliveries_of(request);
        let allowed = if request.kind.is_idempotent() { 2 } else { 1 };
        if deliveries.len() > allowed {
            let all: Vec<String> = deliveries.iter().map(describe).collect();
            verdicts.report("Once", None, format!("{request} reached {}", all.join(", and ")));
        }
        let sent = request.during.start + request.kind.duration().as_nanos() as u64;
        if buffers
            && request.kind == Kind::Upload
            && let Some(early) = deliveries.iter().find(|it| it.at < sent)
        {
            let what = format!("{request} reached {}, in spite of --buffer-requests", describe(early));
            verdicts.report("True", None, what);
        }
    }
}
