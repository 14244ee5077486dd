//! Gives the balancer of an upgraded host the metrics port that `registryctl prometheus` expects.

use super::changes::Changes;
use super::differences::parse;
use super::files::scalar;
use super::layout::{BALANCER_CONFIG, Layout};
use super::new_settings::{lacks, with_line};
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
    if !lacks(&text, "metrics") {
        return Ok(());
    }
    let address = record.at(METRICS_PORT).to_string();
    let line = format!("metrics: {}", scalar(&address));
    let edited = with_line(&text, &line);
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
