//! Reads the notices that the participants report.

use flux_records::{Notice, Topic};
use proto::registry::v1 as wire;

/// Iterates over the notices in a [report](crate::Client::reports_on).
pub fn notices(report: &wire::ParticipantReport) -> impl Iterator<Item = Notice> {
    report.notices.iter().filter_map(|json| Notice::decode(json))
}

/// Returns the request for the notices of a topic, which may be limited to one service.
pub(crate) fn notices_request(topic: Topic, service: Option<&str>) -> wire::ListReportsRequest {
    let service = service.unwrap_or_default().to_owned();
    wire::ListReportsRequest { topic: topic.name(), service, ..Default::default() }
}
