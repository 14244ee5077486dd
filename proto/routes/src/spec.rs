//! A validated route, before a balancer has added its defaults and looked up its policies.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use flux_config::yaml::{Problem, Spanned};
use ipnet::IpNet;

use crate::compression::Compression;
use crate::error_pages::ErrorPagesFile;
use crate::hashing::{hash, mix};
use crate::rewrite::{DirectResponse, HeaderEdits, Redirect, Rewrite};
use crate::rules::Rules;
use crate::values::{HashOn, StrategyName};

/// The service name that means all services in the configuration.
pub const ALL_SERVICES: &str = "*";

/// The route name of unmatched requests in metrics and logs.
pub const NONE: &str = "none";

/// A validated route. A field that is `None` takes the balancer's default.
#[derive(Debug, Default)]
pub struct Spec {
    /// The name in metrics and logs.
    pub name: String,
    /// The conditions that a request must meet.
    pub rules: Rules,
    /// Whether requests are forwarded, redirected or answered directly.
    pub action: Action,
    /// The instances that receive copies of requests, and the percentage of requests to copy.
    pub mirror: Option<(Selector, f64)>,
    /// The load-balancing strategy.
    pub strategy: Option<StrategyName>,
    /// The source of the key for consistent hashing.
    pub hash_on: Option<Spanned<HashOn>>,
    /// `hashBalanceFactor`.
    pub balance: Option<Spanned<u32>>,
    /// The timeouts.
    pub timeouts: Timeouts,
    /// The retry policy.
    pub retry: Retry,
    /// Changes to the path and host.
    pub rewrite: Rewrite,
    /// Changes to the request headers.
    pub request: HeaderEdits,
    /// Changes to the response headers.
    pub response: HeaderEdits,
    /// The rate limit.
    pub rate: Option<Rate>,
    /// The protocols that clients may upgrade to, in lower case.
    pub upgrades: Option<Vec<String>>,
    /// The names of the balancer's policies that must all admit a request.
    pub policies: Vec<Spanned<String>>,
    /// If it is not empty, only these clients are admitted.
    pub allow: Vec<IpNet>,
    /// The clients that are refused.
    pub deny: Vec<IpNet>,
    /// The largest request body.
    pub body_bytes_max: Option<u64>,
    /// Which request bodies are read before an instance is chosen.
    pub buffering: Buffering,
    /// Which responses are compressed.
    pub compression: Option<Compression>,
    /// What browsers get in place of an error.
    pub error_pages: Option<Spanned<ErrorPagesFile>>,
}

/// Which request bodies a route reads before it chooses an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Buffering {
    /// Those of unknown length for an HTTP/1 instance. A body that reaches a limit of the buffer is streamed.
    #[default]
    UnknownLength,
    /// All, as with `bufferRequests: true`. A body that reaches a limit of the buffer is refused.
    All,
    /// None, as with `bufferRequests: false`.
    Off,
}

impl Buffering {
    /// Describes a choice other than the default.
    pub fn describe(self) -> Option<&'static str> {
        match self {
            Buffering::UnknownLength => None,
            Buffering::All => Some("buffer requests"),
            Buffering::Off => Some("stream requests"),
        }
    }
}

impl Spec {
    /// Checks that the hashing keys suit `strategy`, which is the route's own or else the balancer's default.
    pub fn check_strategy(&self, StrategyName(strategy): StrategyName) -> Result<(), Problem> {
        if let Some(key) = self.hash_on.as_ref().filter(|_| strategy != "consistent_hash") {
            let message =
                format!("hashOn requires the consistent_hash strategy, but this route uses {strategy}");
            return Err(Problem::new(key.referenced, message));
        }
        match &self.balance {
            Some(percent) if !matches!(strategy, "consistent_hash" | "sticky_sessions") => {
                let message = format!(
                    "hashBalanceFactor requires consistent_hash or sticky_sessions, but this route uses {strategy}"
                );
                Err(Problem::new(percent.referenced, message))
            }
            _ => Ok(()),
        }
    }

