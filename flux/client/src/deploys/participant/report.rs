//! The state that a participant acknowledges, and its division into calls. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use flux_records::calls::{SELECTIVE_BYTES_MAX, SELECTIVE_ROUTES_MAX, SELECTIVE_TARGETS_MAX};
use flux_records::{Notice, Topic};
use proto::registry::v1 as wire;
use wire::obstacle::Kind;

use super::attempts::{AttemptCounts, AttemptTarget, Outbox};
use super::tables::TablesReport;
use crate::deploys::tables::{Position, Problem, Table, notice_as_problem};
use crate::nodes::positions::{Delivery, Feed, Held, Positions};

#[cfg(test)]
mod tests;

/// The maximum number of instances in one call. With the longest ids and reasons, a call stays below 256 KiB.
const INSTANCES_PER_CALL: usize = 400;

/// The registry's limit on the size of the selectors. Each counts 32 bytes and the lengths of its names.
const SELECTORS_BYTES_MAX: usize = 128 << 10;

/// The registry's limit on the length of a reason, in bytes.
const REASON_BYTES_MAX: usize = 256;

/// The most bytes of the selective routes in one call.
const SELECTIVE_ROUTES_BYTES_MAX: usize = 32 << 10;

/// The version and the tag that a route's target asks for.
type Selection<'a> = (Option<&'a str>, Option<&'a str>);

/// What a participant has applied, and the instances for which it cannot confirm a barrier yet.
///
/// Only exceptions are listed. As of the revision, every other instance counts as in rotation if it is up, and as
/// having no requests if it is not. So set the revision in the same call to
/// [`Participant::report`](crate::Participant::report) as the exceptions that it brings.
#[derive(Debug, Default)]
pub struct Report {
    cluster_id: String,
    /// The last update that the watch has received from that cluster.
    pub(super) received: Held,
    revision: u64,
    settings_revision: u64,
    /// The history positions of those two revisions.
    history: String,
    settings_history: String,
    pub(super) positions: Arc<Positions>,
    /// At startup every instance has one, and a hash table would keep that size.
    obstacles: BTreeMap<String, (Kind, String)>,
    /// The instances whose obstacle has not been sent since it changed.
    changed: BTreeSet<String>,
    revision_changed: bool,
    selectors: Option<wire::Selectors>,
    selectors_changed: bool,
    pub(super) tables: TablesReport,
    pub(super) attempts: Outbox,
}

/// These are not part of the stable API.
#[doc(hidden)]
impl Report {
    /// Declares a feature, without which a barrier that needs it fails. The methods below need at least one.
    pub fn support(&mut self, feature: &str) {
        self.tables.support(feature);
    }

