//! The name by which the user started this program, and the search for other installed programs.

use flux_input::shell;

use std::{
    env,
    ffi::{OsStr, OsString},
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::Command,
};

/// Returns whether Cargo started this program, as `cargo cluster` does.
pub fn is_run_by_cargo() -> bool {
    env::var_os("CARGO").is_some()
}

/// Returns the shell command that starts this program, for use in hints.
pub(crate) fn command() -> String {
    if is_run_by_cargo() {
        return "cargo cluster".into();
    }
    env::args_os().next().map_or_else(|| "cluster".into(), |program| shell::word(&program.to_string_lossy()))
}

/// Returns the absolute path of the executable `name` in the directories of `PATH`.
pub fn find(name: &str) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    let found = env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(name)).find(is_executable);
    std::path::absolute(found?).ok()
}

/// Returns a command that runs `program`, by default `cargo`, without the variables of an enclosing `cargo run`.
pub(crate) fn cargo(program: Option<OsString>) -> Command {
    let mut command = Command::new(program.unwrap_or_else(|| "cargo".into()));
    for (name, _) in env::vars_os().filter(|(name, _)| is_package_variable(name)) {
        command.env_remove(name);
    }
    command
}

/// Returns whether `cargo run` sets this variable to describe the package that it runs. Some build scripts, such as
/// ring's, watch these variables, so passing them on would rebuild dependencies.
fn is_package_variable(name: &OsStr) -> bool {
    name.to_str().is_some_and(|name| {
        ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_"].iter().any(|prefix| name.starts_with(prefix))
            || ["CARGO_CRATE_NAME", "CARGO_PRIMARY_PACKAGE", "OUT_DIR"].contains(&name)
    })
}
