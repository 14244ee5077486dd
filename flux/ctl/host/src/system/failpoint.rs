//! Places at which a test can kill a command. A release build has none.

use nix::sys::signal::{Signal, raise};

/// Kills this process if the variable `FLUX_FAILPOINT` is `name`.
pub(crate) fn reach(name: &str) {
    if cfg!(debug_assertions) && std::env::var("FLUX_FAILPOINT").is_ok_and(|value| value == name) {
        raise(Signal::SIGKILL).expect("a process may signal itself");
    }
}
