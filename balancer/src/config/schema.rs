//! The keys of a route in the configuration file. [`super::routes`] validates and compiles them.
//!
//! Values that are validated later keep their position, so that errors can report the line and column.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::values::{GoDuration, HashKey};
use super::yaml::Spanned;
use crate::picker::Strategy;

/// An entry of `routes`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteFile {
    pub name: Option<Spanned<String>>,
    #[serde(rename = "match")]
    pub rules: Option<MatchFile>,
    pub service: Option<Spanned<String>>,
    pub version: Option<Spanned<String>>,
    pub split: Option<Spanned<Vec<ShareFile>>>,
    pub redirect: Option<Spanned<RedirectFile>>,
    pub respond: Option<Spanned<RespondFile>>,
    pub mirror: Option<Spanned<MirrorFile>>,
    pub rewrite: Option<Spanned<RewriteFile>>,
    pub request_headers: Option<EditsFile>,
    pub response_headers: Option<EditsFile>,
    pub strategy: Option<Spanned<Strategy>>,
    pub hash_on: Option<Spanned<HashKey>>,
    pub hash_balance_factor: Option<Spanned<u32>>,
    pub timeouts: Option<Spanned<TimeoutsFile>>,
    pub retry: Option<Spanned<RetryFile>>,
    pub rate_limit: Option<Spanned<RateLimitFile>>,
    pub upgrades: Option<Spanned<Vec<String>>>,
}

/// `match`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub struct MatchFile {
    pub host: Option<Spanned<Vec<String>>>,
    pub path: Option<Spanned<Vec<PathFile>>>,
    pub method: Option<Spanned<Vec<String>>>,
    pub headers: Option<Spanned<BTreeMap<String, ValueFile>>>,
    pub query: Option<Spanned<BTreeMap<String, ValueFile>>>,
}

/// A value of `path`. A plain string is a prefix.
#[derive(Debug)]
pub enum PathFile {
    Exact(String),
    Prefix(String),
    Regex(String),
}

/// A value of `headers` or `query`. A plain string is an exact match.
#[derive(Debug)]
pub enum ValueFile {
    Exact(String),
    Regex(String),
    Present,
}

/// An entry of `split`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct ShareFile {
    pub service: Spanned<String>,
    pub version: Option<Spanned<String>>,
    pub weight: Option<Spanned<u32>>,
}

/// `mirror`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct MirrorFile {
    pub service: Spanned<String>,
    pub version: Option<Spanned<String>>,
    pub percent: Option<Spanned<f64>>,
}

/// `redirect`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct RedirectFile {
    pub to: Option<Spanned<String>>,
    pub scheme: Option<Spanned<String>>,
    pub host: Option<Spanned<String>>,
    pub path: Option<Spanned<String>>,
    pub prefix: Option<Spanned<String>>,
    pub status: Option<Spanned<u16>>,
}

/// `respond`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RespondFile {
    pub status: Spanned<u16>,
    pub body: Option<String>,
    pub content_type: Option<Spanned<String>>,
}

/// `rewrite`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RewriteFile {
    pub strip_prefix: Option<bool>,
    pub replace_prefix: Option<Spanned<String>>,
    pub location: Option<crate::route::rewrite::LocationMode>,
    pub host: Option<Spanned<String>>,
}

/// `requestHeaders` and `responseHeaders`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub struct EditsFile {
    pub set: Option<Spanned<BTreeMap<String, String>>>,
    pub add: Option<Spanned<BTreeMap<String, String>>>,
    pub remove: Option<Spanned<Vec<String>>>,
}

/// `timeouts`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TimeoutsFile {
    pub response: Option<Spanned<GoDuration>>,
    pub body_idle: Option<Spanned<GoDuration>>,
    pub total: Option<Spanned<GoDuration>>,
}

/// `retry`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct RetryFile {
    pub attempts: Option<Spanned<u8>>,
    pub on: Option<Vec<RetryOn>>,
}

/// A failure that `retry.on` can name.
#[derive(Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum RetryOn {
    Connect,
    Stale,
    Broke,
}

/// `rateLimit`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct RateLimitFile {
    pub requests: Spanned<u32>,
    pub per: Option<Spanned<GoDuration>>,
    pub burst: Option<Spanned<u32>>,
    pub by: Option<Spanned<ByFile>>,
    pub header: Option<Spanned<String>>,
}

/// A value of `rateLimit.by`.
#[derive(Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum ByFile {
    Client,
    Route,
    Header,
}

/// The block form of a path.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PathKeys {
    exact: Option<String>,
    prefix: Option<String>,
    regex: Option<String>,
}

impl<'de> Deserialize<'de> for PathFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PathFile, D::Error> {
        struct PathVisitor;

        impl<'de> Visitor<'de> for PathVisitor {
            type Value = PathFile;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a path, or a block with exact, prefix or regex")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<PathFile, E> {
                Ok(PathFile::Prefix(text.to_owned()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PathFile, A::Error> {
                let keys = PathKeys::deserialize(MapAccessDeserializer::new(map))?;
                match (keys.exact, keys.prefix, keys.regex) {
                    (Some(path), None, None) => Ok(PathFile::Exact(path)),
                    (None, Some(path), None) => Ok(PathFile::Prefix(path)),
                    (None, None, Some(pattern)) => Ok(PathFile::Regex(pattern)),
                    _ => Err(A::Error::custom("a path needs exactly one of exact, prefix and regex")),
                }
            }
        }

        deserializer.deserialize_str(PathVisitor)
    }
}

/// The block form of a header or query value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ValueKeys {
    exact: Option<String>,
    regex: Option<String>,
    present: Option<bool>,
}

impl<'de> Deserialize<'de> for ValueFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ValueFile, D::Error> {
        struct ValueVisitor;

        impl<'de> Visitor<'de> for ValueVisitor {
            type Value = ValueFile;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string, or a block with exact, regex or present")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<ValueFile, E> {
                Ok(ValueFile::Exact(text.to_owned()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<ValueFile, A::Error> {
                let keys = ValueKeys::deserialize(MapAccessDeserializer::new(map))?;
                match (keys.exact, keys.regex, keys.present) {
                    (Some(text), None, None) => Ok(ValueFile::Exact(text)),
                    (None, Some(pattern), None) => Ok(ValueFile::Regex(pattern)),
                    (None, None, Some(true)) => Ok(ValueFile::Present),
                    _ => Err(A::Error::custom("a value needs exactly one of exact, regex and present: true")),
                }
            }
        }

        deserializer.deserialize_str(ValueVisitor)
    }
}
