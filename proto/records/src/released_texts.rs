//! Facts for which a released message or row has only a text.
//!
//! Programs of different releases write and read these texts, so their wording must not change. The sender formats one of these
//! types, and the receiver parses it. No other code may depend on the words. A new fact gets a field or a code instead.

#[cfg(test)]
mod tests;

use std::fmt;

/// The reason that a registration gives for a drain of its own instance. Any other reason is an operator's.
pub const OWN_DRAIN_REASON: &str = "shutting down";

/// The reason of an obstacle for an instance that the balancer has yet to check. It says nothing about the instance's health.
pub const UNCHECKED_REASON: &str = "waiting for a health check";

/// Why an instance that is up is not in rotation at a balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum NotReady<'a> {
    /// The balancer has ejected it for some seconds, because of failed requests that `cause` describes.
    Ejected { cause: &'a str, seconds: u64 },
    /// The health check of `path` got a status that does not count as healthy. `setting` names the source of the path.
    BadStatus { status: u16, path: &'a str, setting: &'a str },
    /// The balancer cannot serve a route in its tags.
    TagRejected { detail: &'a str },
    /// A reason on which no decision depends.
    Other(&'a str),
}

impl<'a> NotReady<'a> {
    const EJECTED: &'static str = "; ejected for ";
    const BAD_STATUS: &'static str = "health check got ";
    const SET_BY: &'static str = ", set by ";
    const TAG_REJECTED: &'static str = "a route in its tags is rejected: ";

    /// Reads the reason of an obstacle.
    pub fn parse(text: &'a str) -> NotReady<'a> {
        if let Some(detail) = text.strip_prefix(Self::TAG_REJECTED) {
            return NotReady::TagRejected { detail };
        }
        Self::parse_bad_status(text).or_else(|| Self::parse_ejected(text)).unwrap_or(NotReady::Other(text))
    }

    fn parse_bad_status(text: &'a str) -> Option<NotReady<'a>> {
        let rest = text.strip_prefix(Self::BAD_STATUS)?;
        // A long reason is cut, and an earlier release names only the status.
        let (status, rest) = rest.split_once(" for ").unwrap_or((rest, ""));
        let (path, setting) = rest.rsplit_once(Self::SET_BY).unwrap_or((rest, ""));
        Some(NotReady::BadStatus { status: status.parse().ok()?, path, setting })
    }

    fn parse_ejected(text: &'a str) -> Option<NotReady<'a>> {
        let (cause, rest) = text.rsplit_once(Self::EJECTED)?;
        Some(NotReady::Ejected { cause, seconds: rest.strip_suffix(" s")?.parse().ok()? })
    }
}

impl fmt::Display for NotReady<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotReady::Ejected { cause, seconds } => write!(out, "{cause}{}{seconds} s", Self::EJECTED),
            NotReady::BadStatus { status, path, setting } => {
                write!(out, "{}{status} for {path}{}{setting}", Self::BAD_STATUS, Self::SET_BY)
            }
            NotReady::TagRejected { detail } => write!(out, "{}{detail}", Self::TAG_REJECTED),
            NotReady::Other(text) => out.write_str(text),
        }
    }
}

/// Why the registry refuses a change of routes. The error's code is the same for every cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum RouteRefusal<'a> {
    /// The service `owner` has the host, or one that the wildcard `host` covers.
    HostTaken { host: &'a str, owner: &'a str },
    /// The change would lift an access policy, as `loss` describes.
    LiftsPolicy { loss: &'a str },
}

impl<'a> RouteRefusal<'a> {
    const COVERS: &'static str = " covers a host that";
    const BELONGS: &'static str = " belongs to the service ";
    const KEEP_POLICY: &'static str =
        ": keep the policy, or confirm with --allow-public (allowPublic in the API)";

    /// Reads the message of an error. Returns `None` for another cause.
    pub fn parse(text: &'a str) -> Option<RouteRefusal<'a>> {
        if let Some((loss, _)) = text.split_once(Self::KEEP_POLICY) {
            return Some(RouteRefusal::LiftsPolicy { loss });
        }
        let (subject, owner) = text.split_once(Self::BELONGS)?;
        let host = subject.strip_suffix(Self::COVERS).unwrap_or(subject).rsplit(' ').next()?;
        Some(RouteRefusal::HostTaken { host, owner })
    }
}

impl fmt::Display for RouteRefusal<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteRefusal::HostTaken { host, owner } if host.starts_with('*') => {
                write!(out, "{host}{}{}{owner}", Self::COVERS, Self::BELONGS)
            }
            RouteRefusal::HostTaken { host, owner } => write!(out, "the host {host}{}{owner}", Self::BELONGS),
            RouteRefusal::LiftsPolicy { loss } => write!(out, "{loss}{}", Self::KEEP_POLICY),
        }
    }
}

