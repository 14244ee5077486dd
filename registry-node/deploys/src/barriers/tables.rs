//! The problems and notices that participants report, and the barrier on a table's revision.

use std::{collections::BTreeMap, time::Instant};

use flux_records::{Cause, ExpiredInstance, Notice, NoticeKey, Topic, json_only, participant::FEED_FEATURE};
use registry_catalog::{
    Catalog, Record, ServiceName,
    tables::{KEY_SEPARATOR, Table},
};
use serde::{Deserialize, Serialize};

use super::{
    Acknowledgement, Entry, Failure, FileRoute, OBSTACLE_BYTES_MAX, ParticipantStatus, Receipt, State,
    Tracker, Unconfirmed, Verdict, verdict::Reason,
};

/// The most problems that [`Tracker::reports`] lists, by their size. They must fit in one message between nodes.
const LISTED_BYTES_MAX: usize = 8 << 20;

/// How a problem affects the barriers for its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProblemKind {
    /// The participant cannot serve the row, so they fail.
    Failed,
    /// The row has not taken full effect yet, so they wait.
    Pending,
    /// They ignore it. Only a node of 0.1.6 passes on such a problem.
    Notice,
}

/// What keeps a participant from serving a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Its effect on barriers.
    pub kind: ProblemKind,
    /// The participant's description.
    pub reason: String,
}

/// What a participant sends with an [`Acknowledgement`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Extension {
    /// All features that it supports.
    pub features: Vec<String>,
    /// The scheme and port of each of its listeners, such as `https:443`.
    pub listeners: Vec<String>,
    /// All tables that it follows, and the revision of each that it serves.
    pub tables: Vec<(Table, u64)>,
    /// The problems that have changed since the acknowledgement's `base_seq`, by key. `None` ends one.
    pub problems: Vec<(Table, String, Option<Problem>)>,
    /// The attempts that it has counted. The tracker ignores them.
    pub traffic: Option<crate::traffic::Batch>,
    /// The encoding of this type is frozen, so it travels beside it.
    #[serde(skip)]
    pub details: Details,
    /// The notices that have ended since the acknowledgement's `base_seq`.
    #[serde(default, with = "json_only")]
    pub ended_notices: Vec<Notice>,
    /// The notices that are new or have changed since then.
    #[serde(default, with = "json_only")]
    pub notices: Vec<Notice>,
}

impl Extension {
    /// Returns whether the participant follows the feed.
    pub fn follows_feed(&self) -> bool {
        self.features.iter().any(|feature| feature == FEED_FEATURE)
    }
}

/// Selects notices.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NoticeFilter {
    /// Their topic.
    pub topic: Topic,
    /// The service that they are about, or `None` for all.
    pub service: Option<String>,
}

/// What a balancer also reports. Each report has all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// Whether it is shutting down, or a successor has taken over.
    pub is_closing: bool,
    /// The routes of its file that select a version or a tag.
    pub routes: Vec<FileRoute>,
}

/// The condition that every balancer that follows a table serves a revision of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableBarrier {
    /// The table.
    pub table: Table,
    /// The table's revision.
    pub revision: u64,
    /// A leader of 0.1.6 fails the barrier at a balancer that lacks this feature.
    pub feature: String,
    /// The rows whose problems count. Each also stands for the keys that continue it with [`KEY_SEPARATOR`].
    pub keys: Vec<String>,
    /// Whether the barrier fails at a lost balancer that has not confirmed.
    pub strict: bool,
}

/// The state of a [`TableBarrier`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableVerdict {
    /// It does not hold while a participant has failed.
    pub verdict: Verdict,
    /// The participants that cannot confirm.
    pub failed: Vec<Unconfirmed>,
}

impl TableVerdict {
    /// Returns whether the barrier holds or has failed.
    pub fn is_decided(&self) -> bool {
        self.verdict.holds || !self.failed.is_empty()
    }
}

