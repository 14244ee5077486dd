//! Gives the balancer of an upgraded host the metrics port that `registryctl prometheus` expects.

use super::changes::Changes;
use super::differences::parse;
use super::files::scalar;
use super::layout::{BALANCER_CONFIG, Layout};
use super::record::Record;
use crate::commands::prometheus::METRICS_PORT;
use crate::{CliError, Session};

/// Adds the key `metrics`, unless the file has it, if only as a comment. The balancer notices the change by itself.
pub(super) fn enable(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    let Some(text) = layout.read(BALANCER_CONFIG)?.filter(|_| record.has_balancer()) else { return Ok(()) };
    let is_declined =
        |line: &str| line.strip_prefix('#').is_some_and(|rest| rest.trim().starts_with("metrics:"));
    if parse(&text).get("metrics").is_some() || text.lines().any(is_declined) {
        return Ok(());
    }
    let address = record.at(METRICS_PORT).to_string();
    let line = format!("metrics: {}", scalar(&address));
    // Users append their routes to the end of the file.
    let edited = match text.split_once("\nadmin:") {
        Some((before, after)) => format!("{before}\n{line}\nadmin:{after}"),
        None => format!("{line}\n{text}"),
    };
    if parse(&edited)["metrics"] == address {
        changes.edit(BALANCER_CONFIG, &edited)?;
        session.log(&format!(
            "the balancer now serves metrics at {address}, for a token from `registryctl prometheus`"
        ));
    } else {
        session.log(&format!(
            "warning: for `registryctl prometheus`, add `{line}` to {}",
            layout.shown(BALANCER_CONFIG)
        ));
    }
    Ok(())
}
