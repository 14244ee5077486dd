//! A run with a simulated network. Requires root.

use std::path::Path;

use super::{Run, Running, assert_all_gone, jepsen, last_line, run_in, text};

/// Where `ip netns` keeps its names.
const NAMESPACES: &str = "/run/netns";

/// Takes over a minute. The first run is killed. The second removes its namespaces, injects partitions and must pass.
#[test]
fn partition_run_passes_and_cleans_up_after_killed_run() {
    if !nix::unistd::geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "a simulated network requires root");
        eprintln!("NOT RUN: a simulated network requires root");
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let left = killed_when_its_nodes_run(&dir.path().join("killed"));

    let args = ["--profile", "partition", "--seed", "3", "--time-limit-s", "12", "-v"];
    let Run { pid, dir: run, output: ran } = run_in(dir.path(), &args);
    assert!(ran.status.success(), "{}", text(&ran));
    assert!(last_line(&ran).contains(" 0 violations"), "{}", last_line(&ran));
    assert_all_gone(&run);
    assert_eq!(namespaces_of(pid), [""; 0], "the run must delete its namespaces");
    assert!(left.iter().all(|name| !Path::new(NAMESPACES).join(name).exists()), "{left:?} stayed");

    let history = std::fs::read_to_string(run.join("history.jsonl")).expect("the run keeps its history");
    let output = |word: &str| history.lines().filter(|line| line.contains(word)).count();
    assert!(output(r#""phase":"installed""#) >= 3, "{}", text(&ran));
    assert_eq!(output(r#""phase":"installed""#), output(r#""phase":"healed""#));
    assert!(output(r#""rule":"cut""#) >= 6 && output(r#""links":["node-"#) >= 6, "cuts are recorded");
}

/// Starts a run, kills it once it has created a history, and returns the namespaces that it left.
fn killed_when_its_nodes_run(dir: &Path) -> Vec<String> {
    let mut victim = jepsen();
    victim.args(["run", "--profile", "partition", "--seed", "1", "--time-limit-s", "60", "--dir"]).arg(dir);
    let victim = Running::begin(&mut victim, |_| dir.join("history.jsonl").exists());
    let pid = victim.pid();
    drop(victim);
    let left = namespaces_of(pid);
    assert_eq!(left.len(), 4, "three nodes and the clients: {left:?}");
    left
}

/// The names of network namespaces that the process `pid` made.
fn namespaces_of(pid: u32) -> Vec<String> {
    let begins = format!("flux-net-{pid}-");
    let entries = Path::new(NAMESPACES).read_dir().into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(&begins)).collect()
}