/// A participant and what it has reported about tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParticipantReport {
    /// The participant.
    pub status: ParticipantStatus,
    /// Whether it has reported to this leader.
    pub reported: bool,
    /// The features that it supports.
    pub features: Vec<String>,
    /// The scheme and port of each of its listeners.
    pub listeners: Vec<String>,
    /// The tables that it follows, and the revision of each that it serves.
    pub tables: Vec<(Table, u64)>,
    /// The selected problems, in key order.
    pub problems: Vec<(Table, String, Problem)>,
    /// Whether the size limit excluded problems or notices.
    pub more_problems: bool,
    /// The selected notices.
    #[serde(default, with = "json_only")]
    pub notices: Vec<Notice>,
}

/// The sum of a participant's extensions.
#[derive(Debug, Default)]
pub(super) struct Served {
    features: Vec<String>,
    listeners: Vec<String>,
    tables: Vec<(Table, u64)>,
    details: Details,
    problems: BTreeMap<(Table, String), Problem>,
    /// Each notice with its estimated memory use.
    notices: BTreeMap<NoticeKey, (Notice, usize)>,
    /// The estimated memory use of `problems` and `notices`.
    bytes: usize,
}

/// A participant's part in a barrier.
enum Part {
    /// It does not follow the table.
    None,
    Confirmed,
    Waiting(String),
    Failed(String),
}

impl Served {
    /// Applies an extension and returns whether anything has changed.
    fn update(&mut self, extension: &Extension) -> bool {
        let changed = self.features != extension.features
            || self.tables != extension.tables
            || self.details != extension.details;
        self.details.clone_from(&extension.details);
        self.features.clone_from(&extension.features);
        self.listeners.clone_from(&extension.listeners);
        self.tables.clone_from(&extension.tables);
        for (table, key, problem) in &extension.problems {
            let replaced = match problem {
                Some(problem) => {
                    self.bytes += problem_bytes(key, problem);
                    self.problems.insert((*table, key.clone()), problem.clone())
                }
                None => self.problems.remove(&(*table, key.clone())),
            };
            self.bytes -= replaced.map_or(0, |old| problem_bytes(key, &old));
        }
        for notice in &extension.ended_notices {
            self.bytes -= self.notices.remove(&notice.key()).map_or(0, |(_, bytes)| bytes);
        }
        for notice in &extension.notices {
            let bytes = notice_bytes(notice);
            self.bytes += bytes;
            self.bytes -=
                self.notices.insert(notice.key(), (notice.clone(), bytes)).map_or(0, |(_, old)| old);
        }
        changed
            || !extension.problems.is_empty()
            || !extension.notices.is_empty()
            || !extension.ended_notices.is_empty()
    }

    fn problems(&self, table: Table, prefix: String) -> impl Iterator<Item = (&String, &Problem)> {
        let from = self.problems.range((table, prefix.clone())..);
        from.take_while(move |((of, key), _)| *of == table && key.starts_with(&prefix))
            .map(|((_, key), problem)| (key, problem))
    }

    fn notices<'a>(
        &'a self,
        topic: Topic,
        service: Option<&'a str>,
    ) -> impl Iterator<Item = &'a (Notice, usize)> {
        let from = self.notices.range(NoticeKey::first(topic, service)..);
        from.take_while(move |(key, _)| key.is_in(topic, service)).map(|(_, notice)| notice)
    }

    /// Returns the notice that is of the same kind as `like`, and has the same subject.
    fn find(&self, like: impl FnOnce() -> Notice) -> Option<&Notice> {
        if self.notices.is_empty() {
            return None;
        }
        self.notices.get(&like().key()).map(|(notice, _)| notice)
    }

    /// Returns the reason of the first problem of this kind that concerns the barrier.
    fn reason(&self, barrier: &TableBarrier, kind: ProblemKind) -> Option<String> {
        let mut problems = barrier.keys.iter().flat_map(|key| {
            let below = self.problems(barrier.table, format!("{key}{KEY_SEPARATOR}"));
            self.problems.get(&(barrier.table, key.clone())).into_iter().chain(below.map(|(_, below)| below))
        });
        problems.find(|problem| problem.kind == kind).map(|problem| problem.reason.clone())
    }
}

