//! Serves the pages of a table's changes, and holds the long polls of its followers.

use std::{net::IpAddr, time::Duration};

use futures_util::FutureExt;
use registry_catalog::{
    TokenHash,
    lineage::Position,
    tables::{Change, Cursor, Page, Table},
};
use tokio::time::Instant;

use super::to_read;
use crate::registry::{Answer, Consistency, Core, Error, Registry, cluster::histories::Standing};

/// The size from which a page ends. It is built under the catalog's lock.
const PAGE_BYTES: usize = 256 << 10;

/// Selects the rows that [`Registry::read_rows`] returns.
#[derive(Clone, Debug)]
pub struct RowsRequest {
    /// The table.
    pub table: Table,
    /// The start of the keys.
    pub prefix: String,
    /// The cursor of the previous page, or an empty text for all rows.
    pub cursor: String,
    /// How long to wait for a change.
    pub wait: Duration,
    /// Whether a read without a cursor also returns the remembered deletions.
    pub with_deleted: bool,
    /// Without a cursor, the history position of the rows that the caller has, or an empty text.
    pub history: String,
}

/// A page of a table's changes. The fields are those of [`Page`].
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "Page describes the fields")]
pub struct RowsPage {
    pub reset: bool,
    pub changes: Vec<Change>,
    pub more: bool,
    pub revision: u64,
    pub cursor: String,
    /// The history position of the page.
    pub history: String,
    /// Whether the cluster's history lacks the position of the request.
    pub history_lost: bool,
}

impl Registry {
    /// Returns the next changes that the caller may read. A read that waits and continues from a cursor uses this node's
    /// state, and counts as a watcher of the client at `peer`. Any other read is linearizable.
    pub async fn read_rows(
        &self,
        request: RowsRequest,
        peer: Option<IpAddr>,
    ) -> Result<Answer<RowsPage>, Error> {
        let RowsRequest { table, prefix, cursor, wait, with_deleted, history } = request;
        let core = self.authorize("read_rows", to_read(table))?;
        let (view, deadline) = (self.view(core, table, &prefix), Instant::now() + wait);
        let (mut at, position) = decode(&cursor, &view).unzip();
        let position = position.flatten().or(core.position_in(&history)?);
        let history_lost = core.standing(position).await? != Standing::Valid;
        at.take_if(|_| history_lost);
        let applied = core.watchable.read(|catalog| catalog.table(table).revision());
        let is_local = !wait.is_zero() && at.is_some_and(|at| at.seen <= applied);
        core.fresh(if is_local { Consistency::Stale } else { Consistency::Linearizable }, 0).await?;
        let visible = |key: &str| key.starts_with(&prefix) && self.may_read_row(table, key);
        loop {
            let Answer { header, value: Page { reset, changes, more, cursor } } = core.read(|catalog| {
                let rows = catalog.table(table);
                rows.page(at.or_else(|| with_deleted.then(|| rows.before_deletions())), visible, PAGE_BYTES)
            });
            let reset = reset || at.is_none();
            // A follower of the whole table acknowledges its revision, so it needs that even without a visible change.
            let is_known = at.is_some_and(|at| at.after == at.seen && (at == cursor || !prefix.is_empty()));
            if reset || !changes.is_empty() || !is_known || Instant::now() >= deadline {
                let Cursor { after, start, seen } = cursor;
                let position = core.watchable.read(|catalog| catalog.lineage().position());
                let ending = position.map(|position| format!("@{position}")).unwrap_or_default();
                let cursor = format!("{view}.{after}.{start}.{seen}{ending}");
                let history = core.history_text(position);
                return Ok(Answer {
                    header,
                    value: RowsPage { reset, changes, more, revision: seen, cursor, history, history_lost },
                });
            }
            let _of_client = core.watcher_permit(peer)?;
            let _of_node = core.deploys.table_polls.try_acquire().map_err(|_| core.too_many_watchers())?;
            self.while_valid(core.watchable.wait_for_table_after(table, cursor.seen, deadline).map(Ok))
                .await?;
            core.consensus.check_serving()?;
            at = Some(cursor);
        }
    }

    /// Identifies the rows that a read selects. A cursor is valid only for the same rows of the same cluster.
    fn view(&self, core: &Core, table: Table, prefix: &str) -> String {
        let grants = self.identity().grants().to_strings().join(",");
        let mut digest =
            TokenHash::of(format!("{}\n{table}\n{grants}\n{prefix}", core.consensus.cluster_id())).to_hex();
        digest.truncate(16);
        digest
    }
}

/// Reads a cursor, and its history position if it has one.
fn decode(text: &str, view: &str) -> Option<(Cursor, Option<Position>)> {
    let (text, position) = match text.split_once('@') {
        Some((text, position)) => (text, Some(Position::parse(position)?)),
        None => (text, None),
    };
    let numbers = text.strip_prefix(view)?.strip_prefix('.')?.split('.');
    let numbers: Vec<u64> = numbers.map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [after, start, seen] = numbers[..] else { return None };
    Some((Cursor { after, start, seen }, position))
}
