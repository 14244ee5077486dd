//! Publishes why instances get less traffic, and which services have requests refused at their limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::tables::{Problem, ProblemKind};
use flux_records::KEY_SEPARATOR;
use tracing::{info, warn};

use crate::pool::Endpoint;
use crate::table::Table;

/// The most notes that the registry gets. It lists no more instances.
const NOTES_MAX: usize = 1_000;

/// An episode ends after this long without a sign of it. Its start is logged once.
const QUIET: Duration = Duration::from_secs(30);

/// What one second has shown.
#[derive(Default)]
pub struct Findings {
    /// The endpoints that get less traffic, with the reasons.
    pub avoided: Vec<(Arc<Endpoint>, String)>,
    /// The number of refused requests, by service.
    pub refused: BTreeMap<Arc<str>, u64>,
}

struct Overload {
    refused: u64,
    began: Instant,
    seen: Instant,
}

/// The current episodes.
#[derive(Default)]
pub struct Notes {
    /// When each instance was last avoided.
    avoided: BTreeMap<Arc<str>, Instant>,
    overloads: BTreeMap<Arc<str>, Overload>,
}

impl Notes {
    /// Logs what has changed, and returns all notices for the registry.
    pub fn update(&mut self, findings: Findings, table: &Table, now: Instant) -> Vec<(String, Problem)> {
        let key = |endpoint: &Endpoint| format!("{}{KEY_SEPARATOR}{}", endpoint.service, endpoint.id);
        let mut notes = BTreeMap::new();
        for (endpoint, why) in findings.avoided.into_iter().take(NOTES_MAX) {
            if self.avoided.insert(endpoint.id.clone(), now).is_none() {
                warn!(service = %endpoint.service, instance = %endpoint.id, %why, "avoiding an instance");
            }
            notes.insert(key(&endpoint), why);
        }
        self.avoided.retain(|_, seen| now < *seen + QUIET);
        for (service, refused) in findings.refused {
            let overload = self.overloads.entry(service.clone()).or_insert_with(|| {
                warn!(%service, "refusing requests: its instances are at --max-requests or maxRequestsPerEndpoint");
                Overload { refused: 0, began: now, seen: now }
            });
            (overload.refused, overload.seen) = (overload.refused + refused, now);
        }
        self.overloads.retain(|service, overload| {
            let continues = now < overload.seen + QUIET;
            if !continues {
                info!(%service, refused = overload.refused, "no longer refusing requests");
            }
            continues
        });
        for (service, Overload { refused, began, .. }) in &self.overloads {
            let seconds = now.duration_since(*began).as_secs() + 1;
            let note =
                format!("at its request limit: the service had {refused} refused in the last {seconds} s");
            let entries = table.services.get(service).into_iter().flat_map(|pool| pool.rotation());
            for entry in entries.take(NOTES_MAX - notes.len()) {
                notes.entry(key(&entry.endpoint)).or_insert_with(|| note.clone());
            }
        }
        notes.into_iter().map(|(key, reason)| (key, Problem { kind: ProblemKind::Notice, reason })).collect()
    }
}
