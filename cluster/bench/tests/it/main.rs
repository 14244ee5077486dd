//! Tests of the command line.

use std::{fs, os::unix::fs::symlink, process::Command};

/// `balancer` names both a benchmark and the server that the launcher starts through the same executable.
#[test]
fn balancer_is_the_benchmark_unless_the_launcher_starts_it() -> anyhow::Result<()> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let bench = dir.path().join("cluster-bench");
    fs::hard_link(env!("CARGO_BIN_EXE_cluster-bench"), &bench)?;
    let script = dir.path().join("script");
    fs::write(&script, "echo started as $0")?;
    let run = |launcher: Option<(&str, &str)>| {
        let output = Command::new(&bench)
            .args(["balancer", "-h"])
            .env_clear()
            .envs(launcher)
            .stdin(fs::File::open(&script)?)
            .output()?;
        anyhow::Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };
    let launcher = Some(("CLUSTER_DETACHED", "1"));
    assert!(run(None)?.contains("--rounds"));
    assert!(run(launcher)?.contains("cannot find balancer beside"));
    // `cluster` comes first, and is started under the server's name.
    for (program, target, output) in
        [("balancer", "/bin/echo", "-h\n"), ("cluster", "/bin/bash", "started as balancer\n")]
    {
        symlink(target, dir.path().join(program))?;
        assert_eq!(run(launcher)?, output);
    }
    Ok(())
}

#[test]
fn servers_run_from_the_given_executable() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let run = || {
        let output = Command::new(env!("CARGO_BIN_EXE_cluster-bench"))
            .args(["train", "--executable", "given"])
            .current_dir(&dir)
            .env("LC_ALL", "C")
            .output()?;
        assert!(!output.status.success());
        anyhow::Ok(String::from_utf8(output.stderr)?)
    };
    assert!(run()?.contains("not an executable file"));
    // It rejects the flags of a node, and the error quotes its output.
    symlink("/bin/sleep", dir.path().join("given"))?;
    let error = run()?;
    assert!(error.contains("unrecognized option"), "{error}");
    Ok(())
}
