//! Conversions for the history of an instance.

use proto::registry::v1 as pb;
use registry_catalog::Event;
use registry_core::registry::{Answer, Error, InstanceHistory};

use super::{event, header, instance, invalid};

/// Default and maximum number of changes in a history response. The maximum normally fits the message size limit.
const HISTORY_DEFAULT: usize = 100;
const HISTORY_MAX: usize = 1_000;

/// Validates the `limit` of a history request. 0 selects the default of 100.
pub fn history_limit(limit: u32) -> Result<usize, Error> {
    match limit {
        0 => Ok(HISTORY_DEFAULT),
        limit if limit as usize <= HISTORY_MAX => Ok(limit as usize),
        limit => Err(invalid("limit", format!("is {limit}; the maximum is {HISTORY_MAX}"))),
    }
}

/// Builds the response of `Registry.History`, which has no field for identities.
pub fn history(answer: Answer<InstanceHistory>) -> pb::HistoryResponse {
    let InstanceHistory { record, events, more, .. } = &answer.value;
    let change = |from: &Event| pb::Change {
        event: Some(event(from)),
        previous: from.previous.as_deref().map(instance),
    };
    pb::HistoryResponse {
        header: Some(header(&answer.header)),
        instance: record.as_deref().map(instance),
        changes: events.iter().map(change).collect(),
        more: *more,
    }
}

/// Builds a history response with the authenticated identity of each change.
pub fn instance_history(answer: Answer<InstanceHistory>) -> pb::InstanceHistoryResponse {
    let InstanceHistory { record, events, more, .. } = &answer.value;
    let change = |from: &Event| {
        let pb::Event { revision, kind, instance: changed, cause } = event(from);
        let identity = from.cause.identity.to_string();
        let cause =
            cause.map(|pb::Provenance { by, why, at_ms }| pb::HistoryCause { by, why, at_ms, identity });
        pb::HistoryChange {
            event: Some(pb::HistoryEvent { revision, kind, instance: changed, cause }),
            previous: from.previous.as_deref().map(instance),
        }
    };
    pb::InstanceHistoryResponse {
        header: Some(header(&answer.header)),
        instance: record.as_deref().map(instance),
        changes: events.iter().map(change).collect(),
        more: *more,
    }
}
