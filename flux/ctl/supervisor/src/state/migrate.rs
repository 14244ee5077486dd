//! Reads what earlier releases have left in the state directory.
//!
//! | File | Written by | Contents |
//! |---|---|---|
//! | `SERVICE.slots` | 0.1.5 and earlier | A [`SavedOrder`] in each slot |
//! | `SERVICE.volumes` | 0.1.4 to 0.1.6 | The [`AdoptedVolume`]s |

use flux_client::{Instance, Status};
use flux_records::drain::{MAINTENANCE_KEY, MaintenanceOwner};
use serde::{Deserialize, Serialize};

/// The ending of the file that lists the [`AdoptedVolume`]s.
pub(crate) const VOLUMES_FILE: &str = "volumes";

/// An operator's order that a supervisor has saved, because the registry did not store it yet. The slot's next
/// registration hands it to the registry.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedOrder {
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    weight: Option<u32>,
    /// Whether the status is known to be the instance's own. Release 0.1.4 also saved the maintenance of a drained host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_own_status: bool,
}

impl SavedOrder {
    /// Gives `instance` the saved status and weight. The registry stores their difference from the slot's label as an order.
    pub fn apply(&self, instance: &mut Instance) {
        let mut all = [Status::Up, Status::Draining, Status::Maintenance].into_iter();
        let status = all.find(|status| self.status.as_deref() == Some(status.as_str()));
        instance.status = status.unwrap_or(instance.status);
        instance.weight = self.weight.unwrap_or(instance.weight);
        if status == Some(Status::Maintenance) && self.is_own_status {
            instance
                .metadata
                .insert(MAINTENANCE_KEY.to_owned(), MaintenanceOwner::Operator.label().to_owned());
        }
    }

    /// Applies a requested stop, which ends a drain. The rest lasts if the service `is_installed`.
    pub fn close(&mut self, is_installed: bool) {
        self.status.take_if(|status| !is_installed || *status != Status::Maintenance.as_str());
        self.weight.take_if(|_| !is_installed);
    }
}

/// A volume that a supervisor of 0.1.3 or earlier has left anonymous. It keeps its random name, because the engines cannot
/// rename a volume.
#[derive(Deserialize)]
pub(crate) struct AdoptedVolume {
    pub slot: u32,
    pub target: String,
    pub name: String,
}