impl Entry {
    pub(super) fn details(&self) -> &Details {
        static NONE: Details = Details { is_closing: false, routes: Vec::new() };
        self.served.as_ref().map_or(&NONE, |served| &served.details)
    }

    pub(super) fn notices<'a>(
        &'a self,
        topic: Topic,
        service: Option<&'a str>,
    ) -> impl Iterator<Item = &'a Notice> {
        self.served.iter().flat_map(move |served| served.notices(topic, service)).map(|(notice, _)| notice)
    }

    /// Iterates over the ids of the instances to which it gives less traffic.
    pub(super) fn noted(&self) -> impl Iterator<Item = &str> {
        self.notices(Topic::Traffic, None).filter_map(|notice| match notice {
            Notice::LessTraffic { id, .. } => Some(id.as_str()),
            _ => None,
        })
    }

    /// Returns why it gives an instance less traffic.
    pub(super) fn note(&self, record: &Record) -> Option<&str> {
        let like = || Notice::LessTraffic {
            service: record.service().to_string(),
            id: record.spec.id.to_string(),
            reason: String::new(),
        };
        match self.served.as_ref()?.find(like)? {
            Notice::LessTraffic { reason, .. } => Some(reason),
            _ => None,
        }
    }

    /// Iterates over the refusals that `extension` adds to its totals. The first report to a leader only sets the totals.
    fn new_refusals(&self, extension: &Extension) -> impl Iterator<Item = (ServiceName, u64)> {
        extension.notices.iter().filter_map(|notice| {
            let Notice::Refused { service, count: total } = notice else { return None };
            let last = match self.served.as_ref()?.find(|| notice.clone()) {
                // A lower total has started again.
                Some(Notice::Refused { count, .. }) if count <= total => *count,
                _ => 0,
            };
            let service = ServiceName::new(service).ok().filter(|service| self.sends_to(service))?;
            (*total > last).then_some((service, total - last))
        })
    }

    /// Returns whether it has said that it serves stored routes.
    pub(super) fn takes_routes(&self) -> bool {
        self.served.iter().flat_map(|served| &served.tables).any(|(table, _)| *table == Table::Routes)
    }

    /// Iterates over the keys with `prefix` of the stored routes that it cannot serve, each with the reason.
    pub(super) fn failed_routes(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        let problems =
            self.served.iter().flat_map(|served| served.problems(Table::Routes, prefix.to_owned()));
        let failed = problems.filter(|(_, problem)| problem.kind == ProblemKind::Failed);
        failed.map(|(key, problem)| (key.as_str(), problem.reason.as_str()))
    }

    /// Whether it forwards TCP connections to `service`. It says so only during a deploy.
    pub(super) fn forwards_tcp(&self, service: &str) -> bool {
        self.notices(Topic::TcpDeploys, Some(service)).next().is_some()
    }

    /// Whether it is a caller whose calls to `service` count in a deploy.
    pub(super) fn reports_results(&self, service: &str) -> bool {
        self.notices(Topic::Callers, Some(service)).next().is_some()
    }

    /// Whether it takes part in `barrier`. A caller follows only the pause of its service.
    fn is_concerned_by(&self, barrier: &TableBarrier) -> bool {
        self.participant.service.as_ref().is_none_or(|service| {
            barrier.table == Table::Pauses && barrier.keys.iter().any(|key| key == service.as_str())
        })
    }

    /// Iterates over the expired instances that it serves, of one service or of all.
    pub(super) fn expired<'a>(
        &'a self,
        service: Option<&'a str>,
    ) -> impl Iterator<Item = ExpiredInstance> + 'a {
        self.notices(Topic::Traffic, service).filter_map(|notice| match notice {
            Notice::Expired(instance) => Some(instance.clone()),
            _ => None,
        })
    }

    fn follows_feed(&self) -> bool {
        self.served.as_ref().is_some_and(|served| served.features.iter().any(|name| name == FEED_FEATURE))
    }

    fn part(&self, barrier: &TableBarrier, now: Instant) -> Part {
        let TableBarrier { table, revision, .. } = barrier;
        let part = match &self.served {
            None if self.report.is_none() => Part::Waiting(Reason::NoReport.describe(self, 0, now)),
            _ if !self.is_balancer() && !self.follows_feed() => match barrier.strict {
                true => Part::Failed(
                    "its SDK is too old to follow a pause: upgrade or stop the program".to_owned(),
                ),
                false => Part::None,
            },
            None => Part::Failed(format!("does not report on the {table}")),
            Some(served) => match served.tables.iter().find(|(followed, _)| followed == table) {
                None => Part::None,
                Some((_, at)) if at < revision => {
                    Part::Waiting(format!("serves revision {at} of the {table}, not yet {revision}"))
                }
                Some(_) => match served.reason(barrier, ProblemKind::Failed) {
                    Some(reason) => Part::Failed(reason),
                    None => {
                        served.reason(barrier, ProblemKind::Pending).map_or(Part::Confirmed, Part::Waiting)
                    }
                },
            },
        };
        match part {
            // A silent balancer may have been stopped, for example by its upgrade.
            Part::Waiting(_) | Part::Failed(_) if self.state != State::Connected => {
                Part::Waiting(Reason::Silent.describe(self, 0, now))
            }
            part => part,
        }
    }

    fn named(&self, id: &str, reason: String) -> Unconfirmed {
        Unconfirmed { id: id.to_owned(), name: self.participant.name.clone(), reason, cause: Cause::Unknown }
    }
}

