//! The errors and warnings about keys that `kv` and `lock` share.

use flux_client::{Code, Error};

use crate::{CliError, Session};

/// Converts the error of a call for keys or locks. The default hints of these codes are about instances.
pub fn failed(what: impl Into<String>, error: Error) -> CliError {
    let what = what.into();
    match error.code() {
        // A full store is no conflict: a script that sees exit code 6 would retry, or skip its job.
        Code::Precondition => CliError::Other(format!("{what}: {error}")),
        Code::Compacted => CliError::TimedOut {
            what: format!("{what}: {error}"),
            hint: "the keys change faster than they can be read; retry, or give a longer prefix".to_owned(),
        },
        _ => CliError::call(what, error),
    }
}

/// Warns about a key or a prefix that starts with a slash.
pub fn warn_of_slash(session: &Session<'_>, key: &str) {
    if let Some(rest) = key.strip_prefix('/') {
        session.log(&format!(
            "warning: {key:?} does not match {rest:?}; most of Consul's clients drop a leading slash"
        ));
    }
}
