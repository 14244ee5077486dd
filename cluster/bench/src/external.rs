//! Starts programs that no `Cluster` owns, such as the baselines.

use std::{
    ffi::OsStr,
    fs::File,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result};

/// Returns a command that does not inherit the user's registry, context or token.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for variable in cluster::internal::CLIENT_VARIABLES {
        command.env_remove(variable);
    }
    command
}

/// Starts a program in its own process group, so that Ctrl-C reaches only this process. If `setpriv` is
/// installed, the kernel kills the program when this process dies.
pub(crate) fn spawn(program: &str, args: Vec<String>, log: &Path) -> Result<Child> {
    let start = || {
        std::fs::create_dir_all(log.parent().unwrap_or(Path::new(".")))?;
        let output = File::create(log)?;
        let mut command = match cluster::internal::find_program("setpriv") {
            Some(setpriv) => {
                let mut command = command(setpriv);
                command.args(["--pdeathsig", "KILL", "--", program]);
                command
            }
            None => command(program),
        };
        command
            .args(args)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()
    };
    start().with_context(|| format!("cannot start {program}"))
}

/// Ends a program when it is dropped.
pub(crate) struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Pebble's script ends its servers when its input closes.
        if self.0.stdin.take().is_none() {
            let _ = self.0.kill();
        }
        let _ = self.0.wait();
    }
}
