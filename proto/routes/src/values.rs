//! Scalar values that need their own parsing, in a route and at the top level of the balancer's file.

use std::time::Duration;

use flux_input::duration;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// A duration of at most about 292 years, which is Go's limit and can be added to any instant.
#[derive(Debug, Clone, Copy)]
pub struct GoDuration(pub Duration);

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match duration::parse(&text).map_err(Error::custom)? {
            span if i64::try_from(span.as_nanos()).is_ok() => Ok(GoDuration(span)),
            _ => Err(Error::custom(duration::Error::TooLong(text))),
        }
    }
}

/// The source of the key for consistent hashing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashOn {
    /// The address of the client, without its port.
    ClientIp,
    /// The first value of this header. The name is in lower case.
    Header(String),
    /// The value of this cookie.
    Cookie(String),
}

/// `hashOn`: `clientIp`, `header:NAME` or `cookie:NAME`.
#[derive(Debug, Clone)]
pub struct HashKey(pub HashOn);

impl<'de> Deserialize<'de> for HashKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer).map_err(|_| {
            Error::custom(
                "hashOn must be clientIp, header:NAME or cookie:NAME, with no space after the colon",
            )
        })?;
        let non_empty = |name: &str| Some(name.trim().to_owned()).filter(|name| !name.is_empty());
        let on = match text.split_once(':') {
            None if text.eq_ignore_ascii_case("clientIp") => Some(HashOn::ClientIp),
            Some((kind, name)) if kind.eq_ignore_ascii_case("header") => {
                non_empty(name).map(|name| HashOn::Header(name.to_ascii_lowercase()))
            }
            Some((kind, name)) if kind.eq_ignore_ascii_case("cookie") => non_empty(name).map(HashOn::Cookie),
            _ => None,
        };
        on.map(HashKey).ok_or_else(|| {
            Error::custom(format!("hashOn must be clientIp, header:NAME or cookie:NAME, not {text:?}"))
        })
    }
}

/// Validates `hashBalanceFactor`.
pub fn balance_factor(percent: u32) -> Result<u32, String> {
    match percent {
        0 | 101..=1000 => Ok(percent),
        _ => Err(format!("hashBalanceFactor, unless it is 0, must be from 101 to 1000, not {percent}")),
    }
}

/// The values of `strategy`. The balancer implements them.
pub const STRATEGIES: &[&str] = &[
    "round_robin",
    "least_connections",
    "least_request",
    "peak_ewma",
    "consistent_hash",
    "random",
    "sticky_sessions",
    "adaptive",
];

/// One of [`STRATEGIES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StrategyName(pub &'static str);

impl<'de> Deserialize<'de> for StrategyName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let known = STRATEGIES.iter().copied().find(|known| known.eq_ignore_ascii_case(&name));
        known.map(StrategyName).ok_or_else(|| Error::unknown_variant(&name, STRATEGIES))
    }
}

/// A value of `maxBodyBytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLimit(pub u64);

impl<'de> Deserialize<'de> for BodyLimit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match flux_config::yaml::ByteSize::deserialize(deserializer)?.0 {
            // nginx reads 0 as no limit.
            0 => Err(D::Error::custom("maxBodyBytes must be at least 1; for no limit, leave the key out")),
            bytes => Ok(BodyLimit(bytes as u64)),
        }
    }
}
