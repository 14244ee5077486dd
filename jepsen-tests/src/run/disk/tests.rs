use super::*;

#[tokio::test]
async fn freed_space_survives_power_cut() {
    if !nix::unistd::geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "mounting a disk image requires root");
        return eprintln!("NOT RUN: mounting a disk image requires root");
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let made = Disk::make(Fs::Ext4, dir.path(), "room", dir.path().join("disk")).await;
    let disk = made.expect("a disk");
    disk.fill(0).and_then(|()| Ok(disk.sync()?)).expect("fill the disk");
    disk.empty().expect("free the space");
    disk.cut().expect("cut the power");
    disk.restore().await.expect("remount the disk");
    assert!(!disk.at.join(FILLER).exists());
}
