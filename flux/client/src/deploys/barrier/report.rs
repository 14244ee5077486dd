//! The result of a deploy barrier.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use flux_records::Cause;
use flux_records::wording::first_of;
use proto::registry::v1 as wire;
use serde::Serialize;

/// The number of participants that a message names. The report itself lists all of them.
const NAMED_MAX: usize = 20;

/// The state of a [`Barrier`](crate::Barrier). Its `Display` form says what the barrier is waiting for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BarrierReport {
    /// Whether the barrier holds.
    pub outcome: BarrierOutcome,
    /// The number of participants that have confirmed.
    pub confirmed: u32,
    /// The participants that the barrier is waiting for. An entry without an id stands for the service's `min_drain`.
    pub unconfirmed: Vec<Unconfirmed>,
    /// The participants that have not confirmed and were not waited for. They may still send requests.
    pub lost: Vec<Unconfirmed>,
    /// Conditions that weaken the result, such as an empty roster.
    pub warnings: Vec<String>,
    /// Set if the outcome is [`BarrierOutcome::BudgetNotMet`].
    pub budget: Option<Budget>,
    /// The number of calls, streams and busy TCP connections that the balancers have cut to end a drain. A warning names it too.
    #[serde(skip)]
    pub cut: u32,
    #[doc(hidden)]
    #[serde(skip)]
    pub unaware: Vec<IpAddr>,
    #[doc(hidden)]
    #[serde(skip)]
    pub cache_time: Duration,
    /// What is left of the deadline for the requests of the participant that has applied a drain last.
    #[serde(skip)]
    pub(crate) time_left: Duration,
    #[serde(skip)]
    pub(crate) min_drain_left: Duration,
}

/// Whether a barrier holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BarrierOutcome {
    /// Every participant has confirmed, apart from the lost ones.
    Confirmed,
    /// A participant has not confirmed.
    TimedOut,
    /// Draining would leave fewer than `min_ready` instances ready. The instance is still up.
    BudgetNotMet,
}

/// A participant that has not confirmed a barrier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Unconfirmed {
    /// The participant's id.
    pub id: String,
    /// The participant's name, which for a balancer is its `--name`.
    pub name: String,
    /// For example "health check got 503" or "2 requests in flight".
    pub reason: String,
    #[doc(hidden)]
    #[serde(skip)]
    pub cause: Cause,
}

/// The disruption budget that holds back a drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Budget {
    /// The service's setting.
    pub min_ready: u32,
    /// The ids of the service's other instances that are ready.
    pub ready: Vec<String>,
}

impl BarrierReport {
    /// Returns whether the barrier holds.
    pub fn is_confirmed(&self) -> bool {
        self.outcome == BarrierOutcome::Confirmed
    }

    /// Returns how much longer the drain waits for the service's `min_drain`, in whole seconds, if it does.
    pub fn min_drain_left(&self) -> Option<Duration> {
        Some(self.min_drain_left).filter(|left| !left.is_zero())
    }
}

impl From<wire::BarrierResponse> for BarrierReport {
    fn from(response: wire::BarrierResponse) -> BarrierReport {
        use wire::barrier_response::Outcome;
        let outcome = match response.outcome() {
            Outcome::Confirmed => BarrierOutcome::Confirmed,
            Outcome::BudgetNotMet => BarrierOutcome::BudgetNotMet,
            Outcome::TimedOut | Outcome::Unspecified => BarrierOutcome::TimedOut,
        };
        let convert = |list: Vec<wire::Unconfirmed>| list.into_iter().map(Unconfirmed::from).collect();
        BarrierReport {
            outcome,
            confirmed: response.confirmed,
            unconfirmed: convert(response.unconfirmed),
            lost: convert(response.lost),
            warnings: response.warnings,
            budget: response.budget.map(|wire::Budget { min_ready, ready }| Budget { min_ready, ready }),
            cut: 0,
            unaware: response.unaware.iter().filter_map(|address| address.parse().ok()).collect(),
            cache_time: Duration::from_secs(response.cache_time_s.into()),
            time_left: Duration::ZERO,
            min_drain_left: Duration::from_secs(response.min_drain_left_s.into()),
        }
    }
}

impl From<wire::Unconfirmed> for Unconfirmed {
    fn from(wire::Unconfirmed { id, name, reason, cause }: wire::Unconfirmed) -> Unconfirmed {
        Unconfirmed { id, name, reason, cause: Cause::named(&cause) }
    }
}

impl fmt::Display for BarrierReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.outcome, &self.budget) {
            (BarrierOutcome::Confirmed, _) if self.confirmed == 1 => f.write_str("confirmed by 1 balancer"),
            (BarrierOutcome::Confirmed, _) => write!(f, "confirmed by {} balancers", self.confirmed),
            (BarrierOutcome::BudgetNotMet, Some(Budget { min_ready, ready })) => {
                write!(f, "waiting for minReady: {} of {min_ready} other instances are ready", ready.len())
            }
            (BarrierOutcome::BudgetNotMet, None) => f.write_str("waiting for minReady"),
            (BarrierOutcome::TimedOut, _) if self.unconfirmed.is_empty() => match self.warnings.first() {
                Some(warning) => write!(f, "waiting: {warning}"),
                None => f.write_str("waiting for the registry"),
            },
            (BarrierOutcome::TimedOut, _) => {
                write!(f, "waiting for {}", first_of(NAMED_MAX, &self.unconfirmed))
            }
        }
    }
}

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.reason)
    }
}