    /// Sets the scheme and port of each listener, from which the registry builds the addresses of services.
    pub fn set_listeners<'a>(&mut self, listeners: impl IntoIterator<Item = (&'a str, u16)>) {
        /// The registry's limit.
        const LISTENERS_MAX: usize = 32;
        let listeners = listeners.into_iter().take(LISTENERS_MAX);
        self.tables.listeners = listeners.map(|(scheme, port)| format!("{scheme}:{port}")).collect();
    }

    /// Makes the barriers on `table` wait for this participant.
    pub fn follow_table(&mut self, table: Table) {
        self.tables.follow(table);
    }

    /// Undoes [`Report::follow_table`]. The table's problems stay.
    pub fn unfollow_table(&mut self, table: Table) {
        self.tables.unfollow(table);
    }

    /// Sets the revision of a table that is served everywhere in this process.
    pub fn set_table_position(&mut self, position: &Position) {
        self.tables.set_position(position);
        let history = self.tables.histories.entry(position.table).or_default();
        self.positions.get(Feed::Table(position.table)).label(position.revision, history);
    }

    /// Sets or ends the problem of one row.
    pub fn set_problem(&mut self, table: Table, key: &str, problem: Option<Problem>) {
        self.tables.set_problem(table, key, problem);
    }

    /// Replaces all problems of a table, by key.
    pub fn set_problems(&mut self, table: Table, problems: impl IntoIterator<Item = (String, Problem)>) {
        self.tables.set_problems(table, problems);
    }

    /// Replaces all notices of a topic.
    pub fn set_notices<'a>(&mut self, topic: Topic<'_>, notices: impl IntoIterator<Item = Notice<'a>>) {
        let problems = notices.into_iter().map(|notice| notice_as_problem(&notice));
        self.tables.set_problems_below(topic.table(), &topic.prefix(), problems);
    }

    /// Adds to the counts for the leader, and sends them without delay.
    pub fn add_attempts(&mut self, target: AttemptTarget, counts: &AttemptCounts) {
        self.attempts.add(target, counts, tokio::time::Instant::now());
    }

    /// Sets the routes that select a version or a tag: the name, the service and the targets of each. Those beyond the
    /// registry's limits are omitted.
    pub fn set_selective_routes<'a>(
        &mut self,
        routes: impl IntoIterator<Item = (&'a str, &'a str, Vec<Selection<'a>>)>,
    ) {
        let mut all = Vec::new();
        // Every acknowledgement has them all.
        let mut bytes = 0;
        for (name, service, targets) in routes {
            let texts = || targets.iter().flat_map(|it| [it.0, it.1]).flatten().chain([name, service]);
            bytes += texts().map(|text| 16 + text.len()).sum::<usize>();
            if all.len() == SELECTIVE_ROUTES_MAX || bytes > SELECTIVE_ROUTES_BYTES_MAX {
                break;
            }
            if targets.len() > SELECTIVE_TARGETS_MAX || texts().any(|text| text.len() > SELECTIVE_BYTES_MAX) {
                continue;
            }
            let mut route = wire::SelectiveRoute {
                name: name.to_owned(),
                service: service.to_owned(),
                ..Default::default()
            };
            for (version, tag) in targets {
                let target = wire::SelectiveTarget {
                    version: version.unwrap_or_default().to_owned(),
                    tag: tag.unwrap_or_default().to_owned(),
                };
                route.targets.push(target);
            }
            all.push(route);
        }
        self.tables.is_due |= self.tables.selective_routes != all;
        self.tables.selective_routes = all;
    }

    /// Declares that this process will end. If it then falls silent, the registry does not take it for lost.
    pub fn close(&mut self) {
        self.tables.is_closing = true;
        self.tables.is_due = true;
    }

    /// Declares that this process takes no new requests. From now on it reports only those that it still has.
    pub fn retire(&mut self) {
        self.set_selectors([]);
        let not_ready = self.obstacles.extract_if(.., |_, (kind, _)| *kind == Kind::NotReady);
        self.changed.extend(not_ready.map(|(id, _)| id));
        self.tables.retire();
    }

    /// Sends an acknowledgement without waiting for the next periodic one.
    pub fn send_now(&mut self) {
        self.tables.is_due = true;
    }
}

impl Report {
    /// Sets the catalog revision that has been applied everywhere in this process.
    pub fn set_revision(&mut self, revision: u64) {
        // A higher revision is a late report about the cluster or the history that the watch followed before.
        if revision <= self.received.last.revision {
            self.received.label(revision, &mut self.history);
            self.revision_changed |= std::mem::replace(&mut self.revision, revision) != revision;
        }
    }

    /// Sets the settings revision that has been applied everywhere in this process.
    pub fn set_settings_revision(&mut self, revision: u64) {
        self.positions.get(Feed::Settings).label(revision, &mut self.settings_history);
        self.revision_changed |= std::mem::replace(&mut self.settings_revision, revision) != revision;
    }

