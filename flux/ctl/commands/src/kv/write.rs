//! `kv put` and `kv delete`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_client::{Answer, OperationResult, Transaction, VALUE_BYTES_MAX};
use flux_input::command;
use flux_records::wording::count;
use flux_session::output::console::printable;
use flux_session::output::line;
use flux_session::registry::keys::{failed, warn_of_slash};
use flux_session::{CliError, Session};
use serde_json::json;

use super::{NAMED_KEYS_MAX, check_writable, input, name_keys, no_key, warn_of_paths};

/// The registry's limit on the keys that one call deletes.
const DELETED_KEYS_MAX: usize = 32_768;

const CANNOT_DELETE: &str = "cannot delete";

#[derive(Debug, Args)]
pub struct Put {
    /// The key.
    key: String,
    /// The value, or - for standard input. Other users can see it in the process list.
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Take the value from this file, byte for byte.
    #[arg(long, conflicts_with = "value")]
    file: Option<PathBuf>,
    /// A number to store beside the value, as Consul's clients do.
    #[arg(long, value_name = "NUMBER", default_value = "0")]
    flags: u64,
    #[command(flatten)]
    options: KeyWriteOptions,
}

#[derive(Debug, Args)]
pub struct Delete {
    /// The key. If it is a lock, its holder loses it.
    #[arg(required_unless_present = "all", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Delete all keys that start with KEY, including locks. A KEY that ends with a letter or digit needs a final *, as in
    /// 'shop*'.
    #[arg(long, alias = "recurse", conflicts_with = "cas")]
    prefix: bool,
    /// Delete every key of the store, including locks.
    #[arg(long, conflicts_with_all = ["key", "prefix", "cas", "lock", "fence"])]
    all: bool,
    /// List the keys that would be deleted, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: KeyWriteOptions,
}

#[derive(Debug, Args)]
struct KeyWriteOptions {
    /// Exit with 6 unless the key has this revision. 0 means that it must not exist.
    #[arg(long, value_name = "REVISION")]
    cas: Option<u64>,
    /// Exit with 6 unless this lock is still held with --fence.
    #[arg(long, value_name = "NAME", requires = "fence")]
    lock: Option<String>,
    /// The fencing number for --lock.
    #[arg(long, value_name = "NUMBER", requires = "lock")]
    fence: Option<u64>,
    /// The reason, for the audit log.
    #[arg(long)]
    why: Option<String>,
}

impl KeyWriteOptions {
    fn keys(&self, session: &Session<'_>) -> flux_client::Keys {
        session.client.because(self.why.as_deref().unwrap_or_default()).keys()
    }

    /// Starts a transaction with the conditions for a change to `key`.
    fn begin(&self, session: &Session<'_>, key: &str) -> Transaction {
        warn_of_slash(session, key);
        let mut transaction = self.keys(session).transaction();
        if let Some((lock, fence)) = self.lock.as_ref().zip(self.fence) {
            transaction = transaction.check_fence(lock, fence);
        }
        match self.cas {
            Some(revision) => transaction.check_revision(key, revision),
            None => transaction,
        }
    }

    /// Returns one field of the last operation's result.
    async fn commit(
        &self,
        what: &str,
        transaction: Transaction,
        field: fn(&OperationResult) -> u64,
    ) -> Result<Answer<u64>, CliError> {
        let answer = transaction.commit().await.map_err(|error| failed(what, error))?;
        let (why, hint) = match (&answer.value, &self.lock) {
            (Ok(results), _) => {
                let value = results.last().map_or(0, field);
                return Ok(answer.map(|_| value));
            }
            (Err(checks), Some(lock)) if checks.iter().any(|check| check.index == 0) => (
                format!("the lock {lock:?} is not held with this fencing number"),
                "`registryctl kv locks` shows its holder",
            ),
            (Err(checks), _) => (
                checks.iter().map(|check| check.message.as_str()).collect::<Vec<_>>().join("; "),
                "`registryctl kv get KEY -o json` shows the key's value and its revision, `mod_rev`",
            ),
        };
        Err(CliError::Refused { what: format!("{what}: {why}"), hint: hint.to_owned() })
    }
}

pub(super) async fn put(session: &mut Session<'_>, what: &Put) -> Result<(), CliError> {
    let (value, Put { key, options, .. }) = (value(session, what).await?, what);
    if !key.starts_with('/') {
        warn_of_paths(session, [key.as_str()].into_iter());
    }
    let transaction = options.begin(session, key).put_with_flags(key, value, what.flags);
    let answer = options.commit("cannot write the key", transaction, |it| it.mod_rev).await?;
    let text = if session.output.json {
        line(&json!({ "revision": answer.revision, "key": key, "mod_rev": answer.value }))
    } else {
        format!("{} has revision {}\n", printable(key), answer.value)
    };
    session.print(&text)
}