impl Tracker {
    /// Records an acknowledgement and its extension. `acknowledge` records the former, as [`Tracker::acknowledge`] does.
    pub fn acknowledge_with<T: Default>(
        &mut self,
        catalog: &Catalog,
        ack: &Acknowledgement,
        extension: Option<&Extension>,
        acknowledge: impl FnOnce(&mut Tracker) -> Result<(Receipt, T), Failure>,
    ) -> Result<(Receipt, T), Failure> {
        if let Some(extension) = extension {
            for (table, named) in &extension.tables {
                let current = catalog.table(*table).revision();
                if *named > current {
                    return Err(Failure::FutureRevision { named: *named, current });
                }
            }
            // The problems are changes to a state that came without its extension.
            if ack.base_seq != 0 && self.entries.get(&ack.id).is_some_and(|entry| entry.served.is_none()) {
                return Ok((Receipt::SendAll, T::default()));
            }
            if !self.has_room_for_problems(ack, extension) {
                return Err(Failure::TooManyObstacles);
            }
        }
        let result = acknowledge(self)?;
        if let Some(entry) = self.entries.get_mut(&ack.id).filter(|_| result.0 == Receipt::Accepted) {
            for (service, count) in extension.iter().flat_map(|extension| entry.new_refusals(extension)) {
                let total = self.refusals.entry(service).or_default();
                *total = total.saturating_add(count);
            }
            let mut changed = false;
            if ack.base_seq == 0 || extension.is_none() {
                changed = entry.served.take().is_some();
            }
            if let Some(extension) = extension {
                changed |= entry.served.get_or_insert_default().update(extension);
            }
            self.version += u64::from(changed);
        }
        Ok(result)
    }

    /// Returns how many requests of each service the participants have refused since the last call. Call it after each
    /// acknowledgement.
    pub fn take_refusals(&mut self) -> BTreeMap<ServiceName, u64> {
        std::mem::take(&mut self.refusals)
    }

