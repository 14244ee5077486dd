//! Translates the middlewares that do not decide who has access. Any other stands for a policy of the balancer.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use flux_input::duration;
use http::{HeaderName, HeaderValue, StatusCode};

use super::setting::{Block, Setting, boolean, list, local, number};
use crate::compile::{MANAGED_HEADERS, REFILL_SECONDS_MAX};
use crate::rewrite::{HeaderEdits, Redirect, RedirectPath};
use crate::rules::Host;
use crate::spec::{Rate, RateLimitKey};
use crate::tags::{Match, Options, authority, prefix};

/// Maximum middlewares in a chain, including nested ones. It also ends a loop.
const CHAIN_MAX: usize = 32;

/// The keys that [`Effects::add`] reads, besides [`HEADERS`]. A final `*` stands for any text.
const TRANSLATED: &str = "\
    stripprefix.prefixes stripprefix.forceslash addprefix.prefix chain.middlewares compress compress.minresponsebodybytes \
    redirectscheme.scheme redirectscheme.permanent redirectscheme.port buffering.maxrequestbodybytes ratelimit.average \
    ratelimit.burst ratelimit.period headers.customrequestheaders.* headers.customresponseheaders.* headers.stsseconds \
    headers.stsincludesubdomains headers.stspreload headers.forcestsheader headers.sslredirect";

/// The other keys that a route can do without.
const IGNORED: &str = "\
    compress.* buffering.* retry.* circuitbreaker.* inflightreq.* errors.* contenttype* ratelimit.sourcecriterion.* \
    headers.accesscontrol* headers.addvaryheader headers.sslproxyheaders.* headers.hostsproxyheaders headers.isdevelopment";

/// The keys that set one response header, each with the header's value if the key is a switch. A later one wins.
const HEADERS: [(&str, &str, Option<&str>); 10] = [
    ("headers.framedeny", "x-frame-options", Some("DENY")),
    ("headers.customframeoptionsvalue", "x-frame-options", None),
    ("headers.contenttypenosniff", "x-content-type-options", Some("nosniff")),
    ("headers.browserxssfilter", "x-xss-protection", Some("1; mode=block")),
    ("headers.custombrowserxssvalue", "x-xss-protection", None),
    ("headers.contentsecuritypolicy", "content-security-policy", None),
    ("headers.contentsecuritypolicyreportonly", "content-security-policy-report-only", None),
    ("headers.referrerpolicy", "referrer-policy", None),
    ("headers.permissionspolicy", "permissions-policy", None),
    ("headers.featurepolicy", "feature-policy", None),
];

/// What the middlewares of a router do.
#[derive(Default)]
pub struct Effects {
    pub options: Options,
    /// The prefixes of `stripprefix`.
    pub stripped: Vec<String>,
    pub to_https: Option<ToHttps>,
    /// The headers to set in the request and in the response. An empty value removes one.
    pub headers: [BTreeMap<String, String>; 2],
}

/// A redirect from HTTP to HTTPS.
#[derive(Clone, Copy)]
pub struct ToHttps {
    is_permanent: bool,
    port: u16,
}

impl ToHttps {
    /// Returns the options of the route that redirects the requests for `when`.
    pub fn options(self, when: &Match) -> Options {
        let host = match (&when.host, self.port) {
            (_, 443) => None,
            (Some(Host::Exact(name)), port) => Some(format!("{name}:{port}")),
            _ => {
                let problem = "redirectscheme.port needs a rule with a Host".to_owned();
                return Options { problem: Some(problem), ..Options::default() };
            }
        };
        let status =
            if self.is_permanent { StatusCode::PERMANENT_REDIRECT } else { StatusCode::TEMPORARY_REDIRECT };
        let redirect = Redirect { status, scheme: Some("https".to_owned()), host, path: RedirectPath::Kept };
        Options { redirect: Some(redirect), ..Options::default() }
    }
}

/// Returns the middlewares that `reference` stands for, in order, or `None` unless all of them can be translated.
pub fn resolve<'b, 'a>(
    all: &'b BTreeMap<&'a str, Block<'a>>,
    reference: &'b str,
) -> Option<Vec<&'b Block<'a>>> {
    let (mut blocks, mut pending) = (Vec::new(), vec![reference]);
    while let Some(reference) = pending.pop() {
        let block = all.get(local(reference)?)?;
        if blocks.len() == CHAIN_MAX || !block.keys().all(|key| is_translated(key) || is_ignored(key)) {
            return None;
        }
        pending.extend(Vec::from_iter(list(block.get("chain.middlewares"))).into_iter().rev());
        blocks.push(block);
    }
    Some(blocks)
}

pub fn is_ignored(key: &str) -> bool {
    has(IGNORED, key) && !is_translated(key)
}

fn is_translated(key: &str) -> bool {
    has(TRANSLATED, key) || HEADERS.iter().any(|(own, ..)| *own == key)
}

fn has(keys: &str, key: &str) -> bool {
    keys.split(' ').any(|own| own.strip_suffix('*').map_or(own == key, |start| key.starts_with(start)))
}

fn is_on(block: &Block<'_>, key: &str) -> Result<bool, String> {
    block.get(key).map_or(Ok(false), boolean)
}

