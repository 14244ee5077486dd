//! A node of the fake registry: its injected faults, and its view of the catalog.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use proto::registry::v1::{self as wire, watch_response::Kind};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt};

use super::catalog::{Catalog, Records};

pub(super) type Answer<T> = Result<tonic::Response<T>, Status>;

/// A fake node. It runs until [`Node::stop`] is called or the test ends.
#[derive(Clone)]
pub struct Node {
    /// The address of both APIs.
    pub address: SocketAddr,
    pub(super) catalog: Catalog,
    pub(super) settings: Arc<Mutex<Settings>>,
    pub(super) tls: Option<Arc<flux_tls::Server>>,
    pub(super) stop: CancellationToken,
}

/// A node's injected faults, its view of the cluster, and its counters.
#[derive(Clone, Default)]
pub struct Settings {
    /// The node's id.
    pub id: u64,
    /// The only valid token, if one is required. Changing it ends the watch streams.
    pub token: Option<String>,
    /// Speaks only HTTP/1 on new connections, so that clients fall back to REST.
    pub http1_only: bool,
    /// If set, responds as a JSON server that is not a registry, and counts those responses.
    pub foreign_responses: Option<usize>,
    /// The leader that it reports.
    pub leader: Option<wire::Member>,
    /// The members that it reports.
    pub members: Vec<wire::Member>,
    /// Rejects every call, with a leader hint.
    pub unavailable: bool,
    /// Applies registrations but never responds.
    pub drop_register_responses: bool,
    /// Rejects status changes with DISK_FULL until this many more heartbeats have arrived.
    pub heartbeats_before_status_change: usize,
    /// Never responds to `ReleaseLeases`.
    pub drop_release_responses: bool,
    /// The number of registrations and status changes to reject with STALE_SEQUENCE.
    pub stale_writes: usize,
    /// Responds to gRPC requests as a failing gateway would.
    pub bad_gateway: bool,
    /// The number of pipeline streams to close after applying their first registration, without responding.
    pub breaking_pipelines: usize,
    /// Errors to return for the next pipeline calls, one per call.
    pub refusals: VecDeque<wire::CallError>,
    /// The error to return for all pipeline calls once `refusals` is empty.
    pub refusal: Option<wire::CallError>,
    /// The number of pipeline calls received.
    pub pipeline_calls: usize,
    /// Simulates a lagging node that has applied nothing after this revision.
    pub stuck_at: Option<u64>,
    /// The reported time since the last leader contact.
    pub age_ms: u64,
    /// Denies the calls with which supervisors follow deploys.
    pub denies_supervisors: bool,
    /// The name of a balancer that every barrier reports as lost.
    pub lost_balancer: Option<String>,
    /// The number of calls answered.
    pub answered: usize,
}

impl Node {
    /// Returns the URL of both APIs.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Changes the settings.
    pub fn set(&self, change: impl FnOnce(&mut Settings)) {
        change(&mut self.settings.lock().expect("no test panics while it holds the settings"));
    }

    /// Returns a copy of the settings.
    pub fn settings(&self) -> Settings {
        self.settings.lock().expect("no test panics while it holds the settings").clone()
    }

    fn revision(&self) -> u64 {
        self.settings().stuck_at.unwrap_or(u64::MAX).min(self.catalog.revision())
    }

    pub(super) fn header(&self) -> Option<wire::ResponseHeader> {
        Some(self.header_of(&self.catalog.lock()))
    }

    fn header_of(&self, records: &Records) -> wire::ResponseHeader {
        let settings = self.settings();
        wire::ResponseHeader {
            cluster_id: records.cluster_id.clone(),
            node_id: settings.id,
            revision: self.revision(),
            leader: settings.leader,
            age_ms: settings.age_ms,
            ..Default::default()
        }
    }