    /// Returns the state of a barrier, with a reason for each participant that has not confirmed.
    pub fn table_verdict(&self, barrier: &TableBarrier, now: Instant) -> TableVerdict {
        let (mut verdict, mut failed) = (Verdict::default(), Vec::new());
        for (id, entry) in self.entries.iter().filter(|(_, entry)| entry.is_concerned_by(barrier)) {
            let (list, reason) = match entry.part(barrier, now) {
                Part::None => continue,
                Part::Confirmed => {
                    verdict.confirmed += 1;
                    continue;
                }
                Part::Waiting(reason) if entry.state != State::Lost => (&mut verdict.unconfirmed, reason),
                // A lost caller has probably exited.
                Part::Waiting(reason) if !barrier.strict || !entry.is_balancer() => {
                    (&mut verdict.lost, reason)
                }
                Part::Waiting(reason) | Part::Failed(reason) => (&mut failed, reason),
            };
            list.push(entry.named(id, reason));
        }
        verdict.holds = verdict.unconfirmed.is_empty() && failed.is_empty();
        if verdict.holds && verdict.confirmed == 0 {
            verdict.warnings.push(match (self.entries.is_empty(), verdict.lost.is_empty()) {
                (true, _) => "the roster is empty, so no balancer has confirmed".to_owned(),
                (_, false) => "no balancer is reachable, so none has confirmed".to_owned(),
                _ => format!("no balancer takes {} from the registry, so none has confirmed", barrier.table),
            });
        }
        verdict.warnings.extend(self.stopped_warnings());
        TableVerdict { verdict, failed }
    }

    /// Returns the name of a connected balancer that does not follow the feed, as those of 0.1.6 do not.
    pub fn outdated_balancer(&self) -> Option<&str> {
        let is_outdated = |entry: &&Entry| {
            entry.is_balancer()
                && entry.state == State::Connected
                && entry.report.is_some()
                && !entry.follows_feed()
        };
        self.entries.values().find(is_outdated).map(|entry| entry.participant.name.as_str())
    }

    /// Lists the participants in id order, each with its problems in `table` whose keys start with `prefix`, and
    /// the `notices`.
    pub fn reports(
        &self,
        table: Option<Table>,
        prefix: &str,
        notices: Option<&NoticeFilter>,
        now: Instant,
    ) -> Vec<ParticipantReport> {
        let share = LISTED_BYTES_MAX / self.entries.values().filter(|it| it.served.is_some()).count().max(1);
        let none = Served::default();
        let report = |(status, entry): (ParticipantStatus, &Entry)| {
            let (served, mut bytes) = (entry.served.as_ref().unwrap_or(&none), 0);
            let selected = table.into_iter().flat_map(|table| {
                served.problems(table, prefix.to_owned()).map(move |(key, problem)| (table, key, problem))
            });
            let listed = selected.take_while(|(_, key, problem)| {
                bytes += problem_bytes(key, problem);
                bytes <= share
            });
            let problems =
                listed.map(|(table, key, problem)| (table, key.clone(), problem.clone())).collect();
            let selected =
                notices.iter().flat_map(|filter| served.notices(filter.topic, filter.service.as_deref()));
            let listed = selected.take_while(|(_, size)| {
                bytes += size;
                bytes <= share
            });
            let notices = listed.map(|(notice, _)| notice.clone()).collect();
            ParticipantReport {
                status,
                notices,
                reported: entry.report.is_some(),
                features: served.features.clone(),
                listeners: served.listeners.clone(),
                tables: served.tables.clone(),
                problems,
                more_problems: bytes > share,
            }
        };
        self.participants(now).into_iter().zip(self.entries.values()).map(report).collect()
    }

    /// Problems and notices have the same memory limit as obstacles, and count separately.
    fn has_room_for_problems(&self, ack: &Acknowledgement, extension: &Extension) -> bool {
        let added = extension.problems.iter();
        let added: usize = added.filter_map(|(_, key, new)| Some(problem_bytes(key, new.as_ref()?))).sum();
        let added = added + extension.notices.iter().map(notice_bytes).sum::<usize>();
        let kept = self.entries.iter().filter(|(id, _)| ack.base_seq != 0 || **id != ack.id);
        let kept = kept.filter_map(|(_, entry)| entry.served.as_ref()).map(|served| served.bytes);
        added == 0 || added + kept.sum::<usize>() <= OBSTACLE_BYTES_MAX
    }
}

fn notice_bytes(notice: &Notice) -> usize {
    /// A map entry, its key and their allocations.
    const OVERHEAD: usize = 300;
    OVERHEAD + notice.encode().len()
}

fn problem_bytes(key: &str, problem: &Problem) -> usize {
    /// A map entry and its allocations.
    const OVERHEAD: usize = 80;
    OVERHEAD + key.len() + problem.reason.len()
}
