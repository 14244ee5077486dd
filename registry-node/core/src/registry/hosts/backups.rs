//! The public key of the hosts' backups, and the result of each host's last one.

use proto::registry::v1 as pb;
use registry_catalog::{Catalog, Invalid};

use super::{
    refused,
    rows::{self, BACKUP, BACKUP_KEY, BackupRow, HOST, HostRow, NODE, has},
};
use crate::{
    access::{self, Need},
    registry::{Answer, Caller, Error, Registry},
};

/// The length of an X25519 recipient in the age format.
const KEY_BYTES: usize = 62;

impl Registry {
    /// Records the result of the calling host's backup, and returns the public key. The first key that a node offers stays
    /// until a node has made a backup with another.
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
        if !offered.is_empty() && !is_key {
            return Err(Invalid::new("public_key", "is not a public key in the age format").into());
        }
        let (name, now_ms) = (format!("{BACKUP}{}", host.name), access::now_ms());
        let decide = |catalog: &Catalog| {
            let (mut key, key_rev) = rows::get::<String>(catalog, BACKUP_KEY).unwrap_or_default();
            let mut writes = Vec::new();
            if !offered.is_empty() && *offered != key && (key.is_empty() || request.succeeded == Some(true)) {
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
            Ok((key, writes))
        };
        let mut response = pb::ReportBackupResponse::default();
        response.public_key = self.update_hosts(core, "report_backup", &caller, decide).await?;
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
