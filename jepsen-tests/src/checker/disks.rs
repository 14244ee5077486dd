//! Checks D5: a node exits after a failed fsync. The kernel reports a lost write only once, so a node that continues
//! may acknowledge data that is not on disk.

use super::Findings;
use crate::history::{History, Phase};

/// Reports the nodes that kept running after an injected fsync failure.
pub fn check(history: &History, findings: &mut Findings) {
    for healed in history.nemeses().filter(|nemesis| nemesis.phase == Phase::Healed) {
        for node in &healed.value.went_on {
            findings.add("D5", format!("{node} kept running after a failed fsync (line {})", healed.index));
        }
    }
}
