//! Notices that the disk of the data directory is not mounted yet. The node would otherwise take the bare mount point
//! for an empty directory, and either create a new cluster there or report that it has lost its data.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Fails if `dir` is empty or missing, and is on a file system that `/etc/fstab` mounts at boot but that is not mounted.
pub fn check_mounted(dir: &Path) -> anyhow::Result<()> {
    let (Ok(listed), Ok(mounted)) =
        (fs::read_to_string("/etc/fstab"), fs::read_to_string("/proc/self/mounts"))
    else {
        return Ok(());
    };
    match missing_mount(dir, &listed, &mounted) {
        Some(point) => anyhow::bail!(
            "the data directory {} is on {}, which is not mounted: mount it, or remove it from /etc/fstab",
            dir.display(),
            point.display()
        ),
        None => Ok(()),
    }
}

/// `listed` and `mounted` have the format of fstab(5).
fn missing_mount(dir: &Path, listed: &str, mounted: &str) -> Option<PathBuf> {
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return None;
    }
    let dir = resolve(dir);
    // Only the innermost mount point matters. It may be one that fstab does not list, such as a container's volume.
    let innermost = |table| mount_points(table).filter(|point| dir.starts_with(point)).max();
    // A chroot does not list its root as mounted.
    innermost(listed).filter(|wanted| wanted.parent().is_some() && Some(wanted) > innermost(mounted).as_ref())
}

fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (point, options) = (fields.nth(1)?, fields.nth(1).unwrap_or_default());
        let is_automatic = point.starts_with('/') && options.split(',').all(|option| option != "noauto");
        is_automatic.then(|| PathBuf::from(point.replace("\\040", " ")))
    })
}

/// Makes `path` absolute, and follows the symbolic links in the part of it that exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved =
        path.ancestors().find_map(|part| Some(part.canonicalize().ok()?.join(path.strip_prefix(part).ok()?)));
    resolved.unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_directory_needs_its_file_system() {
        let temporary = tempfile::tempdir().expect("a directory");
        let root = temporary.path().canonicalize().expect("it exists");
        fs::create_dir_all(root.join("the disk/used/sled")).expect("created");
        std::os::unix::fs::symlink("the disk", root.join("link")).expect("created");
        let line = |rest: &str| format!("/dev/vda / ext4 defaults\n/dev/vdb {}/{rest}\n", root.display());
        let (disk, other) = (line(r"the\040disk ext4 defaults,nofail 0 2"), line("the ext4 defaults"));
        let cases = [
            ("the disk/data", &disk, &other, true),
            ("link/data", &disk, &other, true),
            ("the disk/data", &disk, &disk, false),
            ("the disk/data", &disk, &line(r"the\040disk/data ext4 rw"), false),
            ("the disk/used", &disk, &other, false),
            ("the disk/data", &other, &String::new(), false),
            ("the disk/data", &line(r"the\040disk ext4 noauto"), &other, false),
            ("the disk/data", &disk.replace("/dev/vdb", "#/dev/vdb"), &other, false),
        ];
        for (dir, listed, mounted, is_missing) in cases {
            let found = missing_mount(&root.join(dir), listed, mounted);
            assert_eq!(found, is_missing.then(|| root.join("the disk")), "{dir}: {listed}{mounted}");
        }
    }
}
