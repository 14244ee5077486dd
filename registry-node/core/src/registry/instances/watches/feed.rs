//! The feed of a participant: the changes of the instances, the settings, the routes and the pauses, in steps that each end
//! at one position of the log.

use std::{net::IpAddr, sync::Arc};

use registry_catalog::{
    Catalog, Role, ServiceName, Settings, TokenHash,
    tables::{Cursor, Page, Table},
};
use tokio::time::Instant;

use super::{HIDDEN_SILENCE_MAX, Watcher, too_many_resets};
use crate::{
    access::Need,
    registry::{Error, Registry, Revised, Source, internal::Audience},
    watch::{Revisions, Step, StepWatcher, Update},
};

/// The size from which a page of rows ends.
const PAGE_BYTES: usize = 256 << 10;

/// Says what a feed has, and where it starts. The fields are those of `SyncRequest`.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "SyncRequest describes the fields")]
pub struct FeedRequest {
    pub service: Option<ServiceName>,
    pub cluster_id: String,
    pub after_revision: u64,
    pub min_revision: u64,
    pub history: String,
    pub cursor: String,
    pub participant: String,
    pub default_pool: bool,
}

/// The changes that bring a participant to one position.
#[derive(Debug)]
pub struct FeedStep {
    /// The changes of the instances, in order.
    pub updates: Vec<Update>,
    /// The catalog revision at the position.
    pub revision: u64,
    /// The history position.
    pub history: String,
    /// Whether the cluster's history lacks the position that the feed was opened with.
    pub history_lost: bool,
    /// The other changes, if there are any.
    pub state: Option<Box<StateChanges>>,
}

/// The part of a [`FeedStep`] that is not about instances.
#[derive(Debug)]
pub struct StateChanges {
    /// All settings, if their revision has changed.
    pub settings: Option<Revised<Vec<(ServiceName, Settings)>>>,
    /// The pages of the routes and of the pauses.
    pub pages: Vec<(Table, Page)>,
    /// Resumes the feed after this step.
    pub cursor: String,
}

impl FeedStep {
    /// Returns whether anything but the position has changed.
    pub fn has_changes(&self) -> bool {
        !self.updates.is_empty() || self.state.is_some()
    }
}

/// An open feed.
pub struct Feed {
    watcher: Watcher,
    steps: StepWatcher,
    service: Option<ServiceName>,
    /// What the participant has, once it has had a step.
    held: Option<Revisions>,
    /// Identifies what the caller may read of this cluster. A cursor is valid only for the same view.
    view: String,
}

impl Registry {
    /// Opens a feed for the client at `peer`. One that cannot resume starts with the whole state.
    pub async fn feed(&self, request: FeedRequest, peer: Option<IpAddr>) -> Result<Feed, Error> {
        let FeedRequest { service, cluster_id, history, participant, .. } = &request;
        let core = self.authorize("sync", Need::read(service.as_ref()))?;
        let grants = self.identity().grants().to_strings().join(",");
        let mut view = TokenHash::of(format!("{}\n{grants}", core.consensus.cluster_id())).to_hex();
        view.truncate(16);
        let held = decode(&request.cursor, &view);
        if held.is_none() && !participant.is_empty() {
            // Barriers have not waited for the participant before its join, so it must not start with an earlier state.
            core.consensus.caught_up()?;
            core.is_ahead(|catalog| catalog.roster().get(participant).is_none()).await?;
        }
        let (after, min_revision) = match held {
            Some(_) => (Some(request.after_revision), request.min_revision),
            None => (None, request.min_revision.max(request.after_revision)),
        };
        let source = Source { cluster_id, history: Some(history) };
        let audience = if request.default_pool { Audience::DefaultPool } else { Audience::Balancer };
        let watcher = self.watch(service.clone(), source, after, min_revision, peer).await?;
        let watcher = watcher.for_audience(Some(audience));
        Ok(Feed {
            steps: StepWatcher::new(&watcher.cursor),
            held: held.filter(|_| !watcher.history_lost),
            watcher,
            service: request.service,
            view,
        })
    }
}

impl Feed {
    /// Returns the next step within one second, or two if a snapshot is needed. Cancel-safe. After an error the client must
    /// open a new feed.
    pub async fn next(&mut self) -> Result<FeedStep, Error> {
        let silent_until = self.watcher.filter.as_ref().map(|_| Instant::now() + HIDDEN_SILENCE_MAX);
        loop {
            let Watcher { cursor, ended, .. } = &mut self.watcher;
            let step = Watcher::unless_ended(ended, self.steps.next(cursor, self.held)).await?;
            let Step { updates, revision, position, catalog } = step.map_err(too_many_resets)?;
            self.watcher.check_caller()?;
            let mut updates: Vec<_> = updates.into_iter().map(|update| self.watcher.adapt(update)).collect();
            updates.retain(|update| !matches!(update, Update::Progress { .. }));
            let step = FeedStep {
                updates,
                revision,
                history: self.watcher.caller.history_text(position),
                history_lost: std::mem::take(&mut self.watcher.history_lost),
                state: catalog.map(|catalog| Box::new(self.advance(&catalog))),
            };
            if step.has_changes() || silent_until.is_none_or(|until| Instant::now() >= until) {
                return Ok(step);
            }
        }
    }

    /// Returns the changes up to `catalog`, and counts them as sent.
    fn advance(&mut self, catalog: &Arc<Catalog>) -> StateChanges {
        let (caller, now) = (&self.watcher.caller, Revisions::of(catalog));
        let before = self.held.replace(now);
        let is_wanted = |service: &str| self.service.as_ref().is_none_or(|only| only.as_str() == service);
        let settings = (before.map(|held| held.settings) != Some(now.settings)).then(|| {
            Revised::select(catalog, |service| {
                is_wanted(service.as_str()) && caller.identity().allows(Role::Read, service)
            })
        });
        let mut tables = vec![(Table::Pauses, before.map(|held| held.pauses))];
        if self.service.is_none() {
            tables.push((Table::Routes, before.map(|held| held.routes)));
        }
        let mut pages = Vec::new();
        for (table, held) in
            tables.into_iter().filter(|(table, held)| *held != Some(catalog.table(*table).revision()))
        {
            let is_visible = |key: &str| {
                is_wanted(table.service_of(key).unwrap_or_default()) && caller.may_read_row(table, key)
            };
            let mut cursor = held.map(|revision| Cursor { after: revision, start: revision, seen: revision });
            loop {
                let page = catalog.table(table).page(cursor, is_visible, PAGE_BYTES);
                cursor = page.more.then_some(page.cursor);
                pages.push((table, page));
                if cursor.is_none() {
                    break;
                }
            }
        }
        let Revisions { settings: settings_revision, routes, pauses } = now;
        StateChanges {
            settings,
            pages,
            cursor: format!("{}.{settings_revision}.{routes}.{pauses}", self.view),
        }
    }
}

/// Reads a cursor. Returns `None` if it is empty or belongs to another view.
fn decode(text: &str, view: &str) -> Option<Revisions> {
    let numbers = text.strip_prefix(view)?.strip_prefix('.')?.split('.');
    let numbers: Vec<u64> = numbers.map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [settings, routes, pauses] = numbers[..] else { return None };
    Some(Revisions { settings, routes, pauses })
}
