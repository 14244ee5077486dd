//! Checks, before a restore changes anything, that the cluster can store all of a backup.

use flux_client::Code;
use flux_session::{CliError, Session};
use proto::backup::Extras;

/// The roles that tokens can have below feature level 4.
const OLDER_ROLES: [&str; 5] = ["read", "register", "balance", "operate", "admin"];

/// Returns whether the cluster is at feature level 4. Fails if it is not and the backup needs that.
pub(super) async fn check(session: &Session<'_>, extras: &Extras) -> Result<bool, CliError> {
    match session.client.reports(None, "").await {
        Ok(_) => return Ok(true),
        Err(error) if error.code() == Code::Unimplemented => {}
        Err(error) => return Err(CliError::call("cannot restore", error)),
    }
    let mut grants = extras.tokens.iter().flat_map(|token| &token.info).flat_map(|info| &info.grants);
    let has_new_grant =
        grants.any(|grant| !OLDER_ROLES.contains(&grant.split(':').next().unwrap_or_default()));
    let others = [
        (extras.settings.iter().any(|entry| entry.min_drain_ms > 0), "minDrain"),
        (has_new_grant, "tokens with new grants"),
    ];
    let others = others.into_iter().filter_map(|(has, name)| has.then_some(name));
    let needs: Vec<&str> = extras.tables.iter().map(|saved| saved.table.as_str()).chain(others).collect();
    if needs.is_empty() {
        return Ok(false);
    }
    Err(CliError::Refused {
        what: format!(
            "the backup needs feature level 4, which this cluster has not reached: it has {}",
            needs.join(", ")
        ),
        hint: "nothing was restored; upgrade all nodes, and start or remove those that are stopped"
            .to_owned(),
    })
}
