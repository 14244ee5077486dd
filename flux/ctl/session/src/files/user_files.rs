//! The directory of this user's settings, which has the contexts and what `--on` remembers.

use std::io;
use std::path::{Path, PathBuf};

use flux_input::output::Replacement;

/// Returns the directory, or `None` if the environment names no place for it.
pub fn directory() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    Some(base?.join("flux"))
}

/// Replaces a file atomically with one that only this user can read.
pub fn write_file(path: &Path, contents: &[u8]) -> io::Result<()> {
    Replacement::prepare(path, 0o600)?.with_access(0o600, None)?.commit(contents)
}
