//! `cluster bench` forwards to `cluster-bench`. A shell script stands in for Cargo.

use std::process::{Command, Output};

/// Runs `cluster ARGS` as `cargo run` does. The `cargo run` that it executes in turn runs `script`.
fn forward(args: &str, script: &str) -> Output {
    let dir = tempfile::tempdir().expect("a temporary directory");
    // `bash run ...` searches PATH for a script named `run`.
    std::fs::write(dir.path().join("run"), script).expect("the script is written");
    Command::new(env!("CARGO_BIN_EXE_cluster"))
        .args(args.split(' '))
        .env("PATH", dir.path())
        .envs([("CARGO", "/bin/bash"), ("CARGO_PKG_NAME", "cluster"), ("CARGO_MANIFEST_DIR", "/cluster")])
        .env("CARGO_TARGET_DIR", "/target")
        .output()
        .expect("cluster starts")
}

#[test]
fn arguments_and_exit_code_are_forwarded() {
    for (args, expected) in [
        ("bench", ""),
        ("bench --help", " --help"),
        ("bench -o json registry --only writes,kills -h", " -o json registry --only writes,kills -h"),
        ("--dir x bench deploys --check --dir y", " deploys --check --dir y"),
        ("help bench registry", " help registry"),
    ] {
        let output = forward(args, "echo \"$@\"; exit 7");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert_eq!(stdout, format!("--release -p cluster-bench --{expected}\n"), "{args}");
        assert_eq!(output.status.code(), Some(7), "{args}");
    }
}

#[test]
fn package_variables_do_not_reach_the_build() {
    let output = forward("bench registry", "echo \"$CARGO_PKG_NAME,$CARGO_MANIFEST_DIR,$CARGO_TARGET_DIR\"");
    assert_eq!(String::from_utf8_lossy(&output.stdout), ",,/target\n");
}

#[test]
fn missing_cargo_is_reported_with_the_build_command() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cluster"));
    let output =
        command.args(["bench", "registry"]).env("CARGO", "/nonexistent").output().expect("cluster starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr.contains("cargo build --release -p cluster-bench"), "{stderr}");
}
