//! The `kv` commands.

mod input;
mod locks;
mod read;
mod transfer;
mod write;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use flux_client::{Code, Error};

use crate::{CliError, Session};

pub(crate) const HELP: &str = "Examples:
  registryctl kv put config/web/colour blue
  registryctl kv get config/web/colour
  registryctl kv watch --prefix config/web/
  consul kv export | registryctl kv import";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the value of a key. Exits with 3 if it does not exist.
    Get(read::Get),
    /// Write a key.
    Put(write::Put),
    /// Delete a key, or all keys with a prefix. Exits with 3 if a single key does not exist.
    Delete(write::Delete),
    /// List keys, without their values.
    List(read::Range),
    /// Print a key or all keys with a prefix, then print changes until interrupted.
    Watch(read::Watch),
    /// Write the keys of a file from `kv export` or `consul kv export`.
    Import(transfer::Import),
    /// Print keys and values in the format of `consul kv export`.
    Export(read::Range),
    /// List the held locks, with their holders and fencing numbers.
    Locks {
        /// Only the locks whose names start with this.
        prefix: Option<String>,
    },
    /// Grant locks again after a rebuild or a recovery, or end the --min-hold of one lock. Make sure first that all earlier holders have stopped.
    EndWait {
        /// End only the --min-hold or lock delay of this key.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: Option<String>,
    },
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Get(what) => read::get(session, what).await,
        Command::Put(what) => write::put(session, what).await,
        Command::Delete(what) => write::delete(session, what).await,
        Command::List(range) => read::list(session, range).await,
        Command::Watch(what) => read::watch(session, what).await,
        Command::Import(what) => transfer::import(session, what).await,
        Command::Export(range) => transfer::export(session, range).await,
        Command::Locks { prefix } => locks::list(session, prefix.as_deref().unwrap_or_default()).await,
        Command::EndWait { key } => locks::end_wait(session, key.as_deref()).await,
    }
}

/// Converts the error of a call for keys or locks. The default hints of these codes are about instances.
pub(crate) fn failed(what: impl Into<String>, error: Error) -> CliError {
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
pub(crate) fn warn_of_slash(session: &Session<'_>, key: &str) {
    if let Some(rest) = key.strip_prefix('/') {
        session.log(&format!(
            "warning: {key:?} does not match {rest:?}; most of Consul's clients drop a leading slash"
        ));
    }
}

fn no_key(key: &str) -> CliError {
    let hint = if key.ends_with('/') {
        "for the keys below it, use `kv list`, `kv export` or `kv delete --prefix`".to_owned()
    } else {
        "list the keys with `registryctl kv list`".to_owned()
    };
    CliError::NotFound { what: format!("the key {key:?} does not exist"), hint }
}
