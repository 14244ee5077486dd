//! The rules by which the balancer, the SDK and the leader decide which instances get requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::release::{ON_AUTOMATIC_PORT, SUPERVISOR_KEY};

#[cfg(test)]
mod tests;

/// The default time between the health checks of a healthy instance.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The default time until a check is repeated whose result contradicts the earlier ones.
pub const RECHECK_INTERVAL: Duration = Duration::from_millis(300);

/// The default number of consecutive failed checks that make an instance unhealthy.
pub const FALL: u32 = 3;

/// The default path of a health check.
pub const HEALTH_PATH: &str = "/health";

/// Leases that expire within this time count as having expired together. Their last heartbeats were up to a TTL apart.
pub const TOGETHER: Duration = Duration::from_secs(60);

/// How long expired instances are kept, unless a balancer's `keepExpired` says otherwise.
pub const KEEP_EXPIRED: Duration = Duration::from_hours(1);

/// Percentages by version.
pub type Shares = BTreeMap<String, u32>;

/// An instance of one service, as far as the rules need it.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    /// Its version.
    pub version: &'a str,
    /// Whether its lease has expired.
    pub is_expired: bool,
    /// Whether it is in service and has passed its health check.
    pub is_healthy: bool,
}

/// Decides which versions of a service get its requests.
#[derive(Clone, Copy, Debug)]
pub struct VersionRule<'a> {
    /// The service's shares. Without any, all versions are equal.
    pub shares: &'a Shares,
    /// Its previous shares, newest first.
    pub previous: &'a [Shares],
    /// A version that gets no requests even if there is no other, such as one on standby.
    pub barred: Option<&'a str>,
}

impl<'a> VersionRule<'a> {
    /// Returns the shares that apply: the newest that give a share to a healthy version. With `None`, any version that is
    /// not barred is better than an error.
    pub fn deciding_shares(self, mut is_healthy: impl FnMut(&'a str) -> bool) -> Option<&'a Shares> {
        let falls_back = !self.shares.is_empty() && self.barred.is_none();
        let mut candidates = std::iter::once(self.shares).chain(self.previous.iter().filter(|_| falls_back));
        candidates.find(|shares| shares.iter().any(|(version, percent)| *percent > 0 && is_healthy(version)))
    }

    /// Returns whether `version` gets requests, given the result of [`VersionRule::deciding_shares`].
    pub fn admits(self, deciding: Option<&Shares>, version: &str) -> bool {
        self.barred != Some(version) && deciding.is_none_or(|shares| has_share(shares, version))
    }
}

/// Whether `version` has a share above 0.
pub fn has_share(shares: &Shares, version: &str) -> bool {
    shares.get(version).is_some_and(|percent| *percent > 0)
}

/// Whether an instance that expires `now` may have crashed, because it was last down at `down_at`. Another program may
/// then answer at its address, so it is never kept.
pub fn may_have_crashed(down_at: Option<Instant>, ttl: Duration, now: Instant) -> bool {
    down_at.is_some_and(|at| now < at + ttl)
}

/// Whether the instance with this `metadata` is a supervisor's copy on an automatic port. No other program is configured
/// to listen there, so it may be kept even if it expires alone.
pub fn has_automatic_port(metadata: &BTreeMap<String, String>) -> bool {
    metadata.get(SUPERVISOR_KEY).is_some_and(|value| value == ON_AUTOMATIC_PORT)
}

/// Returns the URLs that have expired within [`TOGETHER`] of another one. `expiries` has the URL and the time for each
/// expired instance of a service that still seemed alive.
///
/// Any other instance looks as if it had crashed, and a program that has taken its port between two health checks would get
/// its requests. It is kept only if it [has an automatic port](has_automatic_port).
pub fn expired_together<'a>(expiries: impl IntoIterator<Item = (&'a str, Instant)>) -> BTreeSet<&'a str> {
    let mut expiries = Vec::from_iter(expiries);
    expiries.sort_by_key(|(_, at)| *at);
    // One process may have several records, whose URLs then differ at most in their paths.
    let is_same_process = |url: &str, other: &str| url.split('/').take(3).eq(other.split('/').take(3));
    let pairs = expiries.iter().zip(expiries.iter().skip(1));
    let together = pairs.filter(|((url, at), (next_url, next_at))| {
        !is_same_process(url, next_url) && *next_at < *at + TOGETHER
    });
    together.flat_map(|((url, _), (next_url, _))| [*url, *next_url]).collect()
}

/// Whether the expired instances of a service get requests, which they do while they outnumber the healthy registered
/// ones. The likely cause is then a network fault or a credential.
pub fn keeps_expired(members: &[Member<'_>], shares: &Shares) -> bool {
    let usable = || members.iter().filter(|member| member.is_expired || member.is_healthy);
    // A version on trial or on standby has no share, and cannot take the requests of the others.
    let shares_apply = usable().any(|member| has_share(shares, member.version));
    let counted = || usable().filter(|member| !shares_apply || has_share(shares, member.version));
    2 * counted().filter(|member| member.is_expired).count() > counted().count()
}

/// Whether other versions have taken over from the expired `version`, which has no share. The shares of a deploy end with
/// the last record of its losing version, so `recent` has those that ended within [`TOGETHER`].
pub fn is_replaced(version: &str, members: &[Member<'_>], recent: &Shares) -> bool {
    let is_favoured = |member: &Member<'_>| member.is_healthy && has_share(recent, member.version);
    if !has_share(recent, version) && members.iter().any(is_favoured) {
        return true;
    }
    let registered = || members.iter().filter(|member| !member.is_expired);
    registered().any(|member| member.is_healthy) && registered().all(|member| member.version != version)
}

/// Whether a replaced `version` returns if its successors stop within [`TOGETHER`] of its expiry. Unless the `recent` shares
/// have left it out, they may only be copies on trial that have registered again first.
pub fn may_return(version: &str, recent: &Shares) -> bool {
    recent.is_empty() || has_share(recent, version)
}
