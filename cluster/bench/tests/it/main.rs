//! Tests of the command line.

use std::process::Command;

/// `balancer` names both a benchmark and the server that the launcher starts from the same executable.
#[test]
fn balancer_is_the_benchmark_unless_the_launcher_starts_it() {
    for (launcher, expected) in [(None, "--rounds"), (Some(("CLUSTER_DETACHED", "1")), "--strategy")] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cluster-bench"));
        let output = command.args(["balancer", "--help"]).envs(launcher).output().expect("the binary runs");
        let help = String::from_utf8_lossy(&output.stdout);
        assert!(help.contains(expected), "{help}");
    }
}
