//! Reads the end of a unit's log, without the secrets of a service.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use flux_session::Session;
use flux_session::files::dotenv::{self, ByName};
use flux_session::host::layout::{SERVICES, VARIABLES};
use flux_supervisor::Secrets;

use super::query::query;
use super::unit_syntax::assignments;

/// The number of log lines that a failure shows. Node.js and Ruby print the cause above the stack.
const LINES: usize = 40;

pub(crate) async fn show(session: &Session<'_>, unit: &str, since: SystemTime) {
    read(unit, since).await.iter().for_each(|line| session.log(&format!("{unit}: {line}")));
}

/// Returns the lines that explain a failure.
pub(crate) async fn read(unit: &str, since: SystemTime) -> Vec<String> {
    query("journalctl", &["--sync"]).await;
    last_lines(unit, since, LINES).await
}

pub(crate) async fn last_lines(unit: &str, since: SystemTime, count: usize) -> Vec<String> {
    let since = format!("--since=@{:.6}", since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64());
    // With --since and without --reverse, some versions print the first lines.
    let args = ["--quiet", "--output=cat", "--reverse", &since, &format!("--lines={count}"), "--unit", unit];
    let text = query("journalctl", &args).await;
    secrets(unit).mask(text.as_bytes(), false).lines().rev().map(str::to_owned).collect()
}

fn secrets(unit: &str) -> Secrets {
    let Some(name) = unit.strip_prefix("flux-run@").and_then(|rest| rest.strip_suffix(".service")) else {
        return Secrets::default();
    };
    let copy =
        dotenv::read(Path::new(&format!("/{VARIABLES}/{name}.env")), &ByName::new()).unwrap_or_default();
    let own = assignments(&std::fs::read_to_string(format!("/{SERVICES}/{name}.env")).unwrap_or_default());
    let own = own.into_iter().map(|it| (it.name, it.value));
    Secrets::among(copy.into_values().map(|it| (it.name, it.value)).chain(own))
}
