//! Scalar value types of the configuration file that need their own parsing.

use std::time::Duration;

use flux_input::duration;
use serde::Deserialize;

use crate::control::record::Probe;
use crate::picker::HashOn;
use crate::pool::Protocol;

/// The legacy `serviceRegistryType` key. It is validated and then ignored: every node serves both protocols, and flux
/// chooses one.
#[derive(Debug)]
pub struct RegistryType;

impl<'de> Deserialize<'de> for RegistryType {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match text.to_ascii_lowercase().as_str() {
            "http" | "grpc" => Ok(RegistryType),
            _ => Err(serde::de::Error::custom(format!(
                "serviceRegistryType must be http or grpc, not {text:?}"
            ))),
        }
    }
}

/// A value of `protocols`: `http1`, `h2c` or `grpc`, case-insensitive.
#[derive(Debug, Clone, Copy)]
pub struct ProtocolName(pub Protocol);

impl<'de> Deserialize<'de> for ProtocolName {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Protocol::from_name(&text).map(ProtocolName).ok_or_else(|| {
            serde::de::Error::custom(format!("protocol must be http1, h2c or grpc, not {text:?}"))
        })
    }
}

/// A duration of at most about 292 years, which is Go's limit and can be added to any instant.
#[derive(Debug, Clone, Copy)]
pub struct GoDuration(pub Duration);

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match duration::parse(&text).map_err(serde::de::Error::custom)? {
            span if i64::try_from(span.as_nanos()).is_ok() => Ok(GoDuration(span)),
            _ => Err(serde::de::Error::custom(duration::Error::TooLong(text))),
        }
    }
}

/// `hashOn`: `clientIp`, `header:NAME` or `cookie:NAME`.
#[derive(Debug, Clone)]
pub struct HashKey(pub HashOn);

impl<'de> Deserialize<'de> for HashKey {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer).map_err(|_| {
            serde::de::Error::custom(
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
            serde::de::Error::custom(format!(
                "hashOn must be clientIp, header:NAME or cookie:NAME, not {text:?}"
            ))
        })
    }
}

/// `healthCheckType`: `http`, `tcp` or `grpc`, case-insensitive.
#[derive(Debug, Clone, Copy)]
pub struct ProbeKind(pub Probe);

impl<'de> Deserialize<'de> for ProbeKind {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Probe::from_name(&text).map(ProbeKind).ok_or_else(|| {
            serde::de::Error::custom(format!("healthCheckType must be http, tcp or grpc, not {text:?}"))
        })
    }
}

/// `logFormat`: `text` or `json`, case-insensitive.
#[derive(Debug, Clone, Copy)]
pub struct LogFormatName(pub flux_runtime::LogFormat);

impl<'de> Deserialize<'de> for LogFormatName {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map(LogFormatName).map_err(serde::de::Error::custom)
    }
}
