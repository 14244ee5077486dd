//! Finds out whether other hosts can take a service's requests while its unit restarts.

mod level_8;

use flux_client::{Error, Instance};
use flux_commands::losses;
use flux_session::Session;
use proto::registry::v1::loss::Need;

/// What the other hosts can do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Substitutes {
    /// Whether they can take all the requests of this host's copies.
    pub suffice: bool,
    /// Whether the leader applies the same rule when it decides on a pause. One of 0.1.4 or earlier ignores tags.
    pub leader_agrees: bool,
}

/// `copy` is this host's newest instance that is up, and `others` are the instances at other addresses than `addresses`.
pub(super) async fn find(
    session: &Session<'_>,
    addresses: &[String],
    copy: &Instance,
    others: &[Instance],
) -> Result<Substitutes, Error> {
    Ok(match losses::read(session, Some(&copy.service), addresses.to_vec()).await? {
        Some(losses) => Substitutes {
            suffice: losses.iter().all(|loss| loss.need() == Need::MinReady),
            leader_agrees: true,
        },
        None => {
            let suffice = Box::pin(level_8::has_substitute(&session.client, copy, others)).await;
            Substitutes { suffice, leader_agrees: false }
        }
    })
}
