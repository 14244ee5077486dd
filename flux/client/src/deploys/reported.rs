//! Reads the notices in the report of a participant.

use flux_records::Notice;
use proto::registry::v1 as wire;

/// Iterates over the notices among the problems of a [report](crate::Client::reports_on).
pub fn notices(report: &wire::ParticipantReport) -> impl Iterator<Item = Notice<'_>> {
    report
        .problems
        .iter()
        .filter_map(|problem| Notice::decode(problem.table.parse().ok()?, &problem.key, &problem.reason))
}
