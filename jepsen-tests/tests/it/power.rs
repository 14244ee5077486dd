//! Power-loss runs. Requires root.

use std::path::Path;

use nix::sys::signal::Signal;

use super::{Running, assert_all_gone, jepsen};

/// Takes a few seconds. The first run is killed. The second unmounts the leftover disk, and its own on SIGTERM.
#[test]
fn power_cuts_unmount_leftover_and_own_disks() {
    if !nix::unistd::geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "power cuts require root");
        eprintln!("NOT RUN: power cuts require root");
        return;
    }
    let home = tempfile::tempdir().expect("a temporary directory");
    let home = home.path().canonicalize().expect("the path exists");
    let (killed, interrupted) = (home.join("killed"), home.join("told"));
    drop(cutting(&killed));
    assert_eq!(mounts_below(&killed), 1, "a killed run leaves its disk mounted");

    let run = cutting(&interrupted);
    assert_eq!((mounts_below(&killed), mounts_below(&interrupted)), (0, 1));
    let output = run.interrupt(Signal::SIGTERM);
    assert!(output.contains("FAILED: interrupted"), "{output}");
    let page = interrupted.join("report.html");
    assert!(page.exists() && output.contains(&format!("page: {}", page.display())), "{output}");
    assert_eq!(mounts_below(&interrupted), 0, "the run must unmount its disk");
    assert_all_gone(&interrupted);
}

/// Starts a single-node power-loss run in `dir`. With this seed the first cut waits for 191 writes, so the disk is
/// still mounted on return.
fn cutting(dir: &Path) -> Running {
    let mut run = jepsen();
    run.args(["power-cuts", "--seed", "5", "--cycles", "15", "--nodes", "1", "--fs", "ext4", "--dir"])
        .arg(dir);
    Running::begin(&mut run, |_| dir.join("ledger-rig-1-ext4-1.jsonl").exists())
}

fn mounts_below(dir: &Path) -> usize {
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("Linux");
    let at = |line: &&str| line.split(' ').nth(1).is_some_and(|at| Path::new(at).starts_with(dir));
    mounts.lines().filter(at).count()
}
