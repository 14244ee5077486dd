//! The `kv` commands.

mod export;
mod file;
mod import;
mod input;
mod locks;
mod read;
mod write;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use flux_records::wording::first_of;
use flux_session::flags::instance::Reason;
use flux_session::registry::keys::failed;
use flux_session::{CliError, Session};

pub(crate) use self::locks::held_by_token;

pub(crate) const HELP: &str = "Examples:
  registryctl kv put config/web/colour blue
  registryctl kv get config/web/colour
  registryctl kv watch --prefix config/web/
  registryctl kv delete --prefix config/web/ --dry-run
  consul kv export | registryctl kv import";

/// The most keys that a message names.
const NAMED_KEYS_MAX: usize = 10;

#[derive(Debug, Subcommand)]
pub enum Command {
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
    Import(import::Import),
    /// Print keys and values in the format of `consul kv export`.
    Export(read::Range),
    /// List the held locks with their holders and waiters, and the locks that are in a delay.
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
    /// End a session whose client has died. Its locks are free after their delay. Exits with 3 if it does not exist.
    EndSession {
        /// The session's id, as `kv locks` shows it.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        id: String,
        #[command(flatten)]
        reason: Reason,
    },
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Get(what) => read::get(session, what).await,
        Command::Put(what) => write::put(session, what).await,
        Command::Delete(what) => write::delete(session, what).await,
        Command::List(range) => read::list(session, range).await,
        Command::Watch(what) => read::watch(session, what).await,
        Command::Import(what) => import::run(session, what).await,
        Command::Export(range) => export::run(session, range).await,
        Command::Locks { prefix } => locks::list(session, prefix.as_deref().unwrap_or_default()).await,
        Command::EndWait { key } => locks::end_wait(session, key.as_deref()).await,
        Command::EndSession { id, reason } => locks::end_session(session, id, &reason.why).await,
    }
}

/// Warns about the keys that Consul's clients cannot write, because they put the key in a URL's path as it is.
fn warn_of_paths<'a>(session: &Session<'_>, keys: impl Iterator<Item = &'a str>) {
    let is_unclean = |key: &&str| {
        key.strip_suffix('/').unwrap_or(key).split('/').any(|segment| matches!(segment, "" | "." | ".."))
    };
    let unclean = Vec::from_iter(keys.filter(is_unclean));
    if !unclean.is_empty() {
        session.log(&format!(
            "warning: most of Consul's clients cannot write a key with a leading slash or an empty, . or .. segment: {}",
            name_keys(&unclean)
        ));
    }
}

/// Names the first keys, and counts the others.
pub(crate) fn name_keys(keys: &[impl AsRef<str>]) -> String {
    first_of(
        NAMED_KEYS_MAX,
        keys.iter().map(|key| std::fmt::from_fn(|out| write!(out, "{:?}", key.as_ref()))),
    )
}

/// Returns whether one of `grants` gives `role`, which is `kv-read` or `kv-write`, for all keys that start with `prefix`.
fn allows(grants: &[String], role: &str, prefix: &str) -> bool {
    grants.iter().any(|grant| {
        let (given, scope) = grant.split_once(':').unwrap_or((grant, ""));
        let includes_role = given == role || given == "kv-write";
        grant == "admin" || (includes_role && prefix.starts_with(scope.trim_end_matches('*')))
    })
}

/// Fails unless the caller may write each of `keys`, and all keys that start with it.
async fn check_writable<'a>(
    session: &Session<'_>,
    what: &str,
    keys: impl Iterator<Item = &'a str>,
) -> Result<(), CliError> {
    let caller = Box::pin(session.client.whoami()).await.map_err(|error| failed(what, error))?.value;
    let denied = Vec::from_iter(keys.filter(|key| !allows(&caller.grants, "kv-write", key)));
    if denied.is_empty() {
        return Ok(());
    }
    Err(CliError::Denied {
        what: format!("{what}: {} lacks the grant kv-write for {}", caller.name, name_keys(&denied)),
    })
}

fn no_key(key: &str) -> CliError {
    let hint = if key.ends_with('/') {
        "for the keys below it, use `kv list`, `kv export` or `kv delete --prefix`".to_owned()
    } else {
        "list the keys with `registryctl kv list`".to_owned()
    };
    CliError::NotFound { what: format!("the key {key:?} does not exist"), hint }
}
