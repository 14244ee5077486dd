//! `kv import`. It takes several transactions, so it checks the file, the grants and the room before the first.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use flux_records::wording::count;
use flux_session::output::line;
use flux_session::registry::keys::failed;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;

use super::file::{self, Content, KeyFile};
use super::{check_writable, input, warn_of_paths};

/// The file is held in memory. An export is a third larger than its values.
const FILE_BYTES_MAX: usize = 2 << 30;

/// The registry's limit for one transaction.
const OPERATIONS_MAX: usize = 128;

/// A transaction ends once it has this size. With the largest key and value on top, it is still within the limit.
const TRANSACTION_BYTES: usize = 96 << 10;

/// What the registry counts for a key besides its name and value.
const OVERHEAD_BYTES: usize = 192;

const NOTHING: &str = "nothing was imported";

#[derive(Debug, Args)]
pub struct Import {
    /// The file, or - for standard input.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Put this and a slash before each key.
    #[arg(long)]
    prefix: Option<String>,
}

pub(super) async fn run(session: &mut Session<'_>, what: &Import) -> Result<(), CliError> {
    let parsed = file::parse(read(session, &what.file).await?, what.prefix.as_deref().unwrap_or_default());
    let KeyFile { entries, warnings } = parsed.map_err(|why| CliError::Usage {
        what: format!("{NOTHING}: {why}"),
        hint: r#"expected the output of `consul kv export`: [{"key": "a/b", "flags": 0, "value": "BASE64"}]"#
            .to_owned(),
    })?;
    warnings.iter().for_each(|warning| session.log(&format!("warning: {warning}")));
    warn_of_paths(session, entries.keys().map(String::as_str));
    check_writable(session, NOTHING, entries.keys().map(String::as_str)).await?;
    let entries = plan(session, entries).await?;
    let total = entries.len();
    let skipped = write(session, entries).await?;
    for key in &skipped {
        session.log(&format!("skipped {key:?}, which is held as a lock"));
    }
    let imported = total - skipped.len();
    let text = if session.output.json {
        line(&json!({ "imported": imported, "skipped": skipped }))
    } else {
        format!("imported {}\n", count(imported, "key"))
    };
    session.print(&text)
}

/// Like `consul kv import`, it also takes a file as `@FILE`, and the JSON itself as the argument.
async fn read(session: &Session<'_>, argument: &Path) -> Result<Vec<u8>, CliError> {
    let text = argument.to_str().filter(|_| !argument.exists()).unwrap_or_default();
    if text.trim_start().starts_with('[') {
        return Ok(text.into());
    }
    let path = text.strip_prefix('@').map_or(argument, Path::new);
    input::read(session, path, FILE_BYTES_MAX, "2 GiB").await
}

/// Fails if the entries do not fit in the store. Otherwise returns them with those that free room first, so that the
/// store is never larger on the way than at the start or the end.
async fn plan(
    session: &Session<'_>,
    entries: BTreeMap<String, Content>,
) -> Result<Vec<(String, Content)>, CliError> {
    let Some(prefix) = common_prefix(&entries) else { return Ok(Vec::new()) };
    let live = session.client.keys().list_without_values(&prefix).await;
    let live = live.map_err(|error| failed(NOTHING, error))?.value;
    let request = wire::ListKeysRequest { prefix, keys_only: true, page_size: 1, ..Default::default() };
    let store = session.call(request).await.map_err(|error| failed(NOTHING, error))?.value;
    let growth = |(key, content): &(String, Content)| match live
        .binary_search_by(|entry| entry.key.cmp(key))
        .map(|at| &live[at])
    {
        Ok(entry) if entry.session.is_some() => 0,
        Ok(entry) => content.value.len() as i64 - entry.value_bytes as i64,
        Err(_) => (key.len() + content.value.len() + OVERHEAD_BYTES) as i64,
    };
    let (growing, others): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| growth(entry) > 0);
    let bytes = store.store_bytes.saturating_add_signed(growing.iter().chain(&others).map(growth).sum());
    if !growing.is_empty() && bytes > store.store_bytes_max {
        return Err(CliError::Other(format!(
            "{NOTHING}: the key store would have {bytes} bytes, and its limit is {}; delete keys, or raise \
             --key-store-bytes-max (keyStoreBytesMax) on every node",
            store.store_bytes_max
        )));
    }
    Ok(others.into_iter().chain(growing).collect())
}

/// Returns `None` if there is no entry.
fn common_prefix(entries: &BTreeMap<String, Content>) -> Option<String> {
    let (first, last) = (entries.keys().next()?, entries.keys().next_back()?);
    Some(first.chars().zip(last.chars()).take_while(|(a, b)| a == b).map(|(same, _)| same).collect())
}

/// Returns the keys that were skipped because a session holds them.
async fn write(session: &Session<'_>, entries: Vec<(String, Content)>) -> Result<Vec<String>, CliError> {
    let (keys, total) = (session.client.because("import").keys(), entries.len());
    let (mut entries, mut skipped, mut done) = (entries.into_iter(), Vec::new(), 0);
    while done < total {
        let (mut transaction, mut names, mut bytes) = (keys.transaction(), Vec::new(), 0);
        for (key, Content { value, flags }) in entries.by_ref().take(OPERATIONS_MAX) {
            bytes += key.len() + value.len();
            transaction = transaction.put_unless_held(&key, value, flags);
            names.push(key);
            if bytes >= TRANSACTION_BYTES {
                break;
            }
        }
        let failure = format!("the import failed after {done} of {total} keys, and can be repeated");
        let outcome = transaction.commit().await.map_err(|error| failed(&failure, error))?.value;
        let results = outcome.map_err(|checks| {
            let why: Vec<String> = checks.into_iter().map(|check| check.message).collect();
            CliError::Other(format!("{failure}: {}", why.join("; ")))
        })?;
        skipped.extend(names.into_iter().zip(results).filter(|(_, it)| it.mod_rev == 0).map(|(key, _)| key));
        done = total - entries.len();
        if done < total {
            session.console.progress(&format!("imported {done} of {total} keys"));
        }
    }
    session.console.end_progress();
    Ok(skipped)
}
