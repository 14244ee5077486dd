use std::process::Stdio;

use tokio::io::AsyncReadExt as _;

use super::*;

/// Returns `None` without root.
async fn disk_in(dir: &Path) -> Option<Disk> {
    if !nix::unistd::geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "mounting a disk image requires root");
        eprintln!("NOT RUN: mounting a disk image requires root");
        return None;
    }
    Some(Disk::make(Fs::Ext4, dir, "room", dir.join("disk")).await.expect("a disk"))
}

#[tokio::test]
async fn disk_is_restored_although_another_mount_namespace_has_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = disk_in(dir.path()).await else { return };
    let mut holder = Command::new("unshare");
    holder.args(["--mount", "sh", "-c", "echo; exec sleep 60"]).stdout(Stdio::piped()).kill_on_drop(true);
    let mut holder = holder.spawn().expect("unshare is installed");
    holder.stdout.take().expect("the stream is piped").read_u8().await.expect("the namespace exists");
    disk.self_test().await.expect("a restored disk");
}

#[tokio::test]
async fn freed_space_survives_power_cut() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = disk_in(dir.path()).await else { return };
    disk.fill(0).and_then(|()| Ok(disk.sync()?)).expect("fill the disk");
    disk.empty().expect("free the space");
    disk.cut().expect("cut the power");
    disk.restore().await.expect("remount the disk");
    assert!(!disk.at.join(FILLER).exists());
}
