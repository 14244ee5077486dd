//! Creates the state directory.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use tracing::{info, warn};

use crate::config::StateDir;
use crate::preflight::can_create_in;

/// Returns the directory, or `None` if the balancer runs without one.
pub fn create(setting: &StateDir) -> anyhow::Result<Option<PathBuf>> {
    let created = match setting {
        StateDir::Configured(path) => {
            create_private(path).context("cannot use the state directory")?;
            return Ok(Some(path.clone()));
        }
        StateDir::NoFixedPort => return Ok(None),
        StateDir::NoHome => Err("the user has no home directory".to_owned()),
        StateDir::OfUser(path) => {
            create_own(path).map(|()| path.clone()).map_err(|error| format!("{}: {error}", path.display()))
        }
    };
    match &created {
        Ok(path) => info!(directory = %path.display(), "saving the state"),
        Err(error) => warn!(
            error,
            "cannot save the state, so this balancer needs the registry to restart; set stateDir"
        ),
    }
    Ok(created.ok())
}

/// Fails in another user's directory. Under `sudo -E`, root would leave directories there that the owner cannot open, and
/// the owner could supply the instances.
fn create_own(path: &Path) -> io::Result<()> {
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(path);
    if existing.metadata()?.uid() != nix::unistd::geteuid().as_raw() {
        return Err(io::Error::other(format!("{} belongs to another user", existing.display())));
    }
    create_private(path)?;
    can_create_in(path)
}

fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}