    /// Sets the services and versions that this participant's routes select. `None` selects all. The registry uses them
    /// only to show where traffic goes. Without this call, or above 128 KiB, every instance counts as selected.
    pub fn set_selectors<'a>(
        &mut self,
        selectors: impl IntoIterator<Item = (Option<&'a str>, Option<&'a str>)>,
    ) {
        if self.tables.is_retired {
            return;
        }
        let text = |name: Option<&str>| name.unwrap_or_default().to_owned();
        let selector = |(service, version)| wire::Selector { service: text(service), version: text(version) };
        let mut selectors: Vec<_> = selectors.into_iter().map(selector).collect();
        let bytes: usize = selectors.iter().map(|s| 32 + s.service.len() + s.version.len()).sum();
        if bytes > SELECTORS_BYTES_MAX {
            selectors = vec![wire::Selector::default()];
        }
        let selectors = Some(wire::Selectors { selectors });
        self.selectors_changed |= self.selectors != selectors;
        self.selectors = selectors;
    }

    /// Reports that an instance is up but not in rotation, which blocks its ready barrier.
    pub fn not_ready(&mut self, id: impl AsRef<str>, reason: impl AsRef<str>) {
        if self.tables.is_retired {
            return self.clear(id);
        }
        self.set(id.as_ref(), Kind::NotReady, reason.as_ref());
    }

    /// Reports that an instance is not up but has or may still get requests, which blocks its drained barrier.
    pub fn in_use(&mut self, id: impl AsRef<str>, reason: impl AsRef<str>) {
        self.set(id.as_ref(), Kind::InUse, reason.as_ref());
    }

    /// Removes the exception for an instance, if there is one.
    pub fn clear(&mut self, id: impl AsRef<str>) {
        if let Some((id, _)) = self.obstacles.remove_entry(id.as_ref()) {
            self.changed.insert(id);
        }
    }

    /// Removes all exceptions.
    pub fn clear_all(&mut self) {
        self.changed.extend(std::mem::take(&mut self.obstacles).into_keys());
    }

    fn set(&mut self, id: &str, kind: Kind, reason: &str) {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        if self
            .obstacles
            .get(id)
            .is_none_or(|(old_kind, old_reason)| *old_kind != kind || old_reason != reason)
        {
            self.obstacles.insert(id.to_owned(), (kind, reason.to_owned()));
            self.changed.insert(id.to_owned());
        }
    }

    /// Records the position of the watch. Revisions of different clusters are not comparable.
    pub(crate) fn receive(&mut self, cluster_id: &str, delivery: Delivery) {
        if self.cluster_id != cluster_id {
            cluster_id.clone_into(&mut self.cluster_id);
            (self.revision, self.revision_changed) = (0, true);
        }
        self.received.advance(delivery, &self.positions);
    }

    /// Adds the history positions to the extension of an acknowledgement. They need one even without features.
    pub(super) fn add_histories(&self, extension: &mut Option<wire::ReportRequest>) {
        let earlier = self.positions.earlier();
        if extension.is_some() || !self.history.is_empty() || !earlier.is_empty() {
            let request = extension.get_or_insert_default();
            (request.history, request.settings_history) =
                (self.history.clone(), self.settings_history.clone());
            request.earlier_histories = earlier;
        }
    }

    /// Returns whether anything has changed since the last call to [`Report::take`].
    pub(super) fn has_changes(&self) -> bool {
        self.revision_changed
            || self.selectors_changed
            || !self.changed.is_empty()
            || self.tables.has_changes()
            || self.attempts.is_due
    }

    /// Forgets what the registry has been sent, so that the next calls send every obstacle.
    pub(super) fn resend_all(&mut self) {
        self.changed = self.obstacles.keys().cloned().collect();
        self.selectors_changed = self.selectors.is_some();
        self.tables.resend_all();
    }

    /// Returns the next changes to send. Only the call that completes the changes carries the revisions.
    pub(super) fn take(&mut self) -> wire::AcknowledgeRequest {
        let mut request =
            wire::AcknowledgeRequest { cluster_id: self.cluster_id.clone(), ..Default::default() };
        let mut room = INSTANCES_PER_CALL;
        if std::mem::take(&mut self.selectors_changed) {
            // The selectors may take half of the call.
            (request.selectors, room) = (self.selectors.clone(), room / 4);
        }
        for id in std::iter::from_fn(|| self.changed.pop_first()).take(room) {
            match self.obstacles.get(&id) {
                Some((kind, reason)) => request.obstacles.push(wire::Obstacle {
                    instance_id: id,
                    kind: (*kind).into(),
                    reason: reason.clone(),
                }),
                None => request.cleared.push(id),
            }
        }
        if self.changed.is_empty() {
            (request.revision, request.settings_revision) = (self.revision, self.settings_revision);
            self.revision_changed = false;
        }
        request
    }
}
