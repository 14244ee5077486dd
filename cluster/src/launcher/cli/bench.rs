//! `bench`: replaces this process with `cluster-bench`, building it first if necessary.
//!
//! The benchmarks are a separate package, so that `up` does not wait for them to compile. `cluster-bench` runs the
//! servers that were built with it, so the build profile of this program has no effect on the results.

use std::{
    env,
    ffi::OsString,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Error, Result, bail};

use crate::program;

#[cfg(test)]
mod tests;

/// The name of both the package and its executable.
const BENCH: &str = "cluster-bench";

const REMEDY: &str = "install it with `cargo install --locked --git URL cluster-bench`, or in a source checkout, \
                      build it with `cargo build --release -p cluster-bench -p cluster` and run it directly";

/// Executes `cluster-bench` with `args`. Returns only if it cannot be started.
pub(super) fn exec(args: &[OsString]) -> Error {
    let mut command = match Installation::detect().command() {
        Ok(command) => command,
        Err(error) => return error,
    };
    let error = command.args(args).exec();
    anyhow::anyhow!(
        "cannot start {BENCH}: failed to run {}: {error}; {REMEDY}",
        command.get_program().display()
    )
}

/// The facts that decide how `cluster-bench` is started.
#[derive(Debug)]
struct Installation {
    /// Whether this program was built without debug assertions.
    is_release: bool,
    /// The Cargo executable that started this program, if any.
    cargo: Option<OsString>,
    /// The `cluster-bench` in the directory of this executable. An installed program also searches `PATH`.
    sibling: Option<PathBuf>,
    /// The workspace that this program was built from, unless the program has been installed elsewhere.
    checkout: Option<PathBuf>,
}

impl Installation {
    fn detect() -> Installation {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let beside = |name: &str| {
            env::current_exe().ok().map(|exe| exe.with_file_name(name)).filter(|path| path.is_file())
        };
        let cargo = env::var_os("CARGO");
        // Cargo keeps this lock file in the directories that it builds into.
        let is_installed = cargo.is_none() && beside(".cargo-lock").is_none();
        Installation {
            is_release: !cfg!(debug_assertions),
            cargo,
            sibling: beside(BENCH).or_else(|| program::find(BENCH).filter(|_| is_installed)),
            checkout: package
                .parent()
                .filter(|_| !is_installed && package.join("bench/Cargo.toml").is_file())
                .map(Path::to_owned),
        }
    }

    /// Returns the command to which the benchmark's arguments are appended.
    fn command(self) -> Result<Command> {
        // The sibling of a debug build is a debug build. Under `cargo run` it may be stale, because Cargo rebuilt only
        // this program.
        if let Some(sibling) = self.sibling.filter(|_| self.is_release && self.cargo.is_none()) {
            return Ok(Command::new(sibling));
        }
        let Some(checkout) = self.checkout else {
            bail!("cannot find a release build of {BENCH} or its source code; {REMEDY}");
        };
        let mut command = program::cargo(self.cargo);
        command.args(["run", "--release", "-p", BENCH, "--"]);
        // Keep the working directory if possible, so that a relative CARGO_TARGET_DIR or TMPDIR keeps its meaning.
        if !env::current_dir().is_ok_and(|dir| dir.starts_with(&checkout)) {
            command.current_dir(checkout);
        }
        Ok(command)
    }
}
