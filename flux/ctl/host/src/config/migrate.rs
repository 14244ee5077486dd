//! Reads and converts the files that earlier releases have left on a host.
//!
//! | File | Difference | Remedy |
//! |---|---|---|
//! | `client.env` | It lacks the host's address. | `upgrade` adds it. |
//! | `balancer.yaml` | It lacks the metrics port. | `upgrade` adds it. |
//! | `balancer.yaml` | It has `streamDrainTimeout`. | A restore renames the key. |
//! | `balancer.yaml` | The route `hide-metrics` is too wide. | `doctor` names it. |
//! | `services/NAME.env` | It has another comment, or an unused variable. | [`service_files`](super::service_files) ignores them. |
//! | `float/ready` | keepalived checks the balancer without a guard. | `hosts float` deletes it. |

use flux_commands::prometheus::METRICS_PORT;
use flux_session::host::layout::{self, BALANCER_CONFIG, Layout};
use flux_session::{CliError, Session};
use flux_supervisor::{ADDRESS_VARIABLE, is_own, local_host};
use serde_json::{Value, json};

use super::differences::{balancer_settings, parse};
use super::files::scalar;
use super::lines::{self, recorded_address, with_balancer_key};
use super::record::Record;
use crate::system::changes::Changes;

/// The check that release 0.1.4 has given to keepalived.
pub(crate) const FLOAT_READY_SCRIPT: &str = "etc/flux/float/ready";

/// Records the address that the services use, which is that of the `record` unless the host has several.
pub(crate) async fn record_address(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    if recorded_address(layout).is_some() {
        return Ok(());
    }
    if !is_own(record.address) {
        session.log(&format!(
            "warning: this host lacks its address {}; bring it back and repeat the command, or run `registryctl hosts address`",
            record.address
        ));
        return Ok(());
    }
    let address = local_host(&layout.endpoints()?).await.unwrap_or_else(|| record.address.to_string());
    let text = layout.read(layout::CLIENT_ENV)?.unwrap_or_default();
    match lines::with_line(&text, &format!("{ADDRESS_VARIABLE}="), &address, true) {
        Some(text) => changes.edit(layout::CLIENT_ENV, &text).map(drop),
        None => Ok(()),
    }
}

/// Gives the balancer the port that `registryctl prometheus` expects, unless the file has the key `metrics`, if only as a
/// comment. The balancer notices the change by itself.
pub(crate) fn add_metrics_port(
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

/// Returns the `text` of a balancer's file with the successor of `streamDrainTimeout`, which releases up to 0.1.4 wrote.
pub(crate) fn rename_balancer_keys(text: &str) -> String {
    let successor =
        if parse(text)["reconnectAfter"].is_null() { "\nreconnectAfter:" } else { "\n# streamDrainTimeout:" };
    text.replace("\nstreamDrainTimeout:", successor)
}

/// Describes the route `hide-metrics` of release 0.1.2, with a remedy. The route is not narrowed unasked, because it may be
/// all that hides an application's metrics at `/metrics/`.
pub(crate) fn wide_metrics_route(layout: &Layout) -> Option<(String, String)> {
    let is_too_wide =
        |route: &Value| route["name"] == "hide-metrics" && route["match"] == json!({"path": "/metrics"});
    let settings = balancer_settings(layout);
    if settings["registryRoutes"] != true || !settings["routes"].as_array()?.iter().any(is_too_wide) {
        return None;
    }
    Some((
        "the route hide-metrics responds with 404 to every site's pages below /metrics/".to_owned(),
        format!(
            "change its path to `{{ exact: /metrics }}` in {} and reload the balancer, or rename the route to keep them hidden",
            layout.shown(BALANCER_CONFIG)
        ),
    ))
}