impl Effects {
    /// Applies the router's next middleware.
    pub fn add(&mut self, block: &Block<'_>) -> Result<(), String> {
        for (key, setting) in block {
            match key.as_str() {
                "stripprefix.prefixes" if !self.stripped.is_empty() => {
                    return Err("the router has two stripprefix middlewares; merge them".to_owned());
                }
                "stripprefix.prefixes" | "addprefix.prefix" if self.options.rewrite.prefix.is_some() => {
                    return Err("addprefix must be the last middleware that changes the path".to_owned());
                }
                "stripprefix.prefixes" => {
                    self.stripped = list(Some(setting)).map(prefix).collect::<Result<_, _>>()?
                }
                "addprefix.prefix" => self.options.rewrite.prefix = Some((0, prefix(setting.value)?)),
                "compress" if boolean(setting) == Ok(false) => {}
                "compress.minresponsebodybytes" => {
                    self.options.compression.get_or_insert_default().min_bytes = number(setting)?
                }
                key if key.starts_with("compress") => _ = self.options.compression.get_or_insert_default(),
                "redirectscheme.scheme" if setting.value.eq_ignore_ascii_case("https") => {
                    let port = block.get("redirectscheme.port").map_or(Ok(443), number)?;
                    self.to_https =
                        Some(ToHttps { is_permanent: is_on(block, "redirectscheme.permanent")?, port });
                }
                "redirectscheme.scheme" => return Err(format!("{} must be https", setting.key)),
                "headers.sslredirect" if boolean(setting)? => {
                    self.to_https = Some(ToHttps { is_permanent: true, port: 443 })
                }
                "buffering.maxrequestbodybytes" => {
                    self.options.body_bytes_max = Some(number::<u64>(setting)?).filter(|&bytes| bytes > 0)
                }
                "ratelimit.average" => self.options.rate = rate(block, setting)?,
                _ => {}
            }
        }
        self.add_headers(block)
    }

    fn add_headers(&mut self, block: &Block<'_>) -> Result<(), String> {
        let [request, response] = &mut self.headers;
        let mut own = BTreeMap::new();
        for (key, setting) in block {
            let header = |start: &str| {
                key.strip_prefix(start).map(|name: &str| (name.to_owned(), setting.value.to_owned()))
            };
            request.extend(header("headers.customrequestheaders."));
            own.extend(header("headers.customresponseheaders."));
        }
        for (key, name, fixed) in HEADERS {
            if let Some(setting) = block.get(key)
                && (fixed.is_none() || boolean(setting)?)
            {
                own.insert(name.to_owned(), fixed.unwrap_or(setting.value).to_owned());
            }
        }
        if let seconds @ 1.. = block.get("headers.stsseconds").map_or(Ok(0), number::<u64>)? {
            let below =
                if is_on(block, "headers.stsincludesubdomains")? { "; includeSubDomains" } else { "" };
            let preload = if is_on(block, "headers.stspreload")? { "; preload" } else { "" };
            own.insert("strict-transport-security".to_owned(), format!("max-age={seconds}{below}{preload}"));
        }
        // A response passes the first middleware last.
        own.append(response);
        *response = own;
        if let Some(host) = request.remove("host") {
            self.options.rewrite.host = Some(authority(&host)?);
        }
        (self.options.request, self.options.response) = (edits(request)?, edits(response)?);
        Ok(())
    }
}

fn edits(headers: &BTreeMap<String, String>) -> Result<HeaderEdits, String> {
    let mut edits = HeaderEdits::default();
    // The balancer sets these two itself for a WebSocket.
    for (name, value) in headers.iter().filter(|(name, _)| !matches!(name.as_str(), "connection" | "upgrade"))
    {
        if HeaderName::try_from(name).is_err() || HeaderValue::from_str(value).is_err() {
            return Err(format!("the header {name:?} has an invalid name or value"));
        }
        match value.as_str() {
            _ if MANAGED_HEADERS.contains(&name.as_str()) => {
                return Err(format!(
                    "a route cannot change {name}, because the balancer manages that header"
                ));
            }
            "" => edits.remove(name),
            value => edits.set(name, value),
        }
    }
    Ok(edits)
}

/// Returns `None` for an `average` of 0, which turns the limit off.
fn rate(block: &Block<'_>, average: &Setting<'_>) -> Result<Option<Rate>, String> {
    let Some(requests) = NonZeroU32::new(number(average)?) else { return Ok(None) };
    let burst =
        NonZeroU32::new(block.get("ratelimit.burst").map_or(Ok(1), number)?).unwrap_or(NonZeroU32::MIN);
    let period = block.get("ratelimit.period").map_or("1", |period| period.value);
    let per = period.parse().map(Duration::from_secs).or_else(|_| duration::parse(period));
    let per = per.map_err(|error| format!("ratelimit.period: {error}"))?;
    let interval = per / requests.get();
    match interval.is_zero() || interval.as_secs_f64() * f64::from(burst.get()) > REFILL_SECONDS_MAX {
        true => Err(format!("{} is out of range for its period and burst", average.key)),
        false => Ok(Some(Rate { requests, per, burst, by: RateLimitKey::Client })),
    }
}
