//! Builds the requests that change or renew one instance.

use std::time::Duration;

use proto::registry::v1 as wire;

use super::Dispatcher;
use crate::{Answer, Code, Error, Instance, Status, WriteOptions};

impl Dispatcher {
    /// Builds a register request. `why` applies if `options` has no reason.
    pub(crate) fn register(
        &self,
        instance: &Instance,
        options: WriteOptions,
        why: &str,
    ) -> wire::RegisterRequest {
        wire::RegisterRequest {
            instance: Some(instance.into()),
            expected_revision: options.expected_revision,
            by: if options.by.is_empty() { self.name.clone() } else { options.by },
            why: if options.why.is_empty() { why.to_owned() } else { options.why },
            ..Default::default()
        }
    }

    /// Builds a deregister request. A `reg_rev` of 0 matches any registration.
    pub(crate) fn deregister(&self, id: &str, reg_rev: u64, why: &str) -> wire::DeregisterRequest {
        let (id, by, why) = (id.to_owned(), self.name.clone(), why.to_owned());
        wire::DeregisterRequest { id, reg_rev, by, why, ..Default::default() }
    }

    /// Builds a status change request. A `reg_rev` of 0 matches any registration.
    pub(crate) fn set_status(
        &self,
        id: &str,
        status: Status,
        reg_rev: u64,
        why: &str,
    ) -> wire::SetStatusRequest {
        let status = wire::instance::Status::from(status).into();
        let (id, by, why) = (id.to_owned(), self.name.clone(), why.to_owned());
        wire::SetStatusRequest { id, status, reg_rev, by, why, ..Default::default() }
    }

    /// Renews one lease within `limit`. Returns `false` for a lost lease, which REST reports as an error and gRPC as a
    /// result.
    pub(crate) async fn heartbeat(
        &self,
        id: &str,
        reg_rev: u64,
        limit: Duration,
    ) -> Result<Answer<bool>, Error> {
        let request = wire::HeartbeatRequest { beats: vec![wire::Beat { id: id.to_owned(), reg_rev }] };
        match self.call_with_timeout(request, limit).await {
            Ok(answer) => Ok(answer.map(|reply| reply.results().next() == Some(wire::BeatResult::Renewed))),
            Err(error) if error.code() == Code::LeaseLost => Ok(Answer::new(Default::default(), false)),
            Err(error) => Err(error),
        }
    }
}
