//! The keys of a route. [`crate::compile`] validates them.
//!
//! Values that are validated later keep their position, so that errors can report the line and column. The doc comments
//! of the keys become the tables of the manual, and their links are relative to `docs/reference`.

use std::collections::BTreeMap;
use std::fmt;

use flux_config::any_case;
use flux_config::yaml::{List, Spanned, TextOrBlock};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::compression::Compression;
use crate::error_pages::ErrorPagesFile;
use crate::rewrite::LocationMode;
use crate::values::{BodyLimit, GoDuration, HashKey, StrategyName};

/// The keys that count as absent if they have no value, because their defaults lift no restriction. An entry also covers
/// the keys below it. Any other key without a value is an error.
const MAY_BE_BLANK: &str = "\
    name strategy hashOn hashBalanceFactor rewrite timeouts.response timeouts.bodyIdle redirect.status respond.body \
    respond.contentType rateLimit.burst retry.attempts redirect.to redirect.host redirect.path redirect.prefix \
    requestHeaders.set requestHeaders.add responseHeaders.set responseHeaders.add";

/// Like [`MAY_BE_BLANK`], but an entry does not cover the keys below it. A route that is left without an action is still
/// an error.
const MAY_BE_BLANK_ITSELF: &str =
    "mirror timeouts retry requestHeaders responseHeaders split redirect respond service";

/// Whether the key at `path`, such as `routes.retry`, counts as absent if it has no value.
pub fn may_be_blank(path: &str) -> bool {
    let Some(path) = path.strip_prefix("routes.") else { return false };
    let covers =
        |key: &str| path.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    MAY_BE_BLANK_ITSELF.split(' ').any(|key| key == path) || MAY_BE_BLANK.split(' ').any(covers)
}

/// An entry of `routes`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteFile {
    /// Unique name of up to 128 bytes, used in metrics and logs. Default: host and path.
    pub name: Option<Spanned<String>>,
    /// [Conditions](#routesmatch) that a request must meet. Default: all requests.
    #[serde(rename = "match")]
    pub rules: Option<MatchFile>,
    /// Forwards to this service. `"*"` means all services. Default: none.
    pub service: Option<Spanned<String>>,
    /// Restricts `service` to instances of this version. Default: any.
    pub version: Option<Spanned<String>>,
    /// Forwards to one of [several targets](#routessplit), by weight. Default: none.
    pub split: Option<Spanned<List<ShareFile>>>,
    /// Responds with a [redirect](#routesredirect). Default: none.
    pub redirect: Option<Spanned<RedirectFile>>,
    /// Responds with [fixed content](#routesrespond). Default: none.
    pub respond: Option<Spanned<RespondFile>>,
    /// [Copies requests](#routesmirror) to another service or version. Default: none.
    pub mirror: Option<Spanned<MirrorFile>>,
    /// [Changes the path or host](#routesrewrite). Default: none.
    pub rewrite: Option<Spanned<RewriteFile>>,
    /// [Changes headers](#routesrequestheaders-and-routesresponseheaders) of the request. Default: none.
    pub request_headers: Option<EditsFile>,
    /// [Changes headers](#routesrequestheaders-and-routesresponseheaders) of the response. Default: none.
    pub response_headers: Option<EditsFile>,
    /// Strategy for this route. Default: top-level value.
    pub strategy: Option<Spanned<StrategyName>>,
    /// Only with `consistent_hash`. Default: top-level value.
    pub hash_on: Option<Spanned<HashKey>>,
    /// Only with `consistent_hash` or `sticky_sessions`. Default: top-level value.
    pub hash_balance_factor: Option<Spanned<u32>>,
    /// [Timeouts](#routestimeouts) for this route. Default: top-level values.
    pub timeouts: Option<Spanned<TimeoutsFile>>,
    /// [Retry policy](#routesretry). Default: all safe retries.
    pub retry: Option<Spanned<RetryFile>>,
    /// [Rate limit](#routesratelimit). Default: none.
    pub rate_limit: Option<Spanned<RateLimitFile>>,
    /// Protocols that clients may upgrade to. `[]` allows none. `h2c` is never allowed. Default: `websocket`.
    pub upgrades: Option<Spanned<List<String>>>,
    /// Name of one of the balancer's [access policies](policies.md). Default: none.
    pub policy: Option<Spanned<String>>,
    /// Largest [request body](policies.md#body-limits). Default: top-level value.
    pub max_body_bytes: Option<Spanned<BodyLimit>>,
    /// `true` [reads every body](#request-buffering) before an instance is chosen, and `false` streams every body. Default:
    /// only bodies of unknown length are buffered.
    pub buffer_requests: Option<Spanned<bool>>,
    /// [Compresses responses](compression.md): `true`, `false` or a block. Default: top-level value.
    pub compress: Option<Spanned<Compression>>,
    /// [Error pages](pauses.md#error-pages): a directory, `true`, `false` or a block. Default: top-level value.
    pub error_pages: Option<Spanned<ErrorPagesFile>>,
}

