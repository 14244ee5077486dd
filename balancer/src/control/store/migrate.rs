//! Converts the cache files that earlier releases have written.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use flux_records::drain::HostDrain;

use super::RouteRows;
use crate::control::record::Record;
use crate::pool::Protocol;

/// Gives the cache at `path` and its helper files the permissions `mode`. Releases up to 0.1.6 left them readable by all users.
pub(super) fn make_private(path: &Path, mode: u32) {
    for path in ["json", "json.partial", "lock"].map(|extension| path.with_extension(extension)) {
        if path.symlink_metadata().is_ok_and(|found| found.is_file())
            && let Err(error) = std::fs::set_permissions(&path, Permissions::from_mode(mode))
        {
            tracing::warn!(%error, file = %path.display(), "cannot make a state file private");
        }
    }
}

/// For a file without `protocols_are_named`, which has `http1` for each instance that specifies no protocol.
pub(super) fn clear_default_protocols(records: &mut [Arc<Record>]) {
    for record in records.iter_mut().filter(|record| record.protocol == Some(Protocol::Http1)) {
        Arc::make_mut(record).protocol = None;
    }
}

/// Release 0.1.5 saves the mark of a host between two copies as if it were the pause of another service.
pub(super) fn drop_gaps(pauses: &mut BTreeMap<String, String>) {
    pauses.retain(|key, _| HostDrain::host_of(key).is_some() || !key.ends_with("\tgap"));
}

/// Releases up to 0.1.6 save the stored routes in a file of their own. It is read until the cache has the `routes`.
pub(super) fn take_over_routes(routes: &mut Option<RouteRows>, path: &Path) {
    #[derive(serde::Deserialize)]
    struct RoutesFile {
        routes: RouteRows,
    }

    if routes.is_some() {
        // It usually does not exist.
        let _ = std::fs::remove_file(path);
        return;
    }
    match std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice::<RoutesFile>(&bytes)?)) {
        Ok(file) => *routes = Some(file.routes),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "cannot read the saved routes; starting without them"),
    }
}
