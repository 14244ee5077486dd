//! Keeps Podman's containers in the control group of the service's unit. Podman would otherwise give each a scope of its
//! own, which systemd stops at the start of a shutdown, before the supervisor has drained it.
//!
//! With `--cgroups=split`, Podman moves all processes of its group one level down. The supervisor therefore enters a new group
//! for each container, or it would sink a level with every deploy.

use std::fs;
use std::path::Path;

const HIERARCHY: &str = "/sys/fs/cgroup";

/// Moves this process to the group `name` below its unit's, and removes the groups of containers that have ended. Returns
/// false if it does not run in a service's unit, as with `registryctl exec`.
pub(super) fn enter(name: &str) -> bool {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let is_unit =
        |path: &&Path| path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"flux-run@"));
    let mut own = groups.lines().filter_map(|line| line.split_once(":/")).map(|(_, path)| Path::new(path));
    let Some(unit) = own.find_map(|path| path.ancestors().find(is_unit)) else { return false };
    // The directory exists only with cgroup v2. Podman reports what it cannot do without the move.
    let unit = Path::new(HIERARCHY).join(unit);
    if fs::create_dir(unit.join(name)).is_ok() && fs::write(unit.join(name).join("cgroup.procs"), "0").is_ok()
    {
        let entries = fs::read_dir(&unit).into_iter().flatten().flatten();
        entries
            .filter(|it| it.file_name().as_encoded_bytes().starts_with(b"flux-"))
            .for_each(|it| remove_unused(&it.path()));
    }
    true
}

fn remove_unused(group: &Path) {
    if fs::read_to_string(group.join("cgroup.events")).is_ok_and(|events| events.contains("populated 0")) {
        fs::read_dir(group).into_iter().flatten().flatten().for_each(|child| remove_unused(&child.path()));
        let _ = fs::remove_dir(group); // the next container's start tries again
    }
}
