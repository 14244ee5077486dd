//! Restores the key store.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use flux_client::{Code, Error};
use flux_session::{CliError, Session};
use proto::backup::{KEYS_TABLE, SavedKey};
use proto::registry::v1 as wire;

use super::file::BackupFile;
use super::flags::Revert;
use super::index::{Digest, digest};
use super::job::{BATCH_BYTES, Job};
use super::record::Record;
use super::rules::{Action, KeyState, Rules};
use super::selection::Kind;

/// The registry's limit on the operations of a transaction.
const BATCH_KEYS: usize = 128;
/// What the registry counts for a key besides its name and value.
const OVERHEAD_BYTES: usize = 192;
/// How often a list starts again because the store has changed too much between its pages.
const LIST_RETRIES: u32 = 3;

/// A key of the cluster.
struct LiveKey {
    /// The digest of the flags and the value.
    content: Digest,
    bytes: u64,
    is_held: bool,
    is_saved: bool,
}

/// The cluster's keys before the restore.
#[derive(Default)]
pub(super) struct Plan {
    live: BTreeMap<String, LiveKey>,
    /// The size of the store, and its limit.
    bytes: u64,
    bytes_max: u64,
    /// The backup's [`SavedKey::State`].
    state: Option<wire::TableRow>,
}

impl Plan {
    /// Fails if the cluster cannot store the backup's keys.
    pub async fn read(
        session: &Session<'_>,
        rules: &Rules<'_>,
        file: &mut BackupFile,
    ) -> Result<Plan, CliError> {
        if !file.has_named(KEYS_TABLE) && !rules.flags.reverts(Revert::Keys) {
            return Ok(Plan::default());
        }
        let mut plan = Plan::list(session).await.map_err(|error| CliError::call("cannot restore", error))?;
        let bytes = plan.compare(rules, file)?;
        if bytes > plan.bytes.max(plan.bytes_max) {
            return Err(CliError::Refused {
                what: format!("the restore would leave {bytes} bytes of keys; the limit is {}", plan.bytes_max),
                hint: "nothing was restored; delete keys, or raise --key-store-bytes-max (keyStoreBytesMax) on every node".to_owned(),
            });
        }
        Ok(plan)
    }

