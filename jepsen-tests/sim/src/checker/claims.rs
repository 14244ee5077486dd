//! Compares responses with the reference catalog, once it has reached their revisions.

use std::sync::Arc;

use registry_catalog::{Event, InstanceId, Record, ServiceName};
use registry_core::registry::Lookup;

use super::State;

/// The content of a response, to be verified against the reference catalog.
#[derive(Clone)]
pub enum Claim {
    /// These are the records at a revision.
    Records { revision: u64, of: Filter, records: Vec<Arc<Record>> },
    /// This is the lookup of the check workload's service at a revision.
    Lookup { revision: u64, found: Lookup },
    /// A node's catalog is at this revision and has this hash after a log index.
    Catalog { index: u64, node: u64, revision: u64, hash: u64 },
    /// This request took effect at this revision.
    Write { revision: u64, client: String, seq: u64 },
    /// The request took effect later than `after` and no later than `revision`. `client` is `None` if it changed
    /// nothing.
    Took { after: u64, revision: u64, client: Option<String>, seq: u64 },
    /// These are all events of one service, or of all services, in the revisions `after + 1..=upto`.
    Events { after: u64, upto: u64, service: Option<ServiceName>, batches: Vec<(u64, Vec<Event>)> },
}

/// Selects the records that a read covers.
#[derive(Clone)]
pub enum Filter {
    All,
    Service(ServiceName),
    Instance(InstanceId),
}

impl Filter {
    fn matches(&self, record: &Record) -> bool {
        match self {
            Self::All => true,
            Self::Service(service) => record.spec.service == *service,
            Self::Instance(id) => record.spec.id == *id,
        }
    }
}

impl Claim {
    pub(super) fn revision(&self) -> u64 {
        match self {
            Self::Records { revision, .. }
            | Self::Lookup { revision, .. }
            | Self::Write { revision, .. }
            | Self::Catalog { revision, .. }
            | Self::Took { revision, .. } => *revision,
            Self::Events { upto, .. } => *upto,
        }
    }
}

impl State {
    pub(super) fn settle_claims(&mut self) {
        let claims = std::mem::take(&mut self.pending);
        for claim in claims {
            let known = match &claim {
                Claim::Catalog { index, .. } => *index < self.catalogs.len() as u64,
                _ => claim.revision() < self.states.len() as u64,
            };
            if known { self.settle(claim) } else { self.pending.push(claim) }
        }
    }

    fn settle(&mut self, claim: Claim) {
        match claim {
            Claim::Records { revision, of, records } => {
                let expected = self.states[revision as usize].records.iter();
                let expected: Vec<_> = expected.filter(|record| of.matches(record)).cloned().collect();
                if expected != records {
                    self.fail(format!(
                        "S3: a read at revision {revision} returned {records:?}, expected {expected:?}"
                    ));
                }
            }
            Claim::Lookup { revision, found } => {
                self.counts.lookups += 1;
                let checked =
                    self.checks.looked_up(revision, &self.states[revision as usize].records, &found);
                self.violations.extend(checked.err());
            }
            Claim::Catalog { index, node, revision, hash } => {
                let expected = self.catalogs[index as usize];
                if expected != (revision, hash) {
                    self.fail(format!(
                        "S7: the catalog of node {node} differs after index {index}: (revision, hash) is {:?}, expected {expected:?}",
                        (revision, hash)
                    ));
                }
            }
            Claim::Write { revision, client, seq } => {
                let origin = &self.states[revision as usize].origin;
                if origin.as_ref() != Some(&(client.clone(), seq)) {
                    self.fail(format!(
                        "S1: {client}/{seq} was acknowledged at revision {revision}, which belongs to {origin:?}"
                    ));
                }
            }
            Claim::Took { after, revision, client: Some(client), seq } => {
                let at = self.effects.get(&(client.clone(), seq)).copied();
                if !at.is_some_and(|at| after < at && at <= revision) {
                    self.fail(format!("S1: {client}/{seq} was acknowledged between {after} and {revision}, but took effect at {at:?}"));
                }
            }
            Claim::Took { client: None, .. } => {}
            Claim::Events { after, upto, service, batches } => {
                let concerns =
                    |event: &Event| service.as_ref().is_none_or(|s| event.record.spec.service == *s);
                let expected = (after + 1..=upto).map(|revision| {
                    let events = self.states[revision as usize].events.iter();
                    (revision, events.filter(|event| concerns(event)).cloned().collect::<Vec<_>>())
                });
                let expected: Vec<_> = expected.filter(|(_, events)| !events.is_empty()).collect();
                if expected != batches {
                    let received: Vec<_> =
                        batches.iter().map(|(revision, events)| (*revision, events.len())).collect();
                    self.fail(format!(
                        "W3: a watcher of {service:?} received wrong events after revision {after} up to {upto}: {received:?}"
                    ));
                }
            }
        }
    }
}
