//! `kv get`, `kv list` and `kv watch`.

use std::io::{self, IsTerminal};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use flux_client::{KeyChange, KeyEntry, KeySelector, KeyUpdate, Keys};
use flux_session::output::console::printable;
use flux_session::output::{aligned, line, table};
use flux_session::registry::keys::{failed, warn_of_slash};
use flux_session::{CliError, Session};
use serde_json::{Value, json};

use super::no_key;

#[derive(Debug, Args)]
pub struct Get {
    /// The key.
    key: String,
    /// Read the responding node's own state, which needs no leader and may be out of date.
    #[arg(long)]
    stale: bool,
}

#[derive(Debug, Args)]
pub struct Range {
    /// Only the keys that start with this.
    prefix: Option<String>,
    /// Read the responding node's own state, which needs no leader and may be out of date.
    #[arg(long)]
    pub(super) stale: bool,
}

impl Range {
    pub(super) fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }
}

#[derive(Debug, Args)]
pub struct Watch {
    /// The key. One that ends with a slash is a prefix [default: all keys].
    key: Option<String>,
    /// Watch all keys that start with KEY.
    #[arg(long, alias = "recurse")]
    prefix: bool,
    /// Start with the changes after this revision, instead of the current keys.
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
}

pub(super) fn keys(session: &Session<'_>, stale: bool) -> Keys {
    if stale { session.client.keys().stale() } else { session.client.keys() }
}

pub(super) async fn get(session: &mut Session<'_>, what: &Get) -> Result<(), CliError> {
    warn_of_slash(session, &what.key);
    let answer = keys(session, what.stale).get(&what.key).await;
    let answer = answer.map_err(|error| failed("cannot read the key", error))?;
    let entry = answer.value.ok_or_else(|| no_key(&what.key))?;
    if session.output.json {
        return session.print(&line(&json!({ "revision": answer.revision, "entry": with_value(&entry) })));
    }
    if io::stdout().is_terminal() {
        return session.print(&for_terminal(&entry.value));
    }
    match session.write(&entry.value) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(CliError::Other(format!("cannot write to stdout: {error}")))
        }
        _ => Ok(()),
    }
}

/// Ends the last line, and escapes control characters other than tabs and line ends.
fn for_terminal(value: &[u8]) -> String {
    let escape = |line: &str| line.split('\t').map(printable).collect::<Vec<_>>().join("\t") + "\n";
    String::from_utf8_lossy(value).lines().map(escape).collect()
}

pub(super) async fn list(session: &mut Session<'_>, range: &Range) -> Result<(), CliError> {
    warn_of_slash(session, range.prefix());
    let answer = keys(session, range.stale).list_without_values(range.prefix()).await;
    let answer = answer.map_err(|error| failed("cannot list the keys", error))?;
    if session.output.json {
        let entries: Vec<Value> = answer.value.iter().map(without_value).collect();
        return session.print(&line(&json!({ "revision": answer.revision, "entries": entries })));
    }
    let row = |it: KeyEntry| {
        vec![it.key, it.value_bytes.to_string(), it.mod_rev.to_string(), it.session.unwrap_or_default()]
    };
    session
        .print(&table(&["KEY", "BYTES", "REVISION", "SESSION"], answer.value.into_iter().map(row).collect()))
}

pub(super) async fn watch(session: &mut Session<'_>, what: &Watch) -> Result<(), CliError> {
    warn_of_slash(session, what.key.as_deref().unwrap_or_default());
    let selector = match &what.key {
        Some(key) if !what.prefix && !key.ends_with('/') => KeySelector::key(key),
        prefix => KeySelector::prefix(prefix.clone().unwrap_or_default()),
    };
    let mut watch = match what.after {
        Some(revision) => session.client.keys().watch_after(selector, "", revision),
        None => session.client.keys().watch(selector),
    };
    let (mut outage, mut has_position, mut is_interrupted) = (watch.outage(), what.after.is_some(), false);
    loop {
        tokio::select! {
            biased;
            update = watch.next() => {
                let update = update.map_err(|error| failed("cannot watch the keys", error))?;
                let text = if session.output.json { update_json(&update) } else { update_rows(&update) };
                session.print_while_read(&text)?;
                has_position = true;
            }
            Ok(()) = outage.changed() => {
                let error = outage.borrow_and_update().clone();
                let was_interrupted = std::mem::replace(&mut is_interrupted, error.is_some());
                match error {
                    Some(error) if !has_position => return Err(failed("cannot watch the keys", error)),
                    Some(error) if !was_interrupted => session.log(&format!("reconnecting: {error}")),
                    None if was_interrupted => session.log("reconnected"),
                    _ => {}
                }
            }
        }
    }
}

fn kind(change: &KeyChange) -> &'static str {
    if change.entry.is_some() { "put" } else { "delete" }
}

fn update_rows(update: &KeyUpdate) -> String {
    const WIDTHS: [usize; 4] = [6, 6, 0, 0];
    let row = |change: &KeyChange| {
        let mut row = vec![change.revision.to_string(), kind(change).to_owned(), change.key.clone()];
        row.extend(change.entry.iter().map(|entry| match str::from_utf8(&entry.value) {
            Ok(text) => text.to_owned(),
            Err(_) => format!("({} bytes)", entry.value.len()),
        }));
        aligned(&row, &WIDTHS)
    };
    let reset = update.reset.then(|| aligned(&[update.revision.to_string(), "reset".to_owned()], &WIDTHS));
    reset.into_iter().chain(update.changes.iter().map(row)).collect()
}

fn update_json(update: &KeyUpdate) -> String {
    let entry = |change: &KeyChange| change.entry.as_ref().map(with_value);
    if update.reset {
        let entries: Vec<Value> = update.changes.iter().filter_map(entry).collect();
        return line(&json!({ "type": "reset", "revision": update.revision, "entries": entries }));
    }
    let event = |it: &KeyChange| {
        line(&json!({ "type": kind(it), "revision": it.revision, "key": it.key, "entry": entry(it) }))
    };
    update.changes.iter().map(event).collect()
}

fn without_value(entry: &KeyEntry) -> Value {
    json!({
        "key": entry.key, "value_bytes": entry.value_bytes, "flags": entry.flags,
        "create_rev": entry.create_rev, "mod_rev": entry.mod_rev, "session": entry.session, "fence": entry.fence,
    })
}

fn with_value(entry: &KeyEntry) -> Value {
    let mut fields = without_value(entry);
    fields["value"] = json!(str::from_utf8(&entry.value).ok());
    fields["value_base64"] = json!(BASE64_STANDARD.encode(&entry.value));
    fields
}
