//! The gRPC metadata that nodes attach to peer requests and responses.

use std::time::Duration;

use http::HeaderValue;
use registry_catalog::lineage::Position;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::links::Report;

/// The newest feature level that the sender supports.
const FEATURE_LEVEL: &str = "feature-level";
/// Present if the sender has enough free disk space to be the leader.
const HAS_SPACE: &str = "has-room";
/// The sender's history position.
const POSITION: &str = "history";
/// Present in a response if the sender's history lacks the position in the request.
const EXCLUDES_ASKER: &str = "history-lost";
/// The ids of the members that the sender knows, separated by commas.
const MEMBERS: &str = "members";
/// The length of the leader lease in milliseconds, on an append stream.
const LEADER_LEASE: &str = "leader-lease-ms";
/// Marks a probe. The value only gives the message its size, and the response repeats it.
const PADDING: &str = "padding";
/// The sender's [`Report`] as JSON, in the response to a probe.
const REPORT: &str = "report";
/// The node that has sent a response, as [`responder`] writes it.
pub const RESPONDER: &str = "responder";

pub fn responder(id: u64, cluster_id: &str) -> HeaderValue {
    HeaderValue::try_from(format!("{id}@{cluster_id}")).unwrap_or_else(|_| id.into())
}

pub fn set_feature_level(metadata: &mut MetadataMap, level: u32) {
    metadata.insert(FEATURE_LEVEL, level.into());
}

/// Returns the sender's feature level, or 0 if it sent none.
pub fn feature_level(metadata: &MetadataMap) -> u32 {
    let level = metadata.get(FEATURE_LEVEL).and_then(|level| level.to_str().ok());
    level.and_then(|level| level.parse().ok()).unwrap_or(0)
}

pub fn set_has_space(metadata: &mut MetadataMap, has_space: bool) {
    if has_space {
        metadata.insert(HAS_SPACE, MetadataValue::from_static("yes"));
    }
}

/// Returns whether the sender has enough free disk space to be the leader.
pub fn has_space(metadata: &MetadataMap) -> bool {
    metadata.contains_key(HAS_SPACE)
}

pub fn set_position(metadata: &mut MetadataMap, position: Option<Position>) {
    if let Some(position) = position {
        metadata.insert(POSITION, position.to_string().parse().expect("a position is valid metadata"));
    }
}

/// Returns the sender's history position, if it has one.
pub fn position(metadata: &MetadataMap) -> Option<Position> {
    Position::parse(metadata.get(POSITION)?.to_str().ok()?)
}

pub fn set_excludes_asker(metadata: &mut MetadataMap, excludes: bool) {
    if excludes {
        metadata.insert(EXCLUDES_ASKER, MetadataValue::from_static("yes"));
    }
}

/// Returns whether the sender's history lacks the position in the request.
pub fn excludes_asker(metadata: &MetadataMap) -> bool {
    metadata.contains_key(EXCLUDES_ASKER)
}

pub fn set_members(metadata: &mut MetadataMap, ids: impl Iterator<Item = u64>) {
    let list = ids.map(|id| id.to_string()).collect::<Vec<_>>().join(",");
    metadata.insert(MEMBERS, list.parse().expect("digits and commas are valid metadata"));
}

/// Returns the members that the sender knows.
pub fn members(metadata: &MetadataMap) -> Vec<u64> {
    let list = metadata.get(MEMBERS).and_then(|list| list.to_str().ok()).unwrap_or_default();
    list.split(',').filter_map(|id| id.parse().ok()).collect()
}

pub fn set_leader_lease(metadata: &mut MetadataMap, lease: Duration) {
    metadata.insert(LEADER_LEASE, (lease.as_millis() as u64).into());
}

/// Returns the length of the sender's leader lease, if it announced one.
pub fn leader_lease(metadata: &MetadataMap) -> Option<Duration> {
    let ms: u32 = metadata.get(LEADER_LEASE)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(ms.into()))
}

/// Marks a request or a response as a probe, and makes it `bytes` longer.
pub fn set_padding(metadata: &mut MetadataMap, bytes: usize) {
    // HTTP/2 does not compress this letter, and sends a sensitive value in full every time.
    let mut padding: MetadataValue<_> = "X".repeat(bytes).parse().expect("letters are valid metadata");
    padding.set_sensitive(true);
    metadata.insert(PADDING, padding);
}

/// Returns the size of the padding, if the message is a probe.
pub fn padding(metadata: &MetadataMap) -> Option<usize> {
    metadata.get(PADDING).map(|padding| padding.as_encoded_bytes().len())
}

pub fn set_report(metadata: &mut MetadataMap, report: &Report) {
    let json = serde_json::to_string(report).expect("a report has only numbers and booleans");
    metadata.insert(REPORT, json.parse().expect("this JSON is valid metadata"));
}

/// Returns the sender's report, if it sent a readable one.
pub fn report(metadata: &MetadataMap) -> Option<Report> {
    serde_json::from_slice(metadata.get(REPORT)?.as_encoded_bytes()).ok()
}
