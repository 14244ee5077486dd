//! `kv export` and `kv import`, in the format of `consul kv export`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use flux_client::{VALUE_BYTES_MAX, check_key};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{failed, input, read, warn_of_slash};
use crate::console::printable_json;
use crate::output::line;
use crate::{CliError, Session};

/// The file is held in memory. An export is a third larger than its values.
const FILE_BYTES_MAX: usize = 2 << 30;

/// The registry's limit for one transaction.
const OPERATIONS_MAX: usize = 128;

/// A transaction ends once it has this size. With the largest key and value on top, it is still within the limit.
const TRANSACTION_BYTES: usize = 96 << 10;

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// The file, or - for standard input.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Put this and a slash before each key.
    #[arg(long)]
    prefix: Option<String>,
}

/// A key in the file. Unknown fields are refused, because a namespace, for one, would change what the key means.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Record {
    key: String,
    #[serde(default)]
    flags: u64,
    /// Base64. Null is an empty value, but the field must be present.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
}

pub(super) async fn export(session: &mut Session<'_>, range: &read::Range) -> Result<(), CliError> {
    warn_of_slash(session, range.prefix());
    let answer = read::keys(session, range.stale).list(range.prefix()).await;
    let entries = answer.map_err(|error| failed("cannot export the keys", error))?.value;
    if let Ok(caller) = Box::pin(session.client.whoami()).await
        && !caller.value.grants.iter().any(|grant| covers(grant, range.prefix()))
    {
        session.log("warning: the export omits any keys that the token may not read; `registryctl whoami` shows its grants");
    }
    for held in entries.iter().filter(|it| it.session.is_some()) {
        session.log(&format!(
            "warning: {:?} is held as a lock, so its value may be wrong by the time of an import",
            held.key
        ));
    }
    let records: Vec<Record> = entries
        .into_iter()
        .map(|it| Record { key: it.key, flags: it.flags, value: Some(BASE64_STANDARD.encode(it.value)) })
        .collect();
    let text = if session.output.json {
        serde_json::to_string(&records)
    } else {
        serde_json::to_string_pretty(&records)
    };
    let text = text.expect("strings and numbers serialise") + "\n";
    session.print(&printable_json(&text))
}

/// Returns whether `grant` allows reading all keys with `prefix`.
fn covers(grant: &str, prefix: &str) -> bool {
    let (role, scope) = grant.split_once(':').unwrap_or((grant, ""));
    grant == "admin" || (role.starts_with("kv-") && prefix.starts_with(scope.trim_end_matches('*')))
}

pub(super) async fn import(session: &mut Session<'_>, what: &Import) -> Result<(), CliError> {
    // `consul kv import` takes a file as @FILE.
    let unmarked = what.file.to_str().and_then(|name| name.strip_prefix('@')).filter(|_| !what.file.exists());
    let path = unmarked.map_or(what.file.as_path(), Path::new);
    let prefix = what.prefix.as_deref().unwrap_or_default();
    warn_of_slash(session, prefix);
    let entries = parse(&input::read(session, path, FILE_BYTES_MAX, "2 GiB").await?, prefix);
    let entries = entries.map_err(|why| CliError::Usage {
        what: format!("nothing was imported: {why}"),
        hint: r#"expected the output of `consul kv export`: [{"key": "a/b", "flags": 0, "value": "BASE64"}]"#
            .to_owned(),
    })?;
    let (keys, total, mut done) = (session.client.because("import").keys(), entries.len(), 0);
    let (mut entries, mut skipped) = (entries.into_iter(), Vec::new());
    while done < total {
        let (mut transaction, mut names, mut bytes) = (keys.transaction(), Vec::new(), 0);
        for (key, (value, flags)) in entries.by_ref().take(OPERATIONS_MAX) {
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
    for key in &skipped {
        session.log(&format!("skipped {key:?}, which is held as a lock"));
    }
    let imported = total - skipped.len();
    let text = match imported {
        _ if session.output.json => line(&json!({ "imported": imported, "skipped": skipped })),
        1 => "imported 1 key\n".to_owned(),
        _ => format!("imported {imported} keys\n"),
    };
    session.print(&text)
}

/// Checks the whole file, and returns the value and the flags of each key.
fn parse(file: &[u8], prefix: &str) -> Result<BTreeMap<String, (Vec<u8>, u64)>, String> {
    let text = flux_input::file::text(file).map_err(|error| error.to_string())?;
    let records: Vec<Record> =
        serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| error.to_string())?;
    let slash = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
    let mut entries = BTreeMap::new();
    for (index, record) in records.into_iter().enumerate() {
        let key = format!("{prefix}{slash}{}", record.key);
        check_key(&key).map_err(|error| format!("entry {}: {error}", index + 1))?;
        let value = BASE64_STANDARD
            .decode(record.value.unwrap_or_default())
            .map_err(|_| format!("the value of {key:?} is not base64"))?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(format!("the value of {key:?} has {} bytes, and the limit is 512 KiB", value.len()));
        }
        if entries.insert(key, (value, record.flags)).is_some() {
            return Err(format!("the key {:?} appears twice", record.key));
        }
    }
    Ok(entries)
}
