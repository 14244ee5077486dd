//! The state that a participant acknowledges, and its division into calls. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use flux_records::calls::{SELECTIVE_BYTES_MAX, SELECTIVE_ROUTES_MAX, SELECTIVE_TARGETS_MAX};
use flux_records::participant::FEED_FEATURE;
use flux_records::{Cause, Notice, NoticeKey, Topic};
use proto::registry::v1 as wire;
use wire::obstacle::Kind;

use super::attempts::{AttemptCounts, AttemptTarget, Outbox};
use super::notices::Notices;
use super::position::Position;
use super::tables::TablesReport;
use crate::deploys::tables::{self, Problem, Table};
use crate::nodes::positions::Positions;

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
/// Only exceptions are listed. As of the position, every other instance counts as in rotation if it is up, and as
/// having no requests if it is not. So set the position in the same call to
/// [`Participant::report`](crate::Participant::report) as the exceptions that it brings.
#[derive(Debug, Default)]
pub struct Report {
    position: Position,
    /// The history position of the state that an earlier process has saved.
    pub(crate) saved_history: String,
    pub(super) positions: Arc<Positions>,
    /// At startup every instance has one, and a hash table would keep that size.
    obstacles: BTreeMap<String, (Kind, Cause, String)>,
    /// The instances whose obstacle has not been sent since it changed.
    changed: BTreeSet<String>,
    position_changed: bool,
    selectors: Option<wire::Selectors>,
    selectors_changed: bool,
    pub(super) tables: TablesReport,
    notices: Notices,
    pub(super) attempts: Outbox,
}

/// These are not part of the stable API.
#[doc(hidden)]
impl Report {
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

    /// Sets the revision that this process serves of a table that is not in the feed.
    pub fn set_table_position(&mut self, position: &tables::Position) {
        self.tables.set_position(position);
        let history = self.tables.histories.entry(position.table).or_default();
        self.positions.get(position.table).label(position.revision, history);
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
    pub fn set_notices(&mut self, topic: Topic, notices: impl IntoIterator<Item = Notice>) {
        if !self.tables.is_retired {
            self.notices.replace(topic, notices);
        }
    }

    /// Adds a notice, or replaces the one with its key.
    pub fn add_notice(&mut self, notice: Notice) {
        if !self.tables.is_retired {
            self.notices.add(notice);
        }
    }

    /// Ends a notice.
    pub fn remove_notice(&mut self, key: &NoticeKey) {
        self.notices.remove(key);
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
        let not_ready = self.obstacles.extract_if(.., |_, (kind, ..)| *kind == Kind::NotReady);
        self.changed.extend(not_ready.map(|(id, _)| id));
        self.tables.retire();
        self.notices.clear();
    }

    /// Sends an acknowledgement without waiting for the next periodic one.
    pub fn send_now(&mut self) {
        self.tables.is_due = true;
    }
}

impl Report {
    /// Sets the position of the feed that has been applied everywhere in this process.
    pub fn set_position(&mut self, position: &Position) {
        let revisions = |of: &Position| (of.revision, of.settings_revision);
        // The history position moves with every write. The next routine acknowledgement has it.
        self.position_changed |= revisions(&self.position) != revisions(position)
            || self.position.cluster_id != position.cluster_id;
        self.position.clone_from(position);
        let tables = [(Table::Routes, position.routes_revision), (Table::Pauses, position.pauses_revision)];
        for (table, revision) in tables {
            if self.tables.follows(table) {
                self.tables.set_position(&tables::Position {
                    table,
                    cluster_id: position.cluster_id.clone(),
                    revision,
                });
            }
        }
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
    pub fn not_ready(&mut self, id: impl AsRef<str>, cause: Cause, reason: impl AsRef<str>) {
        if self.tables.is_retired {
            return self.clear(id);
        }
        self.set(id.as_ref(), Kind::NotReady, cause, reason.as_ref());
    }

    /// Reports that an instance is not up but has or may still get requests, which blocks its drained barrier.
    pub fn in_use(&mut self, id: impl AsRef<str>, reason: impl AsRef<str>) {
        self.set(id.as_ref(), Kind::InUse, Cause::Unknown, reason.as_ref());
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

    fn set(&mut self, id: &str, kind: Kind, cause: Cause, reason: &str) {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        if self.obstacles.get(id).is_none_or(|old| (old.0, old.1, old.2.as_str()) != (kind, cause, reason)) {
            self.obstacles.insert(id.to_owned(), (kind, cause, reason.to_owned()));
            self.changed.insert(id.to_owned());
        }
    }

    /// Tells the registry of a position that it lacks, which is evidence of a rollback.
    pub(crate) fn add_lost_history(&mut self, history: &str) {
        self.positions.add_earlier(history);
    }

    /// Returns whether anything has changed since the last call to [`Report::take`].
    pub(super) fn has_changes(&self) -> bool {
        self.position_changed
            || self.selectors_changed
            || !self.changed.is_empty()
            || self.tables.has_changes()
            || self.notices.has_changes()
            || self.attempts.is_due
    }

    /// Forgets what the registry has been sent, so that the next calls send every obstacle.
    pub(super) fn resend_all(&mut self) {
        self.changed = self.obstacles.keys().cloned().collect();
        self.selectors_changed = self.selectors.is_some();
        self.tables.resend_all();
        self.notices.resend_all();
    }

    /// Returns the next changes to send. Only the call that completes the changes carries the revisions.
    pub(super) fn take(&mut self) -> wire::ReportRequest {
        let mut request = self.tables.take();
        self.notices.take(&mut request);
        request.acknowledgement = Some(self.take_acknowledgement());
        request.features.push(FEED_FEATURE.to_owned());
        request.history.clone_from(&self.position.history);
        request.earlier_histories = self.positions.earlier();
        request
    }

    fn take_acknowledgement(&mut self) -> wire::AcknowledgeRequest {
        let mut request =
            wire::AcknowledgeRequest { cluster_id: self.position.cluster_id.clone(), ..Default::default() };
        let mut room = INSTANCES_PER_CALL;
        if std::mem::take(&mut self.selectors_changed) {
            // The selectors may take half of the call.
            (request.selectors, room) = (self.selectors.clone(), room / 4);
        }
        for id in std::iter::from_fn(|| self.changed.pop_first()).take(room) {
            match self.obstacles.get(&id) {
                Some((kind, cause, reason)) => request.obstacles.push(wire::Obstacle {
                    instance_id: id,
                    kind: (*kind).into(),
                    reason: reason.clone(),
                    cause: cause.name().to_owned(),
                }),
                None => request.cleared.push(id),
            }
        }
        if self.changed.is_empty() {
            (request.revision, request.settings_revision) =
                (self.position.revision, self.position.settings_revision);
            self.position_changed = false;
        }
        request
    }
}
