//! Decides when the control task saves its state, and restores that state at startup.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

use super::Control;
use super::record::Change;
use super::state::SavedVacancy;
use super::store::{Saved, Store};

/// The delay after a failed save. A full disk usually stays full for a while.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The pause after a save, as a multiple of its duration. It keeps a large, busy catalog from saturating the disk.
const SAVE_PAUSE_FACTOR: u32 = 100;

/// The maximum of that pause. A balancer that crashes while the registry is down loses the changes made in it.
const SAVE_PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long an upgrade, or the acknowledgement of a pause or an internal service, waits for its save. The disk may hang.
const URGENT_SAVE_WAIT: Duration = Duration::from_secs(2);

/// Lets another task have the catalog saved without the usual pause.
#[derive(Clone)]
pub struct SaveRequests(pub(super) mpsc::Sender<oneshot::Sender<()>>);

impl SaveRequests {
    /// Returns whether the catalog on disk is current, or there is none to save. The wait is limited.
    pub async fn save(&self) -> bool {
        let (waiter, saved) = oneshot::channel();
        self.0.try_send(waiter).is_ok() && tokio::time::timeout(URGENT_SAVE_WAIT, saved).await == Ok(Ok(()))
    }
}

impl Control {
    /// Notes a change without which a balancer that restarts without the registry would serve a closed service.
    pub(super) fn save_before_acknowledging(&mut self, now: Instant) {
        self.save_soon();
        if self.can_save() {
            self.awaits_save_until.get_or_insert(now + URGENT_SAVE_WAIT);
        }
    }

    /// Notes a change that is saved without the usual pause.
    pub(super) fn save_soon(&mut self) {
        self.unsaved = true;
        self.is_save_urgent = true;
    }

    /// Only the registry's catalog is saved. Saving a restored one again would hide its age.
    pub(super) fn can_save(&self) -> bool {
        self.store.is_some() && self.discovery.received.initialized()
    }

    pub(super) fn save(&mut self) {
        let may = self.can_save()
            && (self.unsaved || self.participant.learned_members() != self.saved_members)
            && self.saving.is_empty()
            && (self.is_save_urgent || self.next_save <= Instant::now());
        let Some(store) = self.store.as_ref().filter(|_| may) else { return };
        self.unsaved = false;
        self.is_save_urgent = false;
        let mut saved = Saved::new(self.state.revision(), self.state.records().cloned().collect());
        saved.traffic = self.state.traffic().clone();
        saved.previous_traffic = self.state.previous_traffic().clone();
        saved.deploys = self.state.deploys().clone();
        saved.set_internal(self.internal.marks().clone());
        saved.calls = self.internal.calls().clone();
        saved.request_limits = self.state.request_limits().clone();
        saved.pauses = self.pauses.rows().clone();
        saved.addresses = self.state.hosts().known();
        saved.following = self.participant.following(self.position.clone().unwrap_or_default().history);
        saved.routes = Some(self.sources.rows().clone());
        self.saved_members.clone_from(&saved.following.members);
        saved.withheld_routes = self.sources.withheld.clone();
        if self.sources.has_default_pool() {
            saved.routed = self.sources.history.services().clone();
        }
        let wall_time = |at: Instant| SystemTime::now() - at.elapsed();
        saved.expired = self.state.expired().map(|(record, at)| (record.id.clone(), wall_time(at))).collect();
        saved.vacancies = self.state.saved_vacancies(Instant::now());
        let (store, waiter) = (store.clone(), self.save_waiter.take());
        self.saving.spawn_blocking(move || {
            let begun = Instant::now();
            if let Err(error) = store.save(&saved) {
                warn!(%error, "cannot save the endpoints; they will be missing after a restart without a registry");
                return None;
            }
            let _ = waiter.map(|waiter| waiter.send(()));
            Some(begun.elapsed())
        });
    }

    /// Schedules the next save after one has finished. `took` is `None` if it failed.
    pub(super) fn saved(&mut self, took: Option<Duration>, now: Instant) {
        self.unsaved |= took.is_none();
        self.awaits_save_until.take_if(|_| !self.is_save_urgent);
        self.next_save =
            now + took.map_or(SAVE_RETRY_DELAY, |took| (took * SAVE_PAUSE_FACTOR).min(SAVE_PAUSE_MAX));
    }

    /// Whether the first step replaces a state from disk of a cluster other than `cluster_id`, as after the registry was wiped.
    pub(super) fn replaces_state_of_other_than(&self, cluster_id: &str) -> bool {
        self.position.is_none()
            && self.restored_cluster.as_ref().is_some_and(|restored| restored != cluster_id)
    }

    pub(super) fn restore(&mut self) {
        let mut loaded = self.store.as_ref().map(Store::load);
        if let Some(Ok(Some(saved))) = &mut loaded {
            self.restored_cluster = saved.following.cluster_id().map(str::to_owned);
            self.restore_routes(&saved.routes.take().unwrap_or_default());
            self.sources.history.restore(std::mem::take(&mut saved.routed));
            self.participant.resume(std::mem::take(&mut saved.following));
            self.sources.withheld = std::mem::take(&mut saved.withheld_routes);
            self.internal.restore(std::mem::take(&mut saved.internal), std::mem::take(&mut saved.calls));
            self.pauses.restore(std::mem::take(&mut saved.pauses), &mut self.state);
        }
        match loaded {
            Some(Ok(Some(saved))) if !saved.records.is_empty() => {
                info!(
                    revision = saved.revision,
                    instances = saved.records.len(),
                    "catalog restored from disk"
                );
                let age = saved.age();
                let records = saved.records.into_iter().map(Arc::unwrap_or_clone).collect();
                let reset = Change::Reset { revision: saved.revision, records };
                self.apply_change(reset, Instant::now());
                // The saved records are no news, so none of them may end a vacancy.
                self.restore_vacancies(saved.vacancies);
                self.state.set_traffic(saved.traffic, 0);
                self.state.set_previous_traffic(saved.previous_traffic);
                self.state.set_deploys(saved.deploys);
                self.state.set_request_limits(saved.request_limits);
                self.state.hosts().restore(saved.addresses);
                for (id, at) in saved.expired {
                    let (now, age) = (Instant::now(), at.elapsed().unwrap_or_default());
                    self.state.keep_expired(&id, now.checked_sub(age).unwrap_or(now));
                }
                self.publish();
                let _ = self.discovery.restored.set((Instant::now(), age));
            }
            Some(Err(error)) => warn!(%error, "cannot read the saved endpoints; starting without them"),
            Some(Ok(Some(saved))) => self.restore_vacancies(saved.vacancies),
            Some(Ok(None)) | None => {}
        }
    }

    fn restore_vacancies(&mut self, vacancies: Vec<SavedVacancy>) {
        for mut vacancy in vacancies {
            self.sources.read_tags(&mut vacancy.record);
            self.state.restore_vacancy(vacancy, Instant::now());
        }
        self.merge_routes(Instant::now());
    }
}
