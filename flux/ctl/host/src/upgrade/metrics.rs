//! Gives the balancer of an upgraded host the metrics port that `registryctl prometheus` expects.

use flux_commands::prometheus::METRICS_PORT;
use flux_session::host::layout::{BALANCER_CONFIG, Layout};
use flux_session::{CliError, Session};

use crate::config::differences::parse;
use crate::config::files::scalar;
use crate::config::lines::with_balancer_key;
use crate::config::record::Record;
use crate::system::changes::Changes;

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
    let edited = with_balancer_key(&text, &line);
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