/// `match`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub struct MatchFile {
    /// A name without a port. `"*.example.com"` matches all names below `example.com`.
    pub host: Option<Spanned<List<String>>>,
    /// A prefix, or a [path matcher](#routesmatchpath).
    pub path: Option<Spanned<List<PathFile>>>,
    /// An HTTP method. `GET` does not include `HEAD`.
    pub method: Option<Spanned<List<String>>>,
    /// Maps names to exact values or matchers. Each named header needs one matching line.
    pub headers: Option<Spanned<BTreeMap<String, ValueFile>>>,
    /// Maps names to exact values or matchers. The first parameter of each name is decoded and compared.
    pub query: Option<Spanned<BTreeMap<String, ValueFile>>>,
}

/// A value of `path`. A plain string is a prefix.
#[derive(Debug)]
pub enum PathFile {
    /// Only this path.
    Exact(String),
    /// This path and all paths below it.
    Prefix(String),
    /// The paths that this pattern matches.
    Regex(String),
}

/// A value of `headers` or `query`. A plain string is an exact match.
#[derive(Debug)]
pub enum ValueFile {
    /// This value.
    Exact(String),
    /// The values that this pattern matches.
    Regex(String),
    /// Any value.
    Present,
}

/// An entry of `split`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct ShareFile {
    /// Target service. Default: required.
    pub service: Spanned<String>,
    /// Target version. Each pair of service and version may appear once. Default: any.
    pub version: Option<Spanned<String>>,
    /// Relative share, 0 to 1,000,000. Default: `1`.
    pub weight: Option<Spanned<u32>>,
}

/// `mirror`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct MirrorFile {
    /// Service that receives the copies. Default: required.
    pub service: Spanned<String>,
    /// Its version. The mirror must not overlap the route's targets. Default: any.
    pub version: Option<Spanned<String>>,
    /// Percentage of requests to copy. Fractions are allowed. Default: `100`.
    pub percent: Option<Spanned<f64>>,
}

/// `redirect`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct RedirectFile {
    /// A full URL. If it has no path, the request's path is kept. Default: none.
    pub to: Option<Spanned<String>>,
    /// `http` or `https`. Changing the scheme drops the request's port. Default: unchanged.
    pub scheme: Option<Spanned<String>>,
    /// Host, with an optional port. Default: unchanged.
    pub host: Option<Spanned<String>>,
    /// Replaces the whole path. Default: unchanged.
    pub path: Option<Spanned<String>>,
    /// Replaces the matched prefix. Default: unchanged.
    pub prefix: Option<Spanned<String>>,
    /// 301, 302, 303, 307 or 308. Default: `302`.
    pub status: Option<Spanned<u16>>,
}

/// `respond`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RespondFile {
    /// 200 to 599. Default: required.
    pub status: Spanned<u16>,
    /// Response body. Default: empty.
    pub body: Option<String>,
    /// Its media type. Default: `text/plain; charset=utf-8`.
    pub content_type: Option<Spanned<String>>,
}

/// `rewrite`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RewriteFile {
    /// `true` removes the matched prefix.
    pub strip_prefix: Option<bool>,
    /// Replaces the matched prefix. Cannot be combined with `stripPrefix`.
    pub replace_prefix: Option<Spanned<String>>,
    /// When [redirects](proxy.md#prefixes-and-redirects) are translated back: `auto` (the default), `always` or
    /// `never`.
    pub location: Option<LocationMode>,
    /// The `Host` header to send to the endpoint.
    pub host: Option<Spanned<String>>,
}