async fn value(session: &Session<'_>, what: &Put) -> Result<Vec<u8>, CliError> {
    let Some(value) = what.value.as_deref().filter(|value| *value != "-") else {
        let path = what.file.as_deref().unwrap_or(Path::new("-"));
        return input::read(session, path, VALUE_BYTES_MAX, "512 KiB for a value").await;
    };
    // `consul kv put` would read that file.
    match value.to_str().and_then(|value| value.strip_prefix('@')).filter(|path| Path::new(path).is_file()) {
        Some(path) => Err(CliError::Usage {
            what: format!("the value @{path} may mean the file {path}"),
            hint: format!(
                "give `{file}` for its contents, or pass the text on standard input with -",
                file = command!("--file {}", path),
            ),
        }),
        None => Ok(value.as_bytes().to_vec()),
    }
}

impl Delete {
    /// Returns the key or the prefix. A prefix that ends inside a name, such as `shop`, also selects `shopping/`.
    fn selection(&self) -> Result<Option<&str>, CliError> {
        let Some(given) = self.key.as_deref().filter(|_| self.prefix) else { return Ok(self.key.as_deref()) };
        match given.strip_suffix('*') {
            Some("") => Err(CliError::Usage {
                what: "the prefix * selects every key".to_owned(),
                hint: "to delete them all, give --all instead".to_owned(),
            }),
            Some(prefix) => Ok(Some(prefix)),
            None if given.ends_with(char::is_alphanumeric) => Err(CliError::Usage {
                what: format!(
                    "the prefix {given:?} would also delete keys such as {:?}",
                    format!("{given}2/a")
                ),
                hint: "end it with / for one folder, or with * in quotes for all keys that start with it"
                    .to_owned(),
            }),
            None => Ok(Some(given)),
        }
    }
}

pub(super) async fn delete(session: &mut Session<'_>, what: &Delete) -> Result<(), CliError> {
    if what.dry_run {
        return preview(session, what).await;
    }
    // The response to a deletion has only a count.
    let names = if what.prefix || what.all { matching(session, what).await?.value } else { Vec::new() };
    let options = &what.options;
    let answer = match what.selection()? {
        Some(key) => {
            let begun = options.begin(session, key);
            let transaction = if what.prefix { begun.delete_prefix(key) } else { begun.delete(key) };
            match options.commit(CANNOT_DELETE, transaction, |it| it.deleted).await? {
                answer if answer.value == 0 && !what.prefix => return Err(no_key(key)),
                answer => answer,
            }
        }
        None if what.all => {
            options.keys(session).delete_all().await.map_err(|error| failed(CANNOT_DELETE, error))?
        }
        None => return Err(CliError::Usage { what: "give a key, or --all".to_owned(), hint: String::new() }),
    };
    if session.output.json {
        let mut fields = json!({ "revision": answer.revision, "deleted": answer.value });
        if what.prefix || what.all {
            fields["keys"] = json!(names[..names.len().min(NAMED_KEYS_MAX)]);
        }
        return session.print(&line(&fields));
    }
    if !names.is_empty() {
        session.log(&format!("deleted {}", name_keys(&names)));
    }
    session.print(&format!("deleted {}\n", count(answer.value as usize, "key")))
}

/// Lists the keys that `delete` would delete, and fails where it would fail.
async fn preview(session: &mut Session<'_>, what: &Delete) -> Result<(), CliError> {
    let key = what.selection()?.unwrap_or_default();
    check_writable(session, CANNOT_DELETE, [key].into_iter()).await?;
    if !what.all {
        // This transaction only checks the conditions.
        what.options
            .commit(CANNOT_DELETE, what.options.begin(session, key).get(key), |it| it.deleted)
            .await?;
    }
    let Answer { revision, value: names, .. } = matching(session, what).await?;
    if names.is_empty() && !what.prefix && !what.all {
        return Err(no_key(key));
    }
    let text = if session.output.json {
        line(&json!({ "revision": revision, "dry_run": true, "deleted": names.len(), "keys": names }))
    } else {
        let lines: String = names.iter().map(|name| format!("{}\n", printable(name))).collect();
        format!("{lines}would delete {}\n", count(names.len(), "key"))
    };
    session.print(&text)?;
    if names.len() > DELETED_KEYS_MAX {
        return Err(CliError::Other(format!(
            "{CANNOT_DELETE}: one call deletes at most {DELETED_KEYS_MAX} keys; delete longer prefixes in separate calls"
        )));
    }
    Ok(())
}

/// Returns the keys that the command selects.
async fn matching(session: &Session<'_>, what: &Delete) -> Result<Answer<Vec<String>>, CliError> {
    let key = what.selection()?.unwrap_or_default();
    let listed = session.client.keys().list_without_values(key).await;
    Ok(listed.map_err(|error| failed(CANNOT_DELETE, error))?.map(|entries| {
        Vec::from_iter(
            entries.into_iter().map(|it| it.key).filter(|name| what.prefix || what.all || name == key),
        )
    }))
}