    pub(super) fn enter(&self) -> Result<(), Status> {
        let settings = self.settings();
        if !settings.unavailable {
            self.set(|settings| settings.answered += 1);
            return Ok(());
        }
        let leader = settings.leader.unwrap_or_default();
        let metadata = HashMap::from([
            ("retryable".to_owned(), "true".to_owned()),
            ("had_no_effect".to_owned(), "true".to_owned()),
            ("leader_grpc".to_owned(), leader.grpc),
            ("leader_rest".to_owned(), leader.rest),
        ]);
        let details = ErrorDetails::with_error_info("NOT_READY", "registry.v1", metadata);
        Err(Status::with_error_details(tonic::Code::Unavailable, "not ready", details))
    }

    pub(super) fn note(&self, client: String, seq: u64) {
        self.catalog.lock().idempotency_keys.push((client, seq));
    }

    pub(super) fn check_sequence(&self) -> Result<(), Status> {
        let left = self.settings().stale_writes;
        if left == 0 {
            return Ok(());
        }
        self.set(|settings| settings.stale_writes = left - 1);
        let no = || "false".to_owned();
        let metadata = HashMap::from([("retryable".to_owned(), no()), ("had_no_effect".to_owned(), no())]);
        let details = ErrorDetails::with_error_info("STALE_SEQUENCE", "registry.v1", metadata);
        Err(Status::with_error_details(tonic::Code::FailedPrecondition, "stale sequence number", details))
    }

    /// Returns the next message for a watcher of `service` that has the catalog of `cluster_id` at revision `after`. It
    /// reports progress if there is no change within `wait`.
    pub(super) async fn next_message(
        &self,
        cluster_id: &str,
        after: Option<u64>,
        service: &str,
        wait: Duration,
    ) -> wire::WatchResponse {
        let mut revisions = self.catalog.revision.subscribe();
        let message = self.message(cluster_id, after, service);
        if !matches!(message.kind, Some(Kind::Progress(_))) {
            return message;
        }
        let _ = tokio::time::timeout(wait, revisions.changed()).await;
        self.message(cluster_id, after, service)
    }

    pub(super) fn message(&self, cluster_id: &str, after: Option<u64>, service: &str) -> wire::WatchResponse {
        let records = self.catalog.lock();
        let header = self.header_of(&records);
        let wanted = |i: &wire::Instance| service.is_empty() || i.service == service;
        let kind = match after {
            Some(after) if cluster_id == records.cluster_id && after <= header.revision => {
                let reached = |e: &&wire::Event| e.revision > after && e.revision <= header.revision;
                let concerns = |e: &&wire::Event| e.instance.as_ref().is_some_and(&wanted);
                let events: Vec<_> =
                    records.history.iter().filter(reached).filter(concerns).cloned().collect();
                if events.is_empty() {
                    Kind::Progress(wire::WatchProgress {})
                } else {
                    Kind::Events(wire::WatchEvents { events })
                }
            }
            _ => {
                let instances = records.instances.values().filter(|i| wanted(i)).cloned().collect();
                Kind::Reset(wire::WatchReset { instances, more: false, first: true })
            }
        };
        wire::WatchResponse { header: Some(header), kind: Some(kind) }
    }

    /// Returns whether a watch requires a revision that this node has not applied.
    pub(super) fn is_behind(&self, cluster_id: &str, min_revision: u64) -> bool {
        cluster_id == self.catalog.lock().cluster_id && min_revision > self.revision()
    }
}

pub(super) fn gone(id: &str) -> Status {
    refused(tonic::Code::NotFound, "NOT_FOUND", &format!("{id} is not registered"))
}

/// The error for a call that no test needs.
pub(super) fn unimplemented() -> Status {
    refused(tonic::Code::Unimplemented, "UNIMPLEMENTED", "the fake registry lacks this call")
}

/// Builds an error that carries only a reason code.
pub(super) fn refused(code: tonic::Code, reason: &str, message: &str) -> Status {
    let metadata: HashMap<String, String> = HashMap::new();
    let details = ErrorDetails::with_error_info(reason, "registry.v1", metadata);
    Status::with_error_details(code, message, details)
}
