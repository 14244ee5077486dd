//! The name by which the user started this program, and the search for other installed programs.

use std::{env, os::unix::fs::PermissionsExt as _, path::PathBuf};

/// Returns whether Cargo started this program, as `cargo cluster` does.
pub fn is_run_by_cargo() -> bool {
    env::var_os("CARGO").is_some()
}

/// Returns the shell command that starts this program, for use in hints.
pub(crate) fn command() -> String {
    if is_run_by_cargo() {
        return "cargo cluster".into();
    }
    env::args_os().next().map_or_else(|| "cluster".into(), |program| shell_word(&program.to_string_lossy()))
}

/// Returns the absolute path of the executable `name` in the directories of `PATH`.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    let found = env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(name)).find(is_executable);
    std::path::absolute(found?).ok()
}

/// Quotes `text` for a POSIX shell, if it needs quoting.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:,@=".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