/// A refusal to replace copies because balancers are lost, as a supervisor replies to `reload`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostObjection<'a> {
    /// Names the balancers, and the harm to them.
    pub cause: &'a str,
}

impl<'a> LostObjection<'a> {
    /// Follows the cause.
    pub const REMEDY: &'static str = "reconnect the balancer, run `registryctl balancers remove` if it is gone, or give --ignore-lost-balancers";

    /// Returns `None` for another failure.
    pub fn parse(text: &'a str) -> Option<LostObjection<'a>> {
        Some(LostObjection { cause: text.strip_suffix(Self::REMEDY)?.strip_suffix("; ")? })
    }
}

impl fmt::Display for LostObjection<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}; {}", self.cause, Self::REMEDY)
    }
}

/// What is left of a service's least drain time, as the reason for which a barrier waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinDrainLeft {
    /// The time, rounded up.
    pub seconds: u64,
}

impl MinDrainLeft {
    /// Returns `None` for another reason.
    pub fn parse(text: &str) -> Option<MinDrainLeft> {
        Some(MinDrainLeft { seconds: text.strip_suffix(" s left")?.parse().ok()? })
    }
}

impl fmt::Display for MinDrainLeft {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} s left", self.seconds)
    }
}

/// A balancer that a barrier has passed over because it has stopped, as a warning in the barrier's report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoppedBalancer<'a> {
    /// The balancer's name.
    pub name: &'a str,
}

impl<'a> StoppedBalancer<'a> {
    const PREFIX: &'static str = "the balancer ";
    const SUFFIX: &'static str = " has stopped, and applies this only once it reaches the registry again";

    /// Returns `None` for another warning.
    pub fn parse(text: &'a str) -> Option<StoppedBalancer<'a>> {
        Some(StoppedBalancer { name: text.strip_prefix(Self::PREFIX)?.strip_suffix(Self::SUFFIX)? })
    }
}

impl fmt::Display for StoppedBalancer<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}{}", Self::PREFIX, self.name, Self::SUFFIX)
    }
}

/// Why a barrier does not know that a participant has applied a revision of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Lag {
    /// It has been silent for some seconds.
    Unreachable { seconds: u64 },
    /// The current leader has no report from it.
    NoReport,
    /// It has `applied` an earlier revision than the `needed` one, or 0 if it has no catalog.
    Behind { applied: u64, needed: u64 },
}

impl Lag {
    const NO_REPORT: &str = "has not reported to the current leader yet";
    const NO_CATALOG: &str = "has no catalog of this cluster yet";

    /// Returns `None` for another reason. The text for a participant without a catalog gives 0 for both revisions.
    pub fn parse(text: &str) -> Option<Lag> {
        if let Some(time) = text.strip_prefix("unreachable for ") {
            return Some(Lag::Unreachable { seconds: time.strip_suffix(" s")?.parse().ok()? });
        }
        match text {
            Self::NO_REPORT => Some(Lag::NoReport),
            Self::NO_CATALOG => Some(Lag::Behind { applied: 0, needed: 0 }),
            _ => {
                let (applied, needed) =
                    text.strip_prefix("has applied revision ")?.split_once(", not yet ")?;
                Some(Lag::Behind { applied: applied.parse().ok()?, needed: needed.parse().ok()? })
            }
        }
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lag::Unreachable { seconds } => write!(out, "unreachable for {seconds} s"),
            Lag::NoReport => out.write_str(Self::NO_REPORT),
            Lag::Behind { applied: 0, .. } => out.write_str(Self::NO_CATALOG),
            Lag::Behind { applied, needed } => {
                write!(out, "has applied revision {applied}, not yet {needed}")
            }
        }
    }
}

/// A certificate that is pending although no order has failed, as the reason of a balancer's problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingOrder<'a> {
    /// The name in the certificate.
    pub name: &'a str,
}

impl<'a> PendingOrder<'a> {
    /// Returns `None` for another reason.
    pub fn parse(text: &'a str) -> Option<PendingOrder<'a>> {
        Some(PendingOrder { name: text.strip_prefix("ordering ")? })
    }
}

impl fmt::Display for PendingOrder<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ordering {}", self.name)
    }
}

/// A host that stopped reporting during a deploy, as a note in the deploy's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VanishedHost<'a> {
    /// The host's name.
    pub name: &'a str,
}

impl<'a> VanishedHost<'a> {
    const SUFFIX: &'static str = " vanished, and was not waited for";

    /// Returns `None` for another note.
    pub fn parse(text: &'a str) -> Option<VanishedHost<'a>> {
        Some(VanishedHost { name: text.strip_suffix(Self::SUFFIX)? })
    }
}

impl fmt::Display for VanishedHost<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}", self.name, Self::SUFFIX)
    }
}
