//! Stands in for a retirement at a registry below feature level 10, which knows only drains.

use flux_records::released_texts::OWN_DRAIN_REASON;

use crate::barrier::Subject;
use crate::{Barrier, BarrierReport, Code, Error};

/// How often a drain is repeated because an operator has set the instance to up again.
const REPEATS_MAX: usize = 3;

/// Drains the instance `id` with the options of `retirement`.
pub(super) async fn drain(
    id: &str,
    retirement: Barrier,
    mut progress: impl FnMut(&BarrierReport),
) -> Result<BarrierReport, Error> {
    let barrier = retirement.about(Subject::Drained { id: id.to_owned(), why: OWN_DRAIN_REASON.to_owned() });
    let mut result = barrier.clone().wait_with_progress(&mut progress).await;
    for _ in 0..REPEATS_MAX {
        if !result.as_ref().is_err_and(|error| error.code() == Code::Precondition) {
            break;
        }
        result = barrier.clone().force().wait_with_progress(&mut progress).await;
    }
    result
}
