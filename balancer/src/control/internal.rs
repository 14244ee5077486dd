//! Decides which services are internal, from the settings, the marks on instances and the cache.
//!
//! A service stops being internal only by later settings of the history in which it was. Neither a node that lags nor a
//! registry that has lost its data or was rolled back makes it public.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::{Instance, Settings, Update};
use flux_records::calls::CallSettings;
use flux_records::internal::{MARK_KEY, Mark};
use tracing::warn;

/// With this many services, those are forgotten that have neither the setting nor an instance.
const REMEMBERED_MAX: usize = 10_000;

/// The internal services, each with the latest evidence.
pub type Marks = BTreeMap<String, Mark>;

/// The settings of the internal services that have any.
pub type Calls = BTreeMap<String, CallSettings>;

#[derive(Default)]
pub struct InternalServices {
    marks: Marks,
    /// A service that the registry has lost keeps these too.
    calls: Calls,
    /// The position of the last settings.
    settings: Option<Mark>,
    has_changed: bool,
    /// The services that `take_kept_changes` has last returned as kept.
    kept: BTreeSet<String>,
}

impl InternalServices {
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    pub fn has_settings(&self) -> bool {
        self.settings.is_some()
    }

    /// Returns whether the services, their settings or their clusters have changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the services that have begun (`true`) or ceased to be internal by a setting that the registry has lost.
    pub fn take_kept_changes(&mut self) -> Vec<(String, bool)> {
        let Some(settings) = &self.settings else { return Vec::new() };
        let lost = self.marks.iter().filter(|(_, mark)| mark.cluster_id != settings.cluster_id);
        let kept: BTreeSet<String> = lost.map(|(service, _)| service.clone()).collect();
        let before = std::mem::replace(&mut self.kept, kept);
        let changed = before.symmetric_difference(&self.kept);
        changed.map(|service| (service.clone(), self.kept.contains(service))).collect()
    }

    pub fn restore(&mut self, marks: Marks, calls: Calls) {
        self.has_changed = !marks.is_empty();
        self.marks = marks;
        self.calls = calls;
    }

    /// Reads the marks of `update`. Call it before the instances are added.
    pub fn note_update(&mut self, update: &Update, has_instances: impl Fn(&str) -> bool) {
        if self.marks.len() >= REMEMBERED_MAX && !matches!(update, Update::Progress { .. }) {
            let before = self.marks.len();
            self.marks
                .retain(|service, mark| self.settings.as_ref() == Some(&*mark) || has_instances(service));
            self.has_changed |= self.marks.len() < before;
        }
        super::discovery::put_instances(update).for_each(|instance| self.note_instance(instance));
    }

    fn note_instance(&mut self, instance: &Instance) {
        let Some(mark) = instance.metadata.get(MARK_KEY).and_then(|text| Mark::parse(text)) else { return };
        if !self.settings.as_ref().is_some_and(|settings| mark.is_reached_by(settings)) {
            self.note(&instance.service, mark);
        }
    }

    /// Records that the next settings of `cluster_id` do not continue the earlier ones.
    pub fn note_rollback(&mut self, cluster_id: &str) {
        for mark in self.marks.values_mut().filter(|mark| mark.cluster_id == cluster_id) {
            *mark = Mark::lost(cluster_id);
            self.has_changed = true;
        }
        self.settings = None;
    }

    pub fn note_settings(&mut self, cluster_id: &str, settings: &Settings) {
        let now = Mark { cluster_id: cluster_id.to_owned(), revision: settings.revision };
        let (before, is_set) =
            (self.marks.len(), |name: &str| settings.services.get(name).is_some_and(|of| of.internal));
        self.marks.retain(|service, mark| is_set(service) || !mark.is_reached_by(&now));
        self.has_changed |= self.marks.len() < before;
        settings.services.keys().filter(|name| is_set(name)).for_each(|name| self.note(name, now.clone()));
        self.note_calls(settings);
        if self.settings.replace(now).is_none_or(|last| last.cluster_id != cluster_id) {
            for (service, _) in self.marks.iter().filter(|(_, mark)| mark.cluster_id != cluster_id) {
                warn!(
                    service,
                    "the registry has lost the setting `internal`; the service stays internal here"
                );
            }
        }
    }

    fn note_calls(&mut self, settings: &Settings) {
        let set = settings.services.iter().filter(|(_, of)| of.internal);
        let mut calls: Calls = set.map(|(name, of)| (name.clone(), of.calls.clone())).collect();
        let ports: BTreeSet<u16> = calls.values().map(|of| of.tcp_port).collect();
        for (name, kept) in self.calls.iter().filter(|(name, _)| self.marks.contains_key(*name)) {
            let tcp_port = if ports.contains(&kept.tcp_port) { 0 } else { kept.tcp_port };
            calls.entry(name.clone()).or_insert_with(|| CallSettings { tcp_port, ..kept.clone() });
        }
        calls.retain(|_, of| !of.is_default());
        self.has_changed |= calls != self.calls;
        self.calls = calls;
    }

    fn note(&mut self, service: &str, mark: Mark) {
        let known = self.marks.get(service);
        self.has_changed |= known.is_none_or(|known| known.cluster_id != mark.cluster_id);
        if !known.is_some_and(|known| mark.is_reached_by(known)) {
            self.marks.insert(service.to_owned(), mark);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_setting_is_reported_until_it_is_stored_again() {
        let (mut services, mut on) = (InternalServices::default(), Settings::default());
        on.services.entry("pay".to_owned()).or_default().internal = true;
        services.note_settings("a", &on);
        assert!(services.take_kept_changes().is_empty());
        services.note_rollback("a");
        services.note_settings("a", &Settings::default());
        assert_eq!(services.take_kept_changes(), [("pay".to_owned(), true)]);
        services.note_settings("a", &on);
        assert_eq!(services.take_kept_changes(), [("pay".to_owned(), false)]);
    }

    /// A step is settings in which the service is `on` or `off`, an `instance` with a mark, or a `rollback`.
    #[test]
    fn only_later_settings_of_the_same_cluster_make_a_service_public() {
        for (steps, is_internal) in [
            ("instance=a:2", true),
            ("instance=a:2 off=a:1", true),
            ("instance=a:2 off=a:3", false),
            ("off=a:3 instance=a:2", false),
            ("on=a:1 instance=a:4 on=a:2 off=a:3", true),
            ("on=a:2 off=b:9", true),
            ("off=b:9 instance=a:2", true),
            ("on=a:2 on=b:1 off=b:2", false),
            ("on=a:2 rollback=a off=a:9", true),
            ("on=a:2 rollback=a on=a:1 off=a:2", false),
        ] {
            let mut services = InternalServices::default();
            for (kind, text) in steps.split(' ').filter_map(|step| step.split_once('=')) {
                if kind == "instance" {
                    let mut instance = Instance::new("pay", "127.0.0.1", 1);
                    instance.metadata.insert(MARK_KEY.to_owned(), text.to_owned());
                    services.note_instance(&instance);
                } else if kind == "rollback" {
                    services.note_rollback(text);
                } else {
                    let (mark, mut settings) = (Mark::parse(text).unwrap(), Settings::default());
                    settings.revision = mark.revision;
                    settings.services.entry("pay".to_owned()).or_default().internal = kind == "on";
                    services.note_settings(&mark.cluster_id, &settings);
                }
            }
            assert_eq!(services.marks().contains_key("pay"), is_internal, "{steps}");
        }
    }
}