    async fn list(session: &Session<'_>) -> Result<Plan, Error> {
        let (mut live, mut request, mut retries) = (BTreeMap::new(), wire::ListKeysRequest::default(), 0);
        loop {
            let page = match session.call(request.clone()).await {
                Err(error) if error.code() == Code::Compacted && retries < LIST_RETRIES => {
                    (live, request.page_token, retries) = (BTreeMap::new(), String::new(), retries + 1);
                    continue;
                }
                page => page?.value,
            };
            for entry in page.entries {
                let row =
                    SavedKey::Entry { key: &entry.key, flags: entry.flags, value: &entry.value }.to_row();
                let (content, bytes, is_held) = (digest(&row.value), size(&row), !entry.session.is_empty());
                live.insert(row.key, LiveKey { content, bytes, is_held, is_saved: false });
            }
            if page.next_page_token.is_empty() {
                return Ok(Plan {
                    live,
                    bytes: page.store_bytes,
                    bytes_max: page.store_bytes_max,
                    state: None,
                });
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Notes what the backup has, and returns the size of the store after the restore.
    fn compare(&mut self, rules: &Rules<'_>, file: &mut BackupFile) -> Result<u64, CliError> {
        let mut bytes = self.bytes;
        for row in file.rows_named(KEYS_TABLE)? {
            let row = row?;
            if row.key.is_empty() {
                self.state = Some(row);
                continue;
            }
            if matches!(rules.key(&row.key, self.state_of(&row)), Action::Add | Action::Overwrite) {
                bytes = (bytes + size(&row)).saturating_sub(self.live_bytes(&row));
            }
            if let Some(live) = self.live.get_mut(&row.key) {
                live.is_saved = true;
            }
        }
        let removed = self
            .live
            .iter()
            .filter(|(key, live)| !live.is_saved && rules.other_key(key, live.is_held) == Action::Remove);
        Ok(bytes.saturating_sub(removed.map(|(_, live)| live.bytes).sum()))
    }

    fn state_of(&self, row: &wire::TableRow) -> KeyState {
        match self.live.get(&row.key) {
            None => KeyState::Missing,
            Some(live) if live.content == digest(&row.value) => KeyState::Same,
            Some(live) if live.is_held => KeyState::Held,
            Some(_) => KeyState::Differs,
        }
    }

    fn live_bytes(&self, row: &wire::TableRow) -> u64 {
        self.live.get(&row.key).map_or(0, |live| live.bytes)
    }

    /// Restores the keys. The changes that free room come first.
    pub async fn restore(self, job: &mut Job<'_, '_>, file: &mut BackupFile) -> Result<(), CliError> {
        // Clients come to rely on this cluster's locks once it has their keys or their tokens.
        let moves_clients = job.flags.selects_some(Kind::Keys) || job.flags.selects_some(Kind::Tokens);
        if moves_clients && !job.rules.both.is_same_cluster() {
            self.resume(job).await?;
        }
        let mut batch = Batch::default();
        for (key, live) in self.live.iter().filter(|(_, live)| !live.is_saved) {
            let action = job.rules.other_key(key, live.is_held);
            job.report(&Record::new("key", key, ""), &action)?;
            if action == Action::Remove {
                let mut row = wire::TableRow::default();
                (row.key, row.deleted) = (key.clone(), true);
                batch.push(job, row).await?;
            }
        }
        let passes: &[bool] = if file.has_named(KEYS_TABLE) { &[false, true] } else { &[] };
        for grows in passes {
            for row in file.rows_named(KEYS_TABLE)? {
                let row = row?;
                if row.key.is_empty() || (size(&row) > self.live_bytes(&row)) != *grows {
                    continue;
                }
                let action = job.rules.key(&row.key, self.state_of(&row));
                job.report(&Record::key(&row), &action)?;
                if matches!(action, Action::Add | Action::Overwrite) {
                    batch.push(job, row).await?;
                }
            }
        }
        batch.send(job).await?;
        if job.flags.rebuilds && job.tally.has_restored("key") {
            let restored = job.tally.of("key").restored;
            job.log(&format!("restored {restored} keys"));
        }
        Ok(())
    }

    /// Continues the other cluster's fencing numbers. It may have granted locks even if its backup shows none.
    async fn resume(&self, job: &mut Job<'_, '_>) -> Result<(), CliError> {
        if job.flags.dry_run {
            return self.state.iter().try_for_each(|row| job.report(&Record::key(row), &Action::Add));
        }
        let row =
            self.state.clone().unwrap_or_else(|| SavedKey::State { revision: 0, lifetime_ms: 0 }.to_row());
        job.session.call(request(vec![row], false)).await.map_err(|error| job.failed("keys", error))?;
        let locks = job.session.call(wire::ListLocksRequest::default()).await;
        let wait = Duration::from_millis(
            locks.map_err(|error| job.failed("keys", error))?.value.recovery_wait_ms.into(),
        );
        let had_sessions = matches!(
            self.state.as_ref().and_then(SavedKey::read),
            Some(SavedKey::State { lifetime_ms: 1.., .. })
        );
        if wait.is_zero() && had_sessions {
            job.log("warning: this cluster already grants locks, and does not wait for holders from the backup's cluster");
        } else if !wait.is_zero() {
            job.log(&format!(
                "no lock is granted for {}, because clients of the old cluster may still hold theirs; if they have all \
                 stopped, run `registryctl kv end-wait`",
                humantime::format_duration(wait)
            ));
        }
        Ok(())
    }
}

/// Returns what a saved key counts towards the store's limit. Its flags do not count.
fn size(row: &wire::TableRow) -> u64 {
    (row.key.len() + row.value.len() + OVERHEAD_BYTES - size_of::<u64>()) as u64
}

fn request(rows: Vec<wire::TableRow>, replace: bool) -> wire::RestoreRowsRequest {
    let mut request = wire::RestoreRowsRequest::default();
    (request.table, request.rows, request.replace) = (KEYS_TABLE.to_owned(), rows, replace);
    request
}

/// Collects keys into transactions. A large key gets its own.
#[derive(Default)]
struct Batch {
    rows: Vec<wire::TableRow>,
    bytes: u64,
}

impl Batch {
    async fn push(&mut self, job: &mut Job<'_, '_>, row: wire::TableRow) -> Result<(), CliError> {
        if self.rows.len() == BATCH_KEYS || self.bytes + size(&row) > BATCH_BYTES as u64 {
            self.send(job).await?;
        }
        self.bytes += size(&row);
        self.rows.push(row);
        Ok(())
    }

    async fn send(&mut self, job: &mut Job<'_, '_>) -> Result<(), CliError> {
        let rows = take(self).rows;
        if rows.is_empty() || job.flags.dry_run {
            return Ok(());
        }
        let reply = job.session.call(request(rows, job.flags.reverts(Revert::Keys))).await;
        let skipped = reply.map_err(|error| job.failed("keys", error))?.value.skipped;
        job.tally.refused("key", skipped.len() as u32);
        skipped.iter().for_each(|why| job.log(&format!("skipped a key: {why}")));
        Ok(())
    }
}
