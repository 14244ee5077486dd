//! Runs the servers under test. They are the programs that users install, and are not linked into this one.

use std::{
    env,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Error, Result};
use cluster::internal::{backend_main, executable, find_program, note};
use nix::{
    sys::{prctl, signal::Signal},
    unistd::{AccessFlags, access},
};

/// The roles that the launcher names, and their programs.
const SERVERS: [(&str, &str); 2] = [("node", "registry-node"), ("balancer", "balancer")];

/// The variable that names the executable with the servers. Processes in a server's role inherit it.
const EXECUTABLE: &str = "CLUSTER_BENCH_EXECUTABLE";

/// The name of the executable of `--versus` in reports.
pub(crate) const OTHER: &str = "other-build";

/// Returns an absolute path, because each server runs in its own directory.
pub(crate) fn parse_executable(text: &str) -> Result<PathBuf, &'static str> {
    let is_executable = |path: &PathBuf| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    std::path::absolute(text)
        .ok()
        .filter(is_executable)
        .ok_or("not an executable file; give a path such as /usr/bin/flux-cluster")
}

/// Returns the variable with which a process runs its server from `executable`.
pub(crate) fn variable(executable: &Path) -> (String, String) {
    (EXECUTABLE.into(), executable.display().to_string())
}

pub(crate) fn describe_other(executable: &Path) -> String {
    format!("{OTHER}: {}", executable.display())
}

/// Makes `executable` the default for all servers. Setting a variable is unsafe, so this program restarts with it.
pub(crate) fn select(executable: &Path) -> Result<()> {
    if env::var_os(EXECUTABLE).is_some_and(|selected| selected == executable.as_os_str()) {
        return Ok(());
    }
    let error =
        Command::new(env::current_exe()?).args(env::args_os().skip(1)).env(EXECUTABLE, executable).exec();
    Err(error).context("cannot restart the benchmark")
}

/// Fails if a server is missing. Under `cargo run`, which builds only this program, it builds them first.
pub(crate) fn prepare() -> Result<()> {
    if env::var_os(EXECUTABLE).is_none() {
        executable::build()?;
    }
    SERVERS.iter().try_for_each(|(_, program)| command(program).map(drop))
}

/// Runs the role that the first argument names, as [`cluster::role_main`] does.
pub(crate) fn role_main() -> Option<ExitCode> {
    let name = env::args_os().nth(1)?;
    if name == "backend" {
        return Some(backend_main());
    }
    let (_, program) = SERVERS.iter().find(|(role, _)| name == *role)?;
    let error = match (prctl::set_pdeathsig(Signal::SIGKILL), command(program)) {
        (Ok(()), Ok(mut command)) => Error::from(command.args(env::args_os().skip(2)).exec()),
        (Err(error), _) => error.into(),
        (_, Err(error)) => error,
    };
    note(&format!("error: cannot start {program}: {error:#}"));
    Some(ExitCode::FAILURE)
}

/// Finds the selected executable, or `cluster`, which is shipped as `program`, or else `program`.
/// This program's directory comes before `PATH`.
pub(crate) fn command(program: &str) -> Result<Command> {
    let exe = env::current_exe()?;
    let beside = |name| Some(exe.with_file_name(name)).filter(|path| path.is_file());
    let names = ["cluster", program];
    let found = env::var_os(EXECUTABLE)
        .map(PathBuf::from)
        .or_else(|| names.into_iter().find_map(beside))
        .or_else(|| names.into_iter().find_map(find_program));
    let path = found.with_context(|| {
        format!(
            "cannot find {program} beside {} or in PATH; install it, or use `cargo cluster bench`",
            exe.display()
        )
    })?;
    let mut command = Command::new(&path);
    command.arg0(program);
    Ok(command)
}
