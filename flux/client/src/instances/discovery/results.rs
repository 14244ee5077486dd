//! Counts what became of the calls, for the judge of a deploy and the statistics of the service. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use flux_records::observations::is_grpc_server_error;

use crate::deploys::participant::attempts::{AttemptCounts, AttemptTarget, RequestKind};
use crate::{Instance, Report};

/// The class of a call's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallResult {
    Succeeded,
    Redirected,
    Refused,
    Failed,
}

impl CallResult {
    pub(crate) fn of_http(status: u16) -> CallResult {
        match status {
            ..300 | 304 => CallResult::Succeeded,
            300..400 => CallResult::Redirected,
            400..500 => CallResult::Refused,
            _ => CallResult::Failed,
        }
    }

    pub(crate) fn of_grpc(code: tonic::Code) -> CallResult {
        match code {
            tonic::Code::Ok => CallResult::Succeeded,
            _ if is_grpc_server_error(code as u8) => CallResult::Failed,
            _ => CallResult::Refused,
        }
    }
}

/// The results that have not been reported yet, by the id and the version of their instance.
#[derive(Debug, Default)]
pub(super) struct Results(BTreeMap<(String, String), AttemptCounts>);

impl Results {
    /// A caller repeats no call, so each counts as one that is not safe to repeat.
    pub fn add(&mut self, instance: &Instance, result: CallResult, latency: Option<Duration>) {
        let counts = self.0.entry((instance.id.clone(), instance.version.clone())).or_default();
        counts.attempt(RequestKind::Other, latency);
        let responses = &mut counts.observations().responses[RequestKind::Other as usize];
        match result {
            CallResult::Succeeded => responses.succeeded += 1,
            CallResult::Redirected => responses.redirected += 1,
            CallResult::Refused => responses.refused += 1,
            CallResult::Failed => counts.failure(RequestKind::Other),
        }
    }

    /// Moves all counts to `report`.
    pub fn report(&mut self, service: &str, report: &mut Report) {
        for ((id, version), counts) in std::mem::take(&mut self.0) {
            let target = AttemptTarget { service: service.into(), version: version.into(), id: id.into() };
            report.add_attempts(target, &counts);
        }
    }
}
