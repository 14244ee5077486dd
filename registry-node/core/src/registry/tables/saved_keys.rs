//! Saves the key store as rows of a backup, and restores them. Sessions are never saved.

use std::iter;

use proto::{backup::SavedKey, registry::v1::TableRow};
use registry_catalog::{
    Invalid,
    keys::{Action, Key, KeyCommand, KeyResult, Op, OpResult, Value},
};

use super::backup::RestoredRows;
use crate::{
    access::{Need, now_ms},
    registry::{Answer, Backup, Caller, Error, Registry},
};

impl Backup {
    /// Iterates over the rows of the key store. They omit the keys that the end of their session would delete.
    pub fn keys(&self) -> impl Iterator<Item = TableRow> + Send + use<> {
        let keys = self.catalog.keys();
        let (revision, lifetime_ms) = (keys.revision(), keys.longest_lifetime_ms());
        // A backup without keys has no rows for them.
        let state =
            (!keys.is_empty() || lifetime_ms > 0).then(|| SavedKey::State { revision, lifetime_ms }.to_row());
        let (catalog, mut last) = (self.catalog.clone(), None::<Key>);
        state.into_iter().chain(iter::from_fn(move || {
            let keys = catalog.keys();
            let entry = keys
                .list("", last.as_deref())
                .find(|entry| keys.holder(entry).is_none_or(|holder| !holder.spec.deletes(&entry.meta)))?;
            last = Some(entry.key.clone());
            Some(SavedKey::Entry { key: &entry.key, flags: entry.meta.flags, value: &entry.value }.to_row())
        }))
    }
}

impl Registry {
    /// Restores the row with the store's state, or other rows as one transaction. It skips held keys, and unless
    /// `replace` is set, all that exist. The call can be repeated.
    pub async fn restore_keys(
        &self,
        rows: Vec<TableRow>,
        replace: bool,
        caller: Caller,
    ) -> Result<Answer<RestoredRows>, Error> {
        let core = self.authorize("restore_keys", Need::Admin)?;
        let command = if let [row] = &rows[..]
            && let Some(SavedKey::State { revision, lifetime_ms }) = SavedKey::read(row)
        {
            KeyCommand::Resume { revision, lifetime_ms, now_us: (now_ms() + 1) * 1_000 }
        } else {
            let ops = rows.iter().map(|row| operation(row, replace)).collect::<Result<_, _>>()?;
            KeyCommand::Txn { ops, bytes_max: core.limits.key_store_bytes_max }
        };
        command.validate().map_err(Invalid::from)?;
        let outcome = self.propose_keys(core, "restore_keys", command, caller).await?;
        let KeyResult::Done(results) = outcome.result else { unreachable!("a restore has no condition") };
        let why = if replace { "is held as a lock" } else { "has another value in this cluster" };
        let skipped = rows.iter().zip(results).filter(|(_, result)| *result == OpResult::None);
        let skipped: Vec<String> = skipped.map(|(row, _)| format!("{:?} {why}", row.key)).collect();
        Ok(core.answer(RestoredRows { restored: (rows.len() - skipped.len()) as u32, skipped }))
    }
}

fn operation(row: &TableRow, replace: bool) -> Result<Op, Invalid> {
    let (value, flags) = match SavedKey::read(row) {
        _ if row.deleted => (None, 0),
        Some(SavedKey::Entry { flags, value, .. }) => (Some(Value::from(value)), flags),
        _ => {
            return Err(Invalid::new(
                "rows",
                "has a row that is not a saved key; send the row with the empty key by itself",
            ));
        }
    };
    Ok(Op::new(row.key.as_str(), Action::Restore { value, flags, replace }))
}
