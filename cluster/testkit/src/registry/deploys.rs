//! The fake registry's roster and service settings. It records what one balancer acknowledges.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use proto::registry::v1 as wire;
use serde_json::{Value, json};

/// The roster and the service settings.
#[derive(Default)]
pub struct Deploys(Mutex<Roster>);

/// What the registry knows of its one participant.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// The name of the balancer, while it is on the roster.
    pub name: Option<String>,
    /// The acknowledged catalog revision.
    pub revision: u64,
    /// The acknowledged settings revision.
    pub settings_revision: u64,
    /// `KIND: reason` by instance id.
    pub obstacles: BTreeMap<String, String>,
    /// Each entry that a test has set. The last one applies, and their number is the settings revision.
    pub(super) settings: Vec<wire::SettingsEntry>,
}

impl Deploys {
    /// Locks the roster.
    pub fn roster(&self) -> MutexGuard<'_, Roster> {
        self.0.lock().expect("no test panics while it holds the roster")
    }

    /// Sets the shares of the service `web`, and returns the settings revision.
    pub fn set_traffic(&self, shares: Value) -> u64 {
        self.set_deploy(json!({"service": "web", "traffic": shares}))
    }

    /// Sets the settings of a service, which may include a deploy, and returns the settings revision.
    pub fn set_deploy(&self, settings: Value) -> u64 {
        let mut roster = self.roster();
        roster.settings.push(serde_json::from_value(settings).expect("a settings entry"));
        roster.settings.len() as u64
    }
}

impl Roster {
    pub(super) fn acknowledge(&mut self, request: wire::AcknowledgeRequest) {
        (self.revision, self.settings_revision) = (request.revision, request.settings_revision);
        self.obstacles.retain(|id, _| request.base_seq != 0 && !request.cleared.contains(id));
        for obstacle in request.obstacles {
            let description = format!("{}: {}", obstacle.kind().as_str_name(), obstacle.reason);
            self.obstacles.insert(obstacle.instance_id, description);
        }
    }
}
