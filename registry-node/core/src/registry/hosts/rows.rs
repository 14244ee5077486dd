//! The records in the table `hosts`, which are JSON.

use proto::registry::v1 as pb;
use registry_catalog::{
    Catalog,
    tables::{RowWrite, Table},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The key of the [`ClusterRow`].
pub const CLUSTER: &str = "cluster";
/// The prefix of a [`HostRow`], which the host's name follows.
pub const HOST: &str = flux_records::HOST_PREFIX;
/// The prefix of an [`InvitationRow`], which the invitation's id follows.
pub const INVITATION: &str = "invitation/";
/// The prefix of an invitation's encrypted settings, which are stored as they are.
pub const SEALED: &str = "sealed/";
/// The key of the public key for backups, which is a string.
pub const BACKUP_KEY: &str = "backup-key";
/// The key of the public keys that rotations have retired, which are a list of strings with the oldest first.
pub const RETIRED_BACKUP_KEYS: &str = "backup-key/retired";
/// The prefix of a [`BackupRow`], which the host's name follows.
pub const BACKUP: &str = "backup/";

pub const NODE: &str = "node";
pub const BALANCER: &str = "balancer";
pub const SERVICES: &str = "services";
/// A balancer with only an internal listener.
pub const INTERNAL: &str = "internal";
/// The default roles, in the order in which they are shown.
pub const ROLES: [&str; 3] = [NODE, BALANCER, SERVICES];

/// Exists once the seed is stored.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterRow {
    /// The number of hosts that have joined. Every join changes it, so two cannot take the same address or node id.
    pub joins: u64,
    /// The highest node id that a host was given.
    pub last_node_id: u64,
    /// Whether a new balancer needs the sealing key.
    pub automatic_certificates: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostRow {
    pub host: pb::Host,
    /// The hash of the host's token.
    pub token_sha256: String,
    /// The cluster that admitted it. A recovered or rebuilt cluster has another id. Release 0.1.2 stored none.
    pub cluster_id: String,
    /// The identity that created its invitation.
    pub invited_by: Option<String>,
    /// Whether an operator has removed its balancer from the roster, and none has joined since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_balancer_removed: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InvitationRow {
    pub invitation: pb::Invitation,
    /// The hash of the secret.
    pub sha256: String,
    pub revoked: bool,
    /// The hash of the token that created it. Release 0.1.2 stored none.
    pub creator_sha256: Option<String>,
    /// The host on which the secret was made.
    pub made_on: Option<String>,
}

impl InvitationRow {
    /// Returns whether `host` has seen the secret.
    pub fn is_known_to(&self, host: &pb::Host) -> bool {
        self.invitation.id == host.invitation || self.made_on.as_ref() == Some(&host.name)
    }

    /// Describes why no further host can use the invitation at Unix time `now_ms`.
    pub fn obstacle(&self, now_ms: u64) -> Option<&'static str> {
        if self.revoked {
            Some("has been revoked")
        } else if self.invitation.used >= self.invitation.uses {
            Some("has already been used")
        } else {
            (now_ms >= self.invitation.expires_at_ms).then_some("has expired")
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupRow {
    /// The Unix time of the last success, or 0.
    pub saved_at_ms: u64,
    /// Whether an attempt has failed since then.
    pub failed: bool,
}

/// Returns whether `roles` include `role`.
pub fn has(roles: &[String], role: &str) -> bool {
    roles.iter().any(|own| own == role)
}

/// Returns a record and its `mod_rev`.
pub fn get<T: DeserializeOwned>(catalog: &Catalog, key: &str) -> Option<(T, u64)> {
    let row = catalog.table(Table::Hosts).get(key)?;
    Some((serde_json::from_slice(&row.value).ok()?, row.mod_rev))
}

/// Returns the records of one kind, in key order.
pub fn all<'a, T: DeserializeOwned>(catalog: &'a Catalog, prefix: &'a str) -> impl Iterator<Item = T> {
    catalog
        .table(Table::Hosts)
        .with_prefix(prefix)
        .filter_map(|(_, row)| serde_json::from_slice(&row.value).ok())
}

/// Returns a write that needs the record to be at `mod_rev`, where 0 means absent.
pub fn put(key: impl Into<String>, record: &impl Serialize, mod_rev: u64) -> RowWrite {
    let key: String = key.into();
    RowWrite::put(key, serde_json::to_vec(record).expect("a record is valid JSON")).expecting(mod_rev)
}
