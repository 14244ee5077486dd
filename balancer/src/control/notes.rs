//! Publishes why instances get less traffic, which services have requests refused at their limit, and which expired
//! instances are served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::tables::{Problem, ProblemKind};
use flux_records::{ExpiredInstance, KEY_SEPARATOR, OVERLOAD_NOTICE_SUFFIX, REFUSED_NOTICE_SUFFIX};
use tracing::{info, warn};

use super::record::Record;
use crate::pool::Endpoint;
use crate::refusals::Refusals;
use crate::table::Table;

/// The most notes, and the most expired instances, that the registry gets. It lists no more instances.
pub const NOTES_MAX: usize = 1_000;

/// An episode ends after this long without a sign of it. Its start is logged once.
const QUIET: Duration = Duration::from_secs(30);

/// An overload is reported as lasting after refusals in this many seconds, and until [`LASTING_QUIET`] after the last.
const LASTING_SECONDS: u32 = 10;
const LASTING_QUIET: Duration = Duration::from_secs(10);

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
    /// The number of seconds with a refusal.
    seconds: u32,
    began: Instant,
    seen: Instant,
}

/// The current episodes.
#[derive(Default)]
pub struct Notes {
    /// When each instance was last avoided.
    avoided: BTreeMap<Arc<str>, Instant>,
    overloads: BTreeMap<Arc<str>, Overload>,
    /// The requests that were refused for any reason since the last update.
    pub refusals: Arc<Refusals>,
    /// Their totals by service, each with the time of its last refusal.
    refused: BTreeMap<String, (u64, Instant)>,
    /// The notes as of the last update, by key.
    notes: BTreeMap<String, String>,
}

impl Notes {
    /// Logs what has changed.
    pub fn update(&mut self, findings: Findings, table: &Table, now: Instant) {
        let key = |endpoint: &Endpoint| format!("{}{KEY_SEPARATOR}{}", endpoint.service, endpoint.id);
        for (service, count) in self.refusals.take() {
            let total = self.refused.entry(service).or_insert((0, now));
            *total = (total.0 + count, now);
        }
        self.refused.retain(|_, (_, seen)| now < *seen + QUIET);
        let totals = self
            .refused
            .iter()
            .map(|(service, (count, _))| (format!("{service}{REFUSED_NOTICE_SUFFIX}"), count.to_string()));
        let mut notes: BTreeMap<String, String> = totals.take(NOTES_MAX / 2).collect();
        for (endpoint, why) in findings.avoided.into_iter().take(NOTES_MAX - notes.len()) {
            if self.avoided.insert(endpoint.id.clone(), now).is_none() {
                warn!(service = %endpoint.service, instance = %endpoint.id, %why, "avoiding an instance");
            }
            notes.insert(key(&endpoint), why);
        }
        self.avoided.retain(|_, seen| now < *seen + QUIET);
        for (service, refused) in findings.refused {
            let overload = self.overloads.entry(service.clone()).or_insert_with(|| {
                warn!(%service, "refusing requests: its instances are at --max-requests or maxRequestsPerEndpoint");
                Overload { refused: 0, seconds: 0, began: now, seen: now }
            });
            (overload.refused, overload.seen) = (overload.refused + refused, now);
            overload.seconds += 1;
        }
        self.overloads.retain(|service, overload| {
            let continues = now < overload.seen + QUIET;
            if !continues {
                info!(%service, refused = overload.refused, "no longer refusing requests");
            }
            continues
        });
        for (service, overload) in &self.overloads {
            let (refused, seconds) = (overload.refused, now.duration_since(overload.began).as_secs() + 1);
            if overload.seconds >= LASTING_SECONDS
                && now < overload.seen + LASTING_QUIET
                && notes.len() < NOTES_MAX
            {
                notes.insert(
                    format!("{service}{OVERLOAD_NOTICE_SUFFIX}"),
                    format!("{refused} in the last {seconds} s"),
                );
            }
            let note =
                format!("at its request limit: the service had {refused} refused in the last {seconds} s");
            let entries = table.services.get(service).into_iter().flat_map(|pool| pool.rotation());
            for entry in entries.take(NOTES_MAX - notes.len()) {
                notes.entry(key(&entry.endpoint)).or_insert_with(|| note.clone());
            }
        }
        self.notes = notes;
    }

    /// Returns all notices for the registry.
    pub fn notices<'a>(&self, expired: impl Iterator<Item = &'a Record>) -> Vec<(String, Problem)> {
        let notice = |record: &Record| {
            let Record { id, service, incarnation: reg_rev, weight, url, version, .. } = record.clone();
            ExpiredInstance { id, service, reg_rev, weight, url, version }.to_notice()
        };
        let all = self.notes.clone().into_iter().chain(expired.take(NOTES_MAX).map(notice));
        all.map(|(key, reason)| (key, Problem { kind: ProblemKind::Notice, reason })).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::Routes;

    #[test]
    fn only_an_overload_that_lasts_has_a_notice_of_its_own() {
        let (mut notes, start) = (Notes::default(), Instant::now());
        let table = Table::empty(Arc::new(Routes::over(Vec::new())));
        for second in 0..25 {
            let refused = (second < 12).then(|| ("web".into(), 3)).into_iter().collect();
            notes.update(
                Findings { refused, ..Findings::default() },
                &table,
                start + Duration::from_secs(second),
            );
            let is_reported = notes.notices(std::iter::empty()).iter().any(|it| it.0 == "web\t\toverloaded");
            assert_eq!(is_reported, (9..21).contains(&second), "after {second} s");
        }
    }
}
