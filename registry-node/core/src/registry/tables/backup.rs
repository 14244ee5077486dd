//! Decides which rows a backup holds, and restores them.

use std::sync::Arc;

use flux_records::PlacementRow;
use futures_util::future::join_all;
use proto::backup::REMOVED_ROUTE;
use registry_catalog::{
    Invalid,
    deploys::{self, Versions},
    tables::{self, RowChange, RowWrite, Table},
};

use crate::{
    access::Need,
    consensus,
    registry::{Answer, Backup, Caller, Core, Error, Registry},
};

/// The result of [`Registry::restore_rows`].
#[derive(Clone, Debug, Default)]
pub struct RestoredRows {
    /// The number of rows that are now as the call gave them.
    pub restored: u32,
    /// Why each of the others was skipped.
    pub skipped: Vec<String>,
}

/// Returns the value that a backup holds for a row, or `None` if a restore must not bring the row back.
fn saved(table: Table, key: &str, value: &Arc<[u8]>) -> Option<Arc<[u8]>> {
    match table {
        Table::Routes => Some(value.clone()),
        Table::Claims if key.starts_with(REMOVED_ROUTE) => Some(value.clone()),
        // Restoring the routes rebuilds the others.
        Table::Claims => None,

        Table::Deploys => Some(registry_deploys::engine::for_backup(key, value)),

        Table::Jobs => Some(registry_deploys::jobs::for_backup(value)),

        Table::Certificates | Table::Orders => Some(value.clone()),

        Table::Hosts if key.starts_with("invitation/") || key.starts_with("sealed/") => None,
        // Each host has the public key in its own backup, and reports its results again.
        Table::Hosts if key.starts_with("backup-key") || key.starts_with("backup/") => None,
        // It describes only the cluster that `init --restore` or `recover` has created.
        Table::Hosts if key == flux_records::history::DataSource::KEY => None,
        Table::Hosts => Some(value.clone()),

        // A restored host is in service.
        Table::Pauses if flux_records::drain::HostDrain::host_of(key).is_some() => None,
        Table::Pauses if registry_catalog::is_leftover_hold(value) => None,
        Table::Pauses => Some(value.clone()),

        // The others last only while their supervisors report, which adds them again.
        Table::Placements => PlacementRow::decode(value).profile.installed.then(|| value.clone()),
    }
}

impl Backup {
    /// Iterates in key order over the rows of `table` to save.
    pub fn rows(&self, table: Table) -> impl Iterator<Item = (Arc<str>, Arc<[u8]>)> + Send + use<> {
        let rows =
            self.catalog.table(table).with_prefix(if table == Table::Claims { REMOVED_ROUTE } else { "" });
        let rows: Vec<_> = rows.map(|(key, row)| (key.clone(), row.value.clone())).collect();
        rows.into_iter().filter_map(move |(key, value)| saved(table, &key, &value).map(|value| (key, value)))
    }
}

impl Registry {
    /// Applies each write by itself. Unless `replace` is set, it skips the rows that exist. The call can be repeated.
    pub async fn restore_rows(
        &self,
        table: Table,
        writes: Vec<RowWrite>,
        replace: bool,
        caller: Caller,
    ) -> Result<Answer<RestoredRows>, Error> {
        let core = self.authorize("restore_rows", Need::Admin)?;
        if table == Table::Jobs {
            self.require_level(tables::JOBS_LEVEL, "scheduled jobs").await?;
        }
        let is_claim = |write: &RowWrite| table == Table::Claims && !write.key.starts_with(REMOVED_ROUTE);
        if table == Table::Routes || writes.iter().any(is_claim) {
            return Err(Invalid::new(
                "table",
                format!("is {table}, which is restored together with its claims"),
            )
            .into());
        }
        for write in &writes {
            tables::validate(table, std::slice::from_ref(write))?;
            if table == Table::Deploys
                && !write.key.contains(tables::KEY_SEPARATOR)
                && let RowChange::Put(row) = &write.change
                && deploys::decode::<Versions>(row).is_none()
            {
                let why = format!(
                    "has the record {:?} of the deploys, which this release cannot decode",
                    write.key
                );
                return Err(Invalid::new("rows", why).into());
            }
        }
        let is_restored = |catalog: &registry_catalog::Catalog, write: &RowWrite| {
            let row = catalog.table(table).get(&write.key);
            row.map_or(RowChange::Delete, |row| RowChange::Put(row.value.clone())) == write.change
        };
        let total = writes.len();
        let missing = core.read_fresh(|catalog| {
            writes.into_iter().filter(|write| !is_restored(catalog, write)).collect::<Vec<_>>()
        });
        let caller = Caller { repeats: true, ..caller };
        let restore = |write| self.restore_row(core, table, write, replace, caller.clone());
        let results = join_all(missing.await?.value.into_iter().map(restore)).await;
        let is_unchanged = results.iter().all(|result| result.as_ref().is_err_and(Error::had_no_effect));
        let skipped: Vec<String> = match results.into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(skipped) => skipped.into_iter().flatten().collect(),
            Err(error) if is_unchanged => return Err(error),
            Err(error) => {
                let why = format!("some of the rows may have been restored: {error}");
                return Err(consensus::Error::Unknown { why }.into());
            }
        };
        Ok(core.answer(RestoredRows { restored: (total - skipped.len()) as u32, skipped }))
    }

    /// Returns why the row was skipped, if it was.
    async fn restore_row(
        &self,
        core: &Core,
        table: Table,
        write: RowWrite,
        replace: bool,
        caller: Caller,
    ) -> Result<Option<String>, Error> {
        let write = if replace { write } else { write.expecting(0) };
        match self.write_rows(core, "restore_rows", table, vec![write], caller).await {
            Ok(_) => Ok(None),
            Err(Error::RowChanged { key, .. }) => {
                Ok(Some(format!("this cluster has another record {key:?}")))
            }
            Err(error) => Err(error),
        }
    }
}
