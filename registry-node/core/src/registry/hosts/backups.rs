//! The public key of the hosts' backups, and the result of each host's last one.

use proto::registry::v1 as pb;
use registry_catalog::{Catalog, Invalid};

use super::{
    refused,
    rows::{self, BACKUP, BACKUP_KEY, BackupRow, HOST, HostRow, NODE, RETIRED_BACKUP_KEYS, has},
};
use crate::{
    access::{self, Need},
    registry::{Answer, Caller, Error, Registry},
};

/// The length of an X25519 recipient in the age format.
const KEY_BYTES: usize = 62;
/// The number of retired keys that the cluster remembers.
const RETIRED_KEYS_MAX: usize = 64;

impl Registry {
    /// Records the result of the calling host's backup, and returns the public key. The first key that a node offers stays
    /// until a node rotates it, or has made a backup with another that is not retired.
    pub async fn report_backup(
        &self,
        request: &pb::ReportBackupRequest,
        caller: Caller,
    ) -> Result<Answer<pb::ReportBackupResponse>, Error> {
        let core = self.authorize("report_backup", Need::Authenticated)?;
        let (host, offered) = (self.calling_host(core).await?.host, &request.public_key);
        if !offered.is_empty() && !has(&host.roles, NODE) {
            return Err(refused("only a host with a node may set the backup key".into()));
        }
        let is_key = offered.len() == KEY_BYTES
            && offered.starts_with("age1")
            && offered.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if (request.rotates || !offered.is_empty()) && !is_key {
            return Err(Invalid::new("public_key", "is not a public key in the age format").into());
        }
        let (name, now_ms) = (format!("{BACKUP}{}", host.name), access::now_ms());
        let decide = |catalog: &Catalog| {
            let (mut key, key_rev) = rows::get::<String>(catalog, BACKUP_KEY).unwrap_or_default();
            let mut writes = Vec::new();
            let (mut retired, retired_rev) =
                rows::get::<Vec<String>>(catalog, RETIRED_BACKUP_KEYS).unwrap_or_default();
            let is_new = !offered.is_empty() && *offered != key && !retired.contains(offered);
            if is_new && request.rotates && !key.is_empty() {
                retired.push(key.clone());
                retired.drain(..retired.len().saturating_sub(RETIRED_KEYS_MAX));
                writes.push(rows::put(RETIRED_BACKUP_KEYS, &retired, retired_rev));
            }
            if is_new && (key.is_empty() || request.rotates || request.succeeded == Some(true)) {
                writes.push(rows::put(BACKUP_KEY, offered, key_rev));
                key.clone_from(offered);
            }
            if let Some(succeeded) = request.succeeded {
                let (old, mod_rev) = rows::get::<BackupRow>(catalog, &name).unwrap_or_default();
                let saved_at_ms = if succeeded { now_ms } else { old.saved_at_ms };
                writes.push(rows::put(
                    name.as_str(),
                    &BackupRow { saved_at_ms, failed: !succeeded },
                    mod_rev,
                ));
            }
            Ok(((key, retired), writes))
        };
        let mut response = pb::ReportBackupResponse::default();
        let (key, retired) = self.update_hosts(core, "report_backup", &caller, decide).await?;
        response.public_key = key;
        response.retired_keys = retired;
        response.host = Some(host.clone());
        Ok(core.answer(response))
    }

    /// Returns each host's name, the Unix time in milliseconds of its last backup or else of its join, and whether its last
    /// attempt failed.
    pub fn host_backups(&self) -> Vec<(String, u64, bool)> {
        let Ok(core) = self.authorize("metrics", Need::Monitor) else { return Vec::new() };
        core.watchable.read(|catalog| {
            let state = |HostRow { host, .. }| {
                let (row, _) =
                    rows::get::<BackupRow>(catalog, &format!("{BACKUP}{}", host.name)).unwrap_or_default();
                (host.name, row.saved_at_ms.max(host.joined_at_ms), row.failed)
            };
            rows::all::<HostRow>(catalog, HOST).map(state).collect()
        })
    }
}
