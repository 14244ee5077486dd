//! The effect of the Deploys table on the rest of the catalog: the shares, what Consul, Eureka and DNS readers
//! see, and the instances that `min_ready` counts.

use std::{collections::BTreeMap, sync::Arc};

use flux_records::DEPLOYS_JSON;

use super::{
    format::{UnreadableRow, decode},
    versions::Versions,
};
use crate::{
    Catalog, Event, Outcome, Provenance, Record, Refusal, Rule, ServiceName, SettingsChange, Status,
    tables::{KEY_SEPARATOR, RowChange, RowWrite, Table},
};

impl Catalog {
    /// Returns the versions of a service, which are empty if it has never been deployed. From feature level 8 on, no row that
    /// cannot be decoded is written. An earlier one has had no effect on the catalog, so it has none here either, and
    /// [`Catalog::check_deploys`] keeps the leader from acting on that.
    pub fn versions(&self, service: &ServiceName) -> Versions {
        self.try_versions(service).unwrap_or_default()
    }

    fn try_versions(&self, service: &ServiceName) -> Option<Versions> {
        let row = self.table(Table::Deploys).get(service.as_str());
        row.map_or(Some(Versions::default()), |row| self.decode_versions(&row.value))
    }

    fn decode_versions(&self, row: &[u8]) -> Option<Versions> {
        decode(row).filter(|_| self.follows(Rule::JsonDeployRows) || !row.starts_with(&[DEPLOYS_JSON]))
    }

    /// Fails if the row of `service` cannot be decoded.
    pub fn check_deploys(&self, service: &ServiceName) -> Result<(), UnreadableRow> {
        self.try_versions(service).map(drop).ok_or_else(|| UnreadableRow(service.to_string()))
    }

    /// Returns a number that changes with the versions of a service. It is the revision of its assignments.
    pub fn versions_revision(&self, service: &ServiceName) -> u64 {
        self.table(Table::Deploys).get(service.as_str()).map_or(0, |row| row.mod_rev)
    }

    /// Iterates in name order over the services that have been deployed.
    pub fn deployed_services(&self) -> impl Iterator<Item = ServiceName> {
        let keys = self.table(Table::Deploys).with_prefix("").map(|(key, _)| &**key);
        keys.filter(|key| !key.contains(KEY_SEPARATOR)).filter_map(|key| ServiceName::new(key).ok())
    }

    /// Returns a test for the instances that readers without shares may see. It excludes a deploy's new version until
    /// that is recorded.
    pub fn released(&self) -> impl FnMut(&Record) -> bool {
        let mut known = BTreeMap::new();
        move |record| {
            // Deploys own the shares for as long as they hide a version.
            self.settings.get(record.service()).is_none()
                || !known
                    .entry(record.service().clone())
                    .or_insert_with(|| self.versions(record.service()))
                    .hides(&record.spec.version)
        }
    }

    /// Returns a test for the instances of `service` that `min_ready` counts: those whose version has a share. If none
    /// of them is up, other versions get the requests, and all count.
    pub fn counts_for_budget<'a>(&'a self, service: &ServiceName) -> impl Fn(&Record) -> bool + use<'a> {
        let traffic = self.settings.get(service).map(|settings| &settings.traffic);
        let has_share = move |record: &Record| {
            traffic
                .and_then(|shares| shares.get(record.spec.version.as_str()))
                .is_some_and(|share| *share > 0)
        };
        let applies = self.follows(Rule::BudgetByShares)
            && traffic.is_some_and(|shares| !shares.is_empty())
            && self
                .members(service)
                .any(|record| record.spec.effective_status() == Status::Up && has_share(record));
        move |record| !applies || has_share(record)
    }

    /// Returns whether `change` would alter shares that deploys own.
    pub fn deploy_refuses(&self, service: &ServiceName, change: &SettingsChange) -> bool {
        change
            .traffic
            .as_ref()
            .is_some_and(|new| self.versions(service).shares().is_some_and(|owned| owned != *new))
    }

    /// Writes rows of the Deploys table, and gives each affected service the shares of its new [`Versions`].
    pub(crate) fn write_deploys(
        &mut self,
        writes: &[RowWrite],
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let mut changes = Vec::new();
        for (index, write) in writes.iter().enumerate() {
            // The key of a deploy has a tab, so it is not a name.
            let Ok(service) = ServiceName::new(&*write.key) else { continue };
            let (before, after) = match &write.change {
                RowChange::Put(value) => match self.decode_versions(value) {
                    Some(after) => (self.versions(&service), after),
                    None if !self.follows(Rule::CheckedDeployRows) => {
                        (self.versions(&service), Versions::default())
                    }
                    None => return (Outcome::Refused(Refusal::Forbidden), Vec::new()),
                },
                RowChange::Delete => (self.versions(&service), Versions::default()),
                RowChange::Keep => continue,
            };
            if let Some(shares) = after.shares() {
                let set = self.settings.get(&service).map(|settings| &settings.traffic);
                if before.shares().is_none() && set.is_some_and(|set| !set.is_empty() && *set != shares) {
                    let current = self.table(Table::Deploys).get(&write.key).map_or(0, |row| row.mod_rev);
                    return (
                        Outcome::Refused(Refusal::RowChanged { write: index as u32, current }),
                        Vec::new(),
                    );
                }
                if before.shares().is_none() && self.settings.is_full() {
                    return (Outcome::Refused(Refusal::Full), Vec::new());
                }
            }
            changes.push((service, before, after));
        }
        let written = match self.write_rows(Table::Deploys, writes) {
            Ok(written) => written,
            Err(refusal) => return (Outcome::Refused(refusal), Vec::new()),
        };
        let mut revealed = Vec::new();
        for (service, before, after) in changes {
            self.replay_holds(&service, before.orders.holds(), after.orders.holds());
            if (before.shares(), &before.running, before.orders.standby())
                != (after.shares(), &after.running, after.orders.standby())
            {
                self.set_deploy_shares(&service, &after);
            }
            let reordered = self.promote_orders(&service);
            let differs = |record: &&Arc<Record>| {
                before.hides(&record.spec.version) != after.hides(&record.spec.version)
                    && reordered.iter().all(|other| other.spec.id != record.spec.id)
            };
            revealed.extend(self.members(&service).filter(differs).cloned());
            revealed.extend(reordered);
        }
        (Outcome::RowsWritten(written), self.store_again(revealed, |_| cause.clone()))
    }

    fn set_deploy_shares(&mut self, service: &ServiceName, versions: &Versions) {
        let mut settings = self.settings.get(service).cloned().unwrap_or_default();
        settings.traffic = versions.shares().unwrap_or_default();
        // If the new version has all the traffic and fails, only the old one may take over.
        let is_split = |new: &String| settings.traffic.get(new).is_some_and(|share| *share > 0);
        let fallback =
            versions.running.iter().filter(|routing| is_split(&routing.new) && !routing.old.is_empty());
        settings.previous_traffic = fallback.map(|routing| [(routing.old.clone(), 100)].into()).collect();
        self.settings.replace(service, settings);
    }
}
