//! Scalar value types of the configuration file that need their own parsing.

use serde::Deserialize;

use crate::control::record::Probe;
use crate::pool::Protocol;

pub use flux_routes::values::{GoDuration, HashKey};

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
