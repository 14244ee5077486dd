//! `kv export`, in the format of `consul kv export`.

use base64::prelude::{BASE64_STANDARD, Engine};
use flux_session::output::console::printable_json;
use flux_session::registry::keys::{failed, warn_of_slash};
use flux_session::{CliError, Session};
use serde::Serialize;

use super::{allows, read, warn_of_paths};

#[derive(Serialize)]
struct Record {
    key: String,
    flags: u64,
    /// Base64.
    value: String,
}

pub(super) async fn run(session: &mut Session<'_>, range: &read::Range) -> Result<(), CliError> {
    warn_of_slash(session, range.prefix());
    let answer = read::keys(session, range.stale).list(range.prefix()).await;
    let entries = answer.map_err(|error| failed("cannot export the keys", error))?.value;
    if let Ok(caller) = Box::pin(session.client.whoami()).await
        && !allows(&caller.value.grants, "kv-read", range.prefix())
    {
        session.log("warning: the export omits any keys that the token may not read; `registryctl whoami` shows its grants");
    }
    for held in entries.iter().filter(|it| it.session.is_some()) {
        session.log(&format!(
            "warning: {:?} is held as a lock, so its value may be wrong by the time of an import",
            held.key
        ));
    }
    warn_of_paths(session, entries.iter().map(|it| it.key.as_str()));
    let records: Vec<Record> = entries
        .into_iter()
        .map(|it| Record { key: it.key, flags: it.flags, value: BASE64_STANDARD.encode(it.value) })
        .collect();
    let text = if session.output.json {
        serde_json::to_string(&records)
    } else {
        serde_json::to_string_pretty(&records)
    };
    let text = text.expect("strings and numbers serialise") + "\n";
    session.print(&printable_json(&text))
}