    /// Iterates over the instances that get requests or their copies.
    pub fn selectors(&self) -> impl Iterator<Item = &Selector> {
        let targets = match &self.action {
            Action::Forward(targets) => targets.as_slice(),
            Action::Redirect(_) | Action::Respond(_) => &[],
        };
        targets.iter().map(|(selector, _)| selector).chain(self.mirror.iter().map(|(selector, _)| selector))
    }
}

/// The action that a route takes for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Forward it to one of these targets, by weight.
    Forward(Vec<(Selector, u32)>),
    /// Redirect the client.
    Redirect(Redirect),
    /// Send a fixed response.
    Respond(DirectResponse),
}

impl Default for Action {
    fn default() -> Action {
        Action::Forward(Vec::new())
    }
}

/// Selects instances by service, version and tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Selector {
    /// The service, or `None` for all.
    pub service: Option<Arc<str>>,
    /// The version, or `None` for all.
    pub version: Option<Arc<str>>,
    /// A tag that the instances must have.
    pub tag: Option<Arc<str>>,
}

impl Selector {
    /// Selects all instances of `service`.
    pub fn of(service: impl Into<Arc<str>>) -> Selector {
        Selector { service: Some(service.into()), version: None, tag: None }
    }

    /// Whether an instance with this service and version matches, if it has the tag.
    pub fn matches(&self, service: &str, version: &str) -> bool {
        self.service.as_deref().is_none_or(|s| s == service)
            && self.version.as_deref().is_none_or(|v| v == version)
    }

    /// Whether an instance could match both selectors.
    pub fn overlaps(&self, other: &Selector) -> bool {
        let agree = |a: &Option<Arc<str>>, b: &Option<Arc<str>>| a.is_none() || b.is_none() || a == b;
        agree(&self.service, &other.service) && agree(&self.version, &other.version)
    }

    /// Returns a hash of the selector that is stable across processes and releases.
    pub fn key(&self) -> u64 {
        let text = |part: &Option<Arc<str>>| part.as_deref().unwrap_or_default().to_owned();
        let tag = self.tag.as_ref().map_or(String::new(), |tag| format!("\0{tag}"));
        mix(hash(format!("{}\0{}{tag}", text(&self.service), text(&self.version)).as_bytes()))
    }
}

/// The timeouts that a route sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    /// Maximum time from the end of the request to the response head.
    pub response: Option<Duration>,
    /// Maximum time between two pieces of a body.
    pub body_idle: Option<Duration>,
    /// Maximum time for the whole request.
    pub total: Option<Duration>,
}

/// The retry policy. It never causes a request to be repeated when that would be unsafe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// Maximum attempts, including the first.
    pub attempts: u8,
    /// How many of the attempts may reach an endpoint.
    pub deliveries: u8,
    /// Retry after a failed connection attempt.
    pub connect: bool,
    /// Retry after a reused connection turns out to be closed.
    pub stale: bool,
    /// Retry after the connection is lost before the response.
    pub broke: bool,
    /// Under the strategy `adaptive`, repeat a safe request after a 5xx or a hang.
    pub sick: bool,
}

impl Retry {
    /// A request that an endpoint may have received is sent once more at most.
    pub const DELIVERIES_DEFAULT: u8 = 2;
}

impl Default for Retry {
    /// Allows several attempts, because those that send nothing are harmless.
    fn default() -> Retry {
        Retry {
            attempts: 4,
            deliveries: Retry::DELIVERIES_DEFAULT,
            connect: true,
            stale: true,
            broke: true,
            sick: true,
        }
    }
}

/// A rate limit of at most one request per nanosecond.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The number of requests allowed in each period.
    pub requests: NonZeroU32,
    /// The length of the period.
    pub per: Duration,
    /// The number of requests allowed at once after an idle time.
    pub burst: NonZeroU32,
    /// Determines which requests share a bucket.
    pub by: RateLimitKey,
}

/// Determines which requests share a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RateLimitKey {
    /// All requests of the route.
    Route,
    /// Requests from one address. IPv6 addresses are grouped by /64, the usual allocation for one customer.
    Client,
    /// Requests with the same value of this header. Requests without it are grouped by address.
    Field(String),
}
