//! Applies the registry's changes of the catalog, the settings and the tables.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use flux_client::internal::Feed;
use tracing::info;

use super::record::Change;
use super::{Control, discovery, notes};

impl Control {
    pub(super) fn apply_update(&mut self, update: flux_client::Update, now: Instant) {
        let has_instances = |service: &str| !self.state.records_of(&service.into()).is_empty();
        self.internal.note_update(&update, has_instances);
        self.sources.history.trim(has_instances);
        discovery::put_instances(&update).for_each(|instance| self.sources.history.note_instance(instance));
        let change = discovery::change(update);
        match &change {
            Change::Reset { revision, records } => {
                info!(revision, instances = records.len(), "catalog replaced");
            }
            Change::Events { revision, events } => info!(revision, events = events.len(), "catalog changed"),
            Change::Progress { .. } => {}
        }
        self.unsaved |= !matches!(change, Change::Progress { .. });
        let is_reset = matches!(change, Change::Reset { .. });
        let reverted = self.reverted_services(&change);
        self.apply_change(change, now);
        self.pauses.hold_after_rollback(reverted, &mut self.state, now);
        if is_reset {
            self.leave_other_clusters(now);
            self.pauses.await_settings(&mut self.state, now);
            let ids =
                self.state.expired().take(notes::NOTES_MAX).map(|(it, _)| (it.id.clone(), it.incarnation));
            self.withdrawn.abort_all();
            self.withdrawn
                .spawn(Box::pin(flux_client::internal::withdrawn(self.client.clone(), ids.collect())));
        }
        self.unacknowledged = Some(self.state.revision());
        self.announce_catalog(now);
    }

    /// Forgets what a new catalog has made obsolete, if it is from another cluster.
    fn leave_other_clusters(&mut self, now: Instant) {
        let following = self.participant.following();
        let Some(cluster_id) = following.cluster_id() else { return };
        self.sources.history.follow_cluster(cluster_id);
        let is_first = self.unacknowledged.is_none() && !self.discovery.received.initialized();
        if is_first && self.was_restored_from_other_than(cluster_id) {
            for id in Vec::from_iter(self.state.expired().map(|(record, _)| record.id.clone())) {
                self.state.drop_expired(&id, "it is from the saved state of another cluster", now);
            }
        }
        self.merge_routes(now);
    }

    /// Returns the services in which `change` brings back an earlier registration of an id, which may have been draining.
    fn reverted_services(&self, change: &Change) -> Vec<String> {
        let Change::Reset { records, .. } = change else { return Vec::new() };
        let known: HashMap<_, _> = self.state.records().map(|it| (&it.id, it.incarnation)).collect();
        let reverted =
            records.iter().filter(|it| known.get(&it.id).is_some_and(|known| *known > it.incarnation));
        Vec::from_iter(BTreeSet::from_iter(reverted.map(|it| it.service.clone())))
    }

    pub(super) fn apply_change(&mut self, mut change: Change, now: Instant) {
        self.sources.prepare(&mut change);
        self.state.apply(change, now);
        self.merge_routes(now);
    }

    pub(super) fn apply_settings(&mut self, settings: flux_client::Settings) {
        let history_lost = self.participant.has_lost_history(Feed::Settings);
        if history_lost {
            self.internal.note_rollback(self.settings.cluster_id());
        }
        self.internal.note_settings(self.settings.cluster_id(), &settings);
        self.report_kept_internal();
        self.merge_routes(Instant::now());
        let (revision, deploys) = (settings.revision, discovery::deploys(&settings));
        if deploys != *self.state.deploys() {
            info!(revision, running = deploys.len(), "deploys changed");
            self.unsaved = true;
            self.state.set_deploys(deploys);
            self.report_tcp_deploys();
        }
        if history_lost {
            // The version on standby may be the only one that runs.
            let services = self.state.services_with_standby().cloned().collect();
            self.pauses.hold_after_rollback(services, &mut self.state, Instant::now());
        }
        let limits = discovery::request_limits(&settings);
        self.unsaved |= limits != *self.state.request_limits();
        self.state.set_request_limits(limits);
        let (previous, traffic) = (discovery::previous_traffic(&settings), discovery::traffic(settings));
        if traffic != *self.state.traffic() || previous != *self.state.previous_traffic() {
            info!(revision, services = traffic.len(), "traffic shares changed");
            self.unsaved = true;
        }
        self.state.set_traffic(traffic, revision);
        self.state.set_previous_traffic(previous);
    }

    /// Passes the changes of a table of the registry to the feature that follows it.
    pub(super) fn apply_table(&mut self, update: flux_client::tables::TableUpdate, now: Instant) {
        use flux_client::tables::Table::{
            Certificates, Claims, Deploys, Hosts, Orders, Pauses, Placements, Routes,
        };
        match update.position.table {
            Routes => self.apply_routes(update, now),
            Pauses => {
                let history_lost = self.participant.has_lost_history(Feed::Table(Pauses));
                let revision = self.participant.catalog_revision_at(Pauses);
                if self.pauses.apply(update, history_lost, revision, &mut self.state, &mut self.tables) {
                    self.save_before_acknowledging(now);
                }
            }
            Certificates | Claims | Deploys | Hosts | Orders | Placements => {}
        }
    }
}
