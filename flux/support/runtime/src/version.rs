//! The version that the programs print and log. Only an executable knows its commit, and passes it in at startup.

use std::sync::OnceLock;

/// The version of a program that does not know its commit.
pub const VERSION: &str = if cfg!(debug_assertions) {
    concat!(env!("CARGO_PKG_VERSION"), " (debug build)")
} else {
    concat!(env!("CARGO_PKG_VERSION"), " (unknown commit)")
};

static WITH_COMMIT: OnceLock<String> = OnceLock::new();

/// Records the result of `flux_commit::commit!()`. Call it first in `main`.
pub fn set_commit(commit: Option<&str>) {
    if let Some(commit) = commit {
        WITH_COMMIT.get_or_init(|| format!("{} ({commit})", env!("CARGO_PKG_VERSION")));
    }
}

/// Returns the version and the commit, for `--version`.
pub fn version() -> &'static str {
    WITH_COMMIT.get().map_or(VERSION, String::as_str)
}
