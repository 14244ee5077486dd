//! Reads the rows of deploys that any release has stored. The catalog decodes their two formats.

use registry_catalog::deploys::{DeployOutcome, decode};

use super::record::{Deploy, Ending, REQUESTED};

/// The reason for rolling back an undecided restart without a generation. Releases up to 0.1.6 began those while a node or a
/// supervisor was of 0.1.3 or earlier, and had one host after the other reload.
pub(super) const WITHOUT_TRIAL: &str = "an earlier release began it without a trial: repeat the command";

/// Reads the row of a deploy.
pub(super) fn decode_deploy(row: &[u8]) -> Option<Deploy> {
    let mut deploy = decode::<Deploy>(row).filter(|deploy| !deploy.stages.is_empty())?;
    // Rows from below feature level 8 have only the reason.
    if deploy.ending.is_none() && deploy.outcome == Some(DeployOutcome::RolledBack) {
        deploy.ending =
            Some(if deploy.reason.starts_with(REQUESTED) { Ending::Requested } else { Ending::Failed });
    }
    Some(deploy)
}
