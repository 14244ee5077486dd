//! Tests with real files, pipes and threads.

mod files;
mod networks;
mod watch;

use std::path::{Path, PathBuf};

/// Creates a named pipe in `dir`.
fn fifo(dir: &Path, name: &str) -> PathBuf {
    let path = dir.join(name);
    assert!(std::process::Command::new("mkfifo").arg(&path).status().expect("mkfifo runs").success());
    path
}
