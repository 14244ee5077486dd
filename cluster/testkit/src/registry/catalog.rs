//! The instances of the fake registry, and a record of the writes that it received.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use proto::registry::v1 as wire;
use tokio::sync::watch;

use super::deploys::Deploys;
use super::tables::Tables;

/// The state shared by all nodes of one fake registry.
#[derive(Clone)]
pub struct Catalog {
    state: Arc<Mutex<Records>>,
    pub(super) revision: watch::Sender<u64>,
    deploys: Arc<Deploys>,
    tables: Arc<Tables>,
}

#[derive(Default)]
pub(super) struct Records {
    pub cluster_id: String,
    pub instances: BTreeMap<String, wire::Instance>,
    pub history: Vec<wire::Event>,
    log: Vec<String>,
    pub idempotency_keys: Vec<(String, u64)>,
    pub reasons: Vec<String>,
}

impl Catalog {
    /// Returns an empty catalog.
    pub fn new(cluster_id: &str) -> Catalog {
        let state = Records { cluster_id: cluster_id.to_owned(), ..Records::default() };
        Catalog {
            state: Arc::new(Mutex::new(state)),
            revision: watch::Sender::new(0),
            deploys: Arc::default(),
            tables: Arc::default(),
        }
    }

    /// Returns the tables, and what the participant has reported about them.
    pub fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Records> {
        self.state.lock().expect("no test panics while it holds the catalog")
    }

    /// Returns the revision of the last change.
    pub fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    /// Returns the ids of the instances, in order.
    pub fn ids(&self) -> Vec<String> {
        self.lock().instances.keys().cloned().collect()
    }

    /// Returns the applied writes, such as `register ID`.
    pub fn log(&self) -> Vec<String> {
        self.lock().log.clone()
    }

    /// Returns the key of every write received, whether or not it was applied.
    pub fn idempotency_keys(&self) -> Vec<(String, u64)> {
        self.lock().idempotency_keys.clone()
    }

    /// Returns the `why` field of each pipeline write.
    pub fn reasons(&self) -> Vec<String> {
        self.lock().reasons.clone()
    }

    /// Registers `id` in the service `pay`, bypassing the API.
    pub fn put(&self, id: &str) -> u64 {
        let instance = wire::Instance { id: id.into(), service: "pay".into(), ..Default::default() };
        self.store(instance, false).reg_rev
    }

    /// Registers `pay-1` to `pay-5`.
    pub fn put_five(&self) {
        for n in 1..=5 {
            self.put(&format!("pay-{n}"));
        }
    }

    /// Expires the lease of `id`.
    pub fn expire(&self, id: &str) {
        self.remove(id, wire::event::Kind::Expire);
    }

    /// Stores an instance in the JSON form of the API. An update keeps the registration revision of an existing one.
    pub fn put_json(&self, instance: serde_json::Value, is_update: bool) {
        self.store(serde_json::from_value(instance).expect("an instance"), is_update);
    }

    /// Deregisters `id`.
    pub fn delete(&self, id: &str) {
        self.remove(id, wire::event::Kind::Delete);
    }

    /// Clears the catalog and changes the cluster id, as if the registry had lost its disks.
    pub fn lose_everything(&self) {
        let mut records = self.lock();
        *records = Records { cluster_id: format!("{}-new", records.cluster_id), ..Records::default() };
        self.revision.send_replace(1);
    }

    /// Returns the roster and the service settings.
    pub fn deploys(&self) -> &Deploys {
        &self.deploys
    }

    pub(super) fn store(&self, mut instance: wire::Instance, is_update: bool) -> wire::Instance {
        self.commit(|records, revision| {
            let kept = records.instances.get(&instance.id).filter(|_| is_update);
            (instance.reg_rev, instance.mod_rev) = (kept.map_or(revision, |kept| kept.reg_rev), revision);
            records.log.push(format!("register {}", instance.id));
            records.instances.insert(instance.id.clone(), instance.clone());
            Some((wire::event::Kind::Put, instance.clone()))
        });
        instance
    }

    pub(super) fn set_status(&self, request: &wire::SetStatusRequest) -> Option<wire::Instance> {
        self.commit(|records, revision| {
            let instance = records.instances.get_mut(&request.id)?;
            instance.status = request.status;
            instance.mod_rev = revision;
            let instance = instance.clone();
            let status = instance.status().as_str_name().to_lowercase();
            records.log.push(format!("{status} {}", request.id));
            Some((wire::event::Kind::Put, instance))
        })
    }

    pub(super) fn remove(&self, id: &str, kind: wire::event::Kind) -> Option<wire::Instance> {
        self.commit(|records, _| {
            let gone = records.instances.remove(id)?;
            records.log.push(format!("{} {id}", kind.as_str_name().to_lowercase()));
            Some((kind, gone))
        })
    }

    /// Applies one change at the next revision, if there is a change to apply.
    fn commit(
        &self,
        change: impl FnOnce(&mut Records, u64) -> Option<(wire::event::Kind, wire::Instance)>,
    ) -> Option<wire::Instance> {
        let mut records = self.lock();
        let revision = self.revision() + 1;
        let (kind, instance) = change(&mut records, revision)?;
        records.history.push(wire::Event {
            revision,
            kind: kind.into(),
            instance: Some(instance.clone()),
            cause: None,
        });
        self.revision.send_replace(revision);
        Some(instance)
    }
}