/// `requestHeaders` and `responseHeaders`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub struct EditsFile {
    /// Maps names to values that replace existing headers.
    pub set: Option<Spanned<BTreeMap<String, String>>>,
    /// Maps names to values that are appended.
    pub add: Option<Spanned<BTreeMap<String, String>>>,
    /// A name or a list of names.
    pub remove: Option<Spanned<List<String>>>,
}

/// `timeouts`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TimeoutsFile {
    /// Overrides `responseTimeout`. Default: top-level value.
    pub response: Option<Spanned<GoDuration>>,
    /// Overrides `bodyIdleTimeout`. Default: top-level value.
    pub body_idle: Option<Spanned<GoDuration>>,
    /// Limit for the whole request, including queueing and retries. The client gets 504, or a truncated response. It
    /// counts as an endpoint failure only if the endpoint had at least half of this time. Default: none.
    pub total: Option<Spanned<GoDuration>>,
}

/// `retry`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct RetryFile {
    /// Total attempts, 1 to 10. 1 disables retries. Default: 4, of which two may reach an instance.
    pub attempts: Option<Spanned<u8>>,
    /// Any of `connect`, `stale`, `broke` and `sick`. See [retries](requests.md#repetitions). Default: all.
    pub on: Option<List<RetryOn>>,
}

/// A failure that `retry.on` can name.
#[derive(Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(remote = "Self", rename_all = "snake_case")]
pub enum RetryOn {
    /// A connection attempt failed.
    Connect,
    /// A reused connection turned out to be closed.
    Stale,
    /// The connection was lost before the response.
    Broke,
    /// Under the strategy `adaptive`, the endpoint responded with a 5xx or hangs.
    Sick,
}

any_case!(RetryOn);

/// `rateLimit`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct RateLimitFile {
    /// Requests allowed per period. The allowance refills evenly. Default: required.
    pub requests: Spanned<u32>,
    /// The period, up to 24 hours. Default: `1s`.
    pub per: Option<Spanned<GoDuration>>,
    /// Requests allowed at once after an idle time. Default: same as `requests`.
    pub burst: Option<Spanned<u32>>,
    /// `client` counts per IP address (per /64 for IPv6), `route` counts all requests together, and `header` counts per
    /// header value. Default: `client`.
    pub by: Option<Spanned<ByFile>>,
    /// Header to count by. Requests without it are counted by address. Default: none.
    pub header: Option<Spanned<String>>,
}

/// A value of `rateLimit.by`.
#[derive(Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(remote = "Self", rename_all = "snake_case")]
pub enum ByFile {
    /// Per IP address.
    Client,
    /// All requests together.
    Route,
    /// Per header value.
    Header,
}

any_case!(ByFile);

/// The block form of a path.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PathKeys {
    /// Only this path.
    exact: Option<String>,
    /// This path and all paths below it.
    prefix: Option<String>,
    /// Must match the whole [normalised path](routes.md#path-normalisation).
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

        deserializer.deserialize_any(PathVisitor)
    }
}

/// The block form of a header or query value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ValueKeys {
    /// This value.
    exact: Option<String>,
    /// Must match the whole value.
    regex: Option<String>,
    /// `true` matches any value.
    present: Option<bool>,
}

impl<'de> Deserialize<'de> for ValueFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ValueFile, D::Error> {
        let keys: ValueKeys =
            match TextOrBlock::read(deserializer, "a string, or a block with exact, regex or present")? {
                TextOrBlock::Text(text) => return Ok(ValueFile::Exact(text)),
                TextOrBlock::Block(keys) => keys,
            };
        match (keys.exact, keys.regex, keys.present) {
            (Some(text), None, None) => Ok(ValueFile::Exact(text)),
            (None, Some(pattern), None) => Ok(ValueFile::Regex(pattern)),
            (None, None, Some(true)) => Ok(ValueFile::Present),
            _ => Err(Error::custom("a value needs exactly one of exact, regex and present: true")),
        }
    }
}
