//! Publishes why instances get less traffic, which services have requests refused at their limit, and which expired
//! instances are served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_records::{ExpiredInstance, Notice};
use tracing::{info, warn};

use super::record::Record;
use crate::pool::Endpoint;
use crate::refusals::Refusals;
use crate::table::Table;

/// The most notes, and the most expired instances, that the registry gets. It lists no more instances.
const NOTES_MAX: usize = 1_000;

/// The most services whose counts of refused requests are among those notes.
const COUNTS_MAX: usize = NOTES_MAX / 2;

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
    /// Why instances got less traffic at the last update, by service and id.
    reasons: BTreeMap<(Arc<str>, Arc<str>), String>,
    /// The services whose overload was lasting at the last update, each with a description.
    lasting: Vec<(Arc<str>, String)>,
}

impl Notes {
    /// Logs what has changed.
    pub fn update(&mut self, findings: Findings, table: &Table, now: Instant) {
        let key = |endpoint: &Endpoint| (endpoint.service.clone(), endpoint.id.clone());
        for (service, count) in self.refusals.take() {
            let total = self.refused.entry(service).or_insert((0, now));
            *total = (total.0 + count, now);
        }
        self.refused.retain(|_, (_, seen)| now < *seen + QUIET);
        self.reasons.clear();
        self.lasting.clear();
        for (endpoint, why) in findings.avoided.into_iter().take(self.room()) {
            if self.avoided.insert(endpoint.id.clone(), now).is_none() {
                warn!(service = %endpoint.service, instance = %endpoint.id, %why, "avoiding an instance");
            }
            self.reasons.insert(key(&endpoint), why);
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
            if overload.seconds >= LASTING_SECONDS && now < overload.seen + LASTING_QUIET && self.room() > 0 {
                self.lasting.push((service.clone(), format!("{refused} in the last {seconds} s")));
            }
            let note =
                format!("at its request limit: the service had {refused} refused in the last {seconds} s");
            let entries = table.services.get(service).into_iter().flat_map(|pool| pool.rotation());
            for entry in entries.take(self.room()) {
                self.reasons.entry(key(&entry.endpoint)).or_insert_with(|| note.clone());
            }
        }
    }

    /// Returns how many more notes the registry may get.
    fn room(&self) -> usize {
        NOTES_MAX - self.refused.len().min(COUNTS_MAX) - self.reasons.len() - self.lasting.len()
    }

    /// Returns all notices of [`Topic::Traffic`](flux_records::Topic::Traffic).
    pub fn notices<'a>(&self, expired: impl Iterator<Item = &'a Record>) -> Vec<Notice> {
        let mut notices = Vec::new();
        for (service, &(count, _)) in self.refused.iter().take(COUNTS_MAX) {
            notices.push(Notice::Refused { service: service.clone(), count });
        }
        for ((service, id), reason) in &self.reasons {
            notices.push(Notice::LessTraffic {
                service: service.to_string(),
                id: id.to_string(),
                reason: reason.clone(),
            });
        }
        for (service, detail) in &self.lasting {
            notices.push(Notice::Overloaded { service: service.to_string(), detail: detail.clone() });
        }
        for record in expired.take(NOTES_MAX) {
            let Record { id, service, incarnation: reg_rev, weight, url, version, .. } = record.clone();
            notices.push(Notice::Expired(ExpiredInstance { id, service, reg_rev, weight, url, version }));
        }
        notices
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
            let is_reported = notes
                .notices(std::iter::empty())
                .iter()
                .any(|it| matches!(it, Notice::Overloaded { service, .. } if service == "web"));
            assert_eq!(is_reported, (9..21).contains(&second), "after {second} s");
        }
    }
}
