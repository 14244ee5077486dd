//! Builds and finds the shipped executable for the fault tests and the benchmarks, which do not contain the servers.

use std::{env, path::PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::program;

/// Under `cargo run`, which builds only the calling program, builds `cluster` with the same profile and features.
pub fn build() -> Result<()> {
    if !program::is_run_by_cargo() {
        return Ok(());
    }
    let exe = env::current_exe()?;
    let directory = exe.iter().nth_back(1).context("this program is not in a directory of Cargo")?;
    let mut build = program::cargo(env::var_os("CARGO"));
    build.args(["build", "--manifest-path", concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"), "--profile"]);
    build.arg(if directory == "debug" { "dev".as_ref() } else { directory });
    if cfg!(feature = "dev") {
        // With other features, Cargo would compile the dependencies again.
        build.arg("--features=dev");
    }
    ensure!(build.status().context("cannot run Cargo")?.success(), "cannot build the servers");
    Ok(())
}

/// Returns the path of the `cluster` beside this program. One in `PATH` could be of another commit.
pub fn path() -> PathBuf {
    env::current_exe().unwrap_or_default().with_file_name("cluster")
}

/// Calls [`build`], and fails if [`path`] does not exist.
pub fn prepare() -> Result<()> {
    build()?;
    ensure!(path().is_file(), "{} is missing; build or install the package `cluster` too", path().display());
    Ok(())
}
