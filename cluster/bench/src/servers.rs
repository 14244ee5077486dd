//! Runs the servers under test. They are the programs that users install, and are not linked into this one.

use std::{
    env,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Error, Result};
use cluster::internal::{backend_main, executable, find_program, note};
use nix::sys::{prctl, signal::Signal};

/// The roles that the launcher names, and their programs.
const SERVERS: [(&str, &str); 2] = [("node", "registry-node"), ("balancer", "balancer")];

/// Fails if a server is missing. Under `cargo run`, which builds only this program, it builds them first.
pub(crate) fn prepare() -> Result<()> {
    executable::build()?;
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

/// Finds `cluster`, which is shipped as `program`, or else `program`. This program's directory comes before `PATH`.
pub(crate) fn command(program: &str) -> Result<Command> {
    let exe = env::current_exe()?;
    let beside = |name| Some(exe.with_file_name(name)).filter(|path| path.is_file());
    let names = ["cluster", program];
    let found = names.into_iter().find_map(beside).or_else(|| names.into_iter().find_map(find_program));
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
