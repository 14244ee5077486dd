//! Applies the steps of the registry's feed.

use std::time::Instant;

use failpoints::Bug;
use flux_client::internal::Step;
use tracing::info;

use super::record::Change;
use super::{Control, discovery};

impl Control {
    /// Applies a step as a whole. No table is published in between, so the workers have only states that the registry had.
    pub(super) fn apply_step(&mut self, step: Step, now: Instant) {
        let Step { position, history_lost, instances, settings, routes, pauses } = step;
        let is_left_out =
            failpoints::is(Bug::StepAppliedInPart) && self.position.is_some() && !instances.is_empty();
        if let Some(settings) = settings.filter(|_| !is_left_out) {
            self.apply_settings(settings, &position.cluster_id, history_lost, now);
        }
        if let Some(update) = pauses
            && self.pauses.apply(update, &mut self.state, &mut self.pending_report)
        {
            self.save_before_acknowledging(now);
        }
        // The routes come before the instances, so that one which cannot be served keeps the new instances from being ready.
        if let Some(update) = routes {
            self.apply_routes(update, history_lost, now);
        }
        for update in instances {
            self.apply_instances(update, &position.cluster_id, now);
        }
        if self.position.replace(position).is_none() {
            self.announce_catalog();
        }
    }

    fn apply_instances(&mut self, update: flux_client::Update, cluster_id: &str, now: Instant) {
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
        self.apply_change(change, now);
        if is_reset {
            self.leave_other_clusters(cluster_id, now);
            let ids = self.state.expired().map(|(record, _)| (record.id.clone(), record.incarnation));
            self.withdrawn.abort_all();
            self.withdrawn
                .spawn(Box::pin(flux_client::internal::withdrawn(self.client.clone(), ids.collect())));
        }
    }

    /// Forgets what a new catalog has made obsolete, if it is from another cluster.
    fn leave_other_clusters(&mut self, cluster_id: &str, now: Instant) {
        self.sources.history.follow_cluster(cluster_id);
        if self.replaces_state_of_other_than(cluster_id) {
            for id in Vec::from_iter(self.state.expired().map(|(record, _)| record.id.clone())) {
                self.state.drop_expired(&id, "it is from the saved state of another cluster", now);
            }
        }
        self.merge_routes(now);
    }

    pub(super) fn apply_change(&mut self, mut change: Change, now: Instant) {
        self.sources.prepare(&mut change);
        self.state.apply(change, now);
        self.merge_routes(now);
    }

    fn apply_settings(
        &mut self,
        settings: flux_client::Settings,
        cluster_id: &str,
        history_lost: bool,
        now: Instant,
    ) {
        if history_lost {
            self.internal.note_rollback(cluster_id);
        }
        self.internal.note_settings(cluster_id, &settings);
        self.report_kept_internal();
        self.merge_routes(now);
        let (revision, deploys) = (settings.revision, discovery::deploys(&settings));
        if deploys != *self.state.deploys() {
            info!(revision, running = deploys.len(), "deploys changed");
            self.unsaved = true;
            self.state.set_deploys(deploys);
            self.report_tcp_deploys();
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
}
