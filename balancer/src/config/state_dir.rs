//! The default of `stateDir`.

use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::listeners::Listener;

/// Where the balancer saves its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateDir {
    /// The directory of `stateDir` or `--state-dir`. The balancer does not start without it.
    Configured(PathBuf),
    /// A directory in the user's state directory. The balancer also starts without it.
    OfUser(PathBuf),
    /// The user has no home directory.
    NoHome,
    /// The kernel chooses the port of every listener, so no later process could tell which state is its own.
    NoFixedPort,
}

impl StateDir {
    /// Returns the default. Balancers that differ in their `registry` or their `listeners` get different directories.
    pub(super) fn of_user(registry: &[String], listeners: &[Listener]) -> StateDir {
        let addresses = Vec::from_iter(listeners.iter().map(|listener| listener.address));
        if addresses.iter().all(|address| address.port() == 0) {
            return StateDir::NoFixedPort;
        }
        let mut names = Vec::from_iter(addresses.iter().map(ToString::to_string).chain(registry.to_vec()));
        names.sort();
        let digest = hex::encode(&Sha256::digest(names.join(" "))[..8]);
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        // A missing home, such as /nonexistent, must not be created.
        let in_home = || Some(variable("HOME").filter(|home| home.is_dir())?.join(".local/state"));
        match variable("XDG_STATE_HOME").or_else(in_home) {
            Some(base) => StateDir::OfUser(base.join(format!("flux/balancer-{digest}"))),
            None => StateDir::NoHome,
        }
    }

    /// Returns the directory, if the operator has chosen it.
    pub fn configured(&self) -> Option<&Path> {
        match self {
            StateDir::Configured(path) => Some(path),
            StateDir::OfUser(_) | StateDir::NoHome | StateDir::NoFixedPort => None,
        }
    }
}
