//! Validates the `routes` list and compiles it into [`Routes`]. Errors carry their position in the file.

use std::collections::HashSet;
use std::fmt::Display;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, StatusCode};

use super::load_balancing::balance;
use super::schema::{
    ByFile, MirrorFile, RateLimitFile, RetryFile, RetryOn, RouteFile, ShareFile, TimeoutsFile,
};
use super::yaml::{Location, Problem, Spanned};
use crate::picker::{Settings, Strategy};
use crate::route::limit::{RateLimit, RateLimitKey};
use crate::route::rewrite::DirectResponse;
use crate::route::rules::Rules;
use crate::route::{
    ALL_SERVICES, Action, Limiter, Limits, Mirror, NONE, Retry, Route, Routes, Selector, Target,
};

mod lint;
mod rewrite;
mod rules;
mod summary;

#[cfg(test)]
mod tests;

/// Maximum length of a route name, which labels every metric series of the route.
const NAME_BYTES_MAX: usize = 128;

/// Maximum for `retry.attempts`.
const ATTEMPTS_MAX: u8 = 10;

/// Maximum for `rateLimit.per`: one day.
const PER_MAX: Duration = Duration::from_secs(86_400);

/// Maximum time to refill a burst: one year. The limiter counts in nanoseconds, which must not overflow.
const REFILL_SECONDS_MAX: f64 = 31_536_000.0;

/// An error in a route definition.
#[derive(Debug)]
pub struct ConfigError {
    /// The position in the file.
    pub at: Location,
    /// The problem and its remedy.
    pub message: String,
}

/// The settings that a route inherits unless it overrides them.
pub struct Defaults {
    pub load_balancing: Settings,
    pub limits: Limits,
}

/// The result of compiling the `routes` list.
pub struct Compiled {
    pub routes: Routes,
    /// A human-readable summary line for each route.
    pub lines: Vec<String>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<Problem>,
}

fn fail<T>(at: Location, message: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError { at, message: message.into() })
}

/// Attaches the position of `of` to an error.
fn at<T, U, E: Display>(of: &Spanned<U>, result: Result<T, E>) -> Result<T, ConfigError> {
    result.map_err(|e| ConfigError { at: of.referenced, message: e.to_string() })
}

/// Compiles the routes, stopping at the first error.
pub fn compile(files: &[Spanned<RouteFile>], defaults: &Defaults) -> Result<Compiled, ConfigError> {
    let mut selectors = Vec::new();
    let (mut routes, mut lines) = (Vec::new(), Vec::new());
    let (mut names, mut warnings) = (HashSet::new(), Vec::new());
    for file in files {
        let rules = match &file.value.rules {
            Some(rules) => rules::compile(rules)?,
            None => Rules::default(),
        };
        let name = name(file, &rules)?;
        if !names.insert(name.clone()) {
            let message = format!(
                "duplicate route name {name:?}; names label the metrics, so give this route another name"
            );
            return fail(file.value.name.as_ref().map_or(file.referenced, |n| n.referenced), message);
        }
        let route = route(&name, file, &rules, defaults, &mut selectors)?;
        lines.push(summary::line(&rules, &route, &selectors));
        routes.push((rules, route));
        warnings.extend(lint::warnings(&file.value));
    }
    let routes = Routes::new(routes, selectors, defaults.limits.clone());
    let dead = routes.shadowed().into_iter();
    let never = dead.map(|(dead, by)| {
        format!("route {:?} is unreachable: {:?} matches all of its requests", dead.name, by.name)
    });
    let no_routes = files.is_empty().then(|| "routes is empty, so every request gets 404".to_owned());
    warnings.extend(never.chain(no_routes).map(|message| Problem { at: None, message }));
    Ok(Compiled { routes, lines, warnings })
}

fn name(file: &Spanned<RouteFile>, rules: &Rules) -> Result<String, ConfigError> {
    let Some(name) = &file.value.name else { return Ok(summary::pattern(rules)) };
    let is_valid =
        (1..=NAME_BYTES_MAX).contains(&name.value.len()) && !name.value.chars().any(char::is_control);
    match is_valid && name.value != NONE {
        true => Ok(name.value.clone()),
        false => fail(
            name.referenced,
            format!(
                "name {:?} must have 1 to {NAME_BYTES_MAX} printable bytes and not be {NONE:?}",
                name.value
            ),
        ),
    }
}

/// Rejects an empty list, which could mean either all or none.
fn non_empty<'a, T, U>(of: &Spanned<U>, list: &'a [T]) -> Result<&'a [T], ConfigError> {
    match list {
        [] => fail(of.referenced, "the list is empty; omit the key to match everything"),
        list => Ok(list),
    }
}

fn route(
    name: &str,
    file: &Spanned<RouteFile>,
    rules: &Rules,
    defaults: &Defaults,
    selectors: &mut Vec<Selector>,
) -> Result<Route, ConfigError> {
    let of = &file.value;
    let action = action(file, rules, selectors)?;
    let needs_endpoint = [
        of.mirror.as_ref().map(|s| ("mirror", s.referenced)),
        of.rewrite.as_ref().map(|s| ("rewrite", s.referenced)),
        of.strategy.as_ref().map(|s| ("strategy", s.referenced)),
        of.hash_on.as_ref().map(|s| ("hashOn", s.referenced)),
        of.hash_balance_factor.as_ref().map(|s| ("hashBalanceFactor", s.referenced)),
        of.timeouts.as_ref().map(|s| ("timeouts", s.referenced)),
        of.retry.as_ref().map(|s| ("retry", s.referenced)),
        of.upgrades.as_ref().map(|s| ("upgrades", s.referenced)),
    ];
    if let (false, Some((key, place))) =
        (matches!(action, Action::Forward(_)), needs_endpoint.into_iter().flatten().next())
    {
        return fail(place, format!("{key} has no effect on a route without a backend"));
    }
    let mut route =
        Route::new(name, load_balancing(of, &defaults.load_balancing)?, action, defaults.limits.clone());
    if let Some(file) = &of.mirror {
        route.mirror = Some(mirror(&file.value, &route, selectors)?);
    }
    if let Some(timeouts) = &of.timeouts {
        set_limits(&mut route.limits, &timeouts.value)?;
    }
    if let Some(retry) = &of.retry {
        route.retry = compile_retry(&retry.value)?;
    }
    if let Some(rewrite) = &of.rewrite {
        route.rewrite = rewrite::rewrite(rewrite, rules)?;
    }
    if let Some(edits) = &of.request_headers {
        if !matches!(route.action, Action::Forward(_)) {
            return fail(file.referenced, "requestHeaders has no effect on a route without a backend");
        }
        route.request = rewrite::edits(edits)?;
    }
    if let Some(edits) = &of.response_headers {
        route.response = rewrite::edits(edits)?;
    }
    if let Some(upgrades) = &of.upgrades {
        route.upgrades =
            upgrades.value.iter().map(|text| at(upgrades, upgrade(text))).collect::<Result<_, _>>()?;
    }
    if let Some(rate) = &of.rate_limit {
        route.rate = Some(Arc::new(limiter(rate)?));
    }
    Ok(route)
}

/// Applies the route's load-balancing keys to the defaults.
fn load_balancing(of: &RouteFile, defaults: &Settings) -> Result<Settings, ConfigError> {
    let mut load_balancing = defaults.clone();
    if let Some(strategy) = &of.strategy {
        load_balancing.strategy = strategy.value;
    }
    if let Some(key) = &of.hash_on {
        if load_balancing.strategy != Strategy::ConsistentHash {
            let strategy = load_balancing.strategy.name();
            let message =
                format!("hashOn requires the consistent_hash strategy, but this route uses {strategy}");
            return fail(key.referenced, message);
        }
        load_balancing.hash_on = key.value.0.clone();
    }
    if let Some(percent) = &of.hash_balance_factor {
        load_balancing.balance = Some(at(percent, balance(percent.value))?);
        if !matches!(load_balancing.strategy, Strategy::ConsistentHash | Strategy::StickySessions) {
            let strategy = load_balancing.strategy.name();
            let message = format!(
                "hashBalanceFactor requires consistent_hash or sticky_sessions, but this route uses {strategy}"
            );
            return fail(percent.referenced, message);
        }
    }
    Ok(load_balancing)
}

/// Validates a protocol name in `upgrades`.
fn upgrade(text: &str) -> Result<String, String> {
    let is_valid = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~/".contains(&b);
    match text.to_ascii_lowercase() {
        h2 if h2 == "h2c" || h2 == "h2" => {
            Err(format!("upgrade {text:?} is not allowed, because it would let clients bypass routing"))
        }
        small if !small.is_empty() && small.bytes().all(is_valid) => Ok(small),
        _ => Err(format!("upgrade {text:?} is not a valid protocol; write websocket or name/version")),
    }
}

/// Validates `respond.contentType`.
fn content_type(text: &str) -> Result<String, String> {
    match HeaderValue::from_str(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => Err(format!("contentType {text:?} is not a valid media type; write one like text/html")),
    }
}

fn action(
    file: &Spanned<RouteFile>,
    rules: &Rules,
    selectors: &mut Vec<Selector>,
) -> Result<Action, ConfigError> {
    let of = &file.value;
    if let (Some(version), None) = (&of.version, &of.service) {
        return fail(version.referenced, "version requires service");
    }
    match (&of.service, &of.split, &of.redirect, &of.respond) {
        (Some(service), None, None, None) => {
            let selector = selector(service, of.version.as_ref(), selectors)?;
            Ok(Action::Forward(vec![Target { selector, weight: 1 }]))
        }
        (None, Some(shares), None, None) => split(shares, selectors).map(Action::Forward),
        (None, None, Some(redirect), None) => rewrite::redirect(redirect, rules).map(Action::Redirect),
        (None, None, None, Some(own)) => {
            let status = status(&own.value.status, 200, 599)?;
            let kind = match &own.value.content_type {
                Some(kind) => at(kind, content_type(&kind.value))?,
                None => "text/plain; charset=utf-8".to_owned(),
            };
            let text = own.value.body.clone().unwrap_or_default();
            if matches!(status.as_u16(), 204 | 205 | 304) && !text.is_empty() {
                return fail(
                    own.referenced,
                    format!("a response with status {} cannot have a body", status.as_u16()),
                );
            }
            Ok(Action::Respond(DirectResponse { status, kind, text: text.into() }))
        }
        (None, None, None, None) => fail(
            file.referenced,
            "a route needs one of service (\"*\" for all instances), split, redirect or respond",
        ),
        _ => fail(file.referenced, "a route can have only one of service, split, redirect and respond"),
    }
}

fn selector(
    service: &Spanned<String>,
    version: Option<&Spanned<String>>,
    selectors: &mut Vec<Selector>,
) -> Result<usize, ConfigError> {
    for text in [Some(service), version].into_iter().flatten() {
        if text.value.is_empty() || text.value.len() > 256 {
            return fail(text.referenced, "a service or version must have 1 to 256 bytes");
        }
    }
    let wanted = Selector {
        service: (service.value != ALL_SERVICES).then(|| service.value.as_str().into()),
        version: version.map(|v| v.value.as_str().into()),
    };
    let known = selectors.iter().position(|s| *s == wanted);
    Ok(known.unwrap_or_else(|| {
        selectors.push(wanted);
        selectors.len() - 1
    }))
}

fn split(
    shares: &Spanned<Vec<ShareFile>>,
    selectors: &mut Vec<Selector>,
) -> Result<Vec<Target>, ConfigError> {
    let mut targets: Vec<Target> = Vec::new();
    if shares.value.is_empty() {
        return fail(shares.referenced, "split is empty; list at least one service");
    }
    for share in &shares.value {
        let selector = selector(&share.service, share.version.as_ref(), selectors)?;
        if targets.iter().any(|t| t.selector == selector) {
            let version =
                share.version.as_ref().map_or(String::new(), |v| format!(" with version {:?}", v.value));
            let message = format!(
                "{:?}{version} appears twice in the split; merge the entries and add their weights",
                share.service.value
            );
            return fail(share.service.referenced, message);
        }
        let weight = share.weight.as_ref().map_or(1, |w| w.value);
        if let Some(given) = share.weight.as_ref().filter(|w| w.value > 1_000_000) {
            return fail(given.referenced, format!("weight must be from 0 to 1000000, not {}", given.value));
        }
        targets.push(Target { selector, weight });
    }
    match targets.iter().any(|t| t.weight > 0) {
        true => Ok(targets),
        false => fail(shares.referenced, "all weights are 0; give at least one target a positive weight"),
    }
}

/// Compiles `mirror`. Its instances must not overlap the route's own, or an instance could process a request twice.
fn mirror(file: &MirrorFile, route: &Route, selectors: &mut Vec<Selector>) -> Result<Mirror, ConfigError> {
    let selector = selector(&file.service, file.version.as_ref(), selectors)?;
    if route.targets(0).any(|target| selectors[target.selector].overlaps(&selectors[selector])) {
        let message = "an instance could get both a request and its copy; \
                       mirror to another service, or name different versions here and in the route";
        return fail(file.service.referenced, message);
    }
    match &file.percent {
        Some(given) if !(0.0..=100.0).contains(&given.value) => {
            fail(given.referenced, format!("percent must be from 0 to 100, not {}", given.value))
        }
        given => Ok(Mirror { selector, percent: given.as_ref().map_or(100.0, |given| given.value) }),
    }
}

fn status(of: &Spanned<u16>, min: u16, max: u16) -> Result<StatusCode, ConfigError> {
    match StatusCode::from_u16(of.value).ok().filter(|_| (min..=max).contains(&of.value)) {
        Some(status) => Ok(status),
        None => fail(of.referenced, format!("status must be from {min} to {max}, not {}", of.value)),
    }
}

fn set_limits(limits: &mut Limits, file: &TimeoutsFile) -> Result<(), ConfigError> {
    let positive = |key: &str, span: &Spanned<super::values::GoDuration>| match span.value.0.is_zero() {
        true => fail(span.referenced, format!("{key} must be longer than 0; leave it out for the default")),
        false => Ok(span.value.0),
    };
    if let Some(span) = &file.response {
        limits.response_timeout = positive("response", span)?;
    }
    if let Some(span) = &file.body_idle {
        limits.body_idle = positive("bodyIdle", span)?;
    }
    if let Some(span) = &file.total {
        limits.total = Some(positive("total", span)?);
    }
    Ok(())
}

fn compile_retry(file: &RetryFile) -> Result<Retry, ConfigError> {
    let mut retry = Retry::default();
    if let Some(attempts) = &file.attempts {
        if !(1..=ATTEMPTS_MAX).contains(&attempts.value) {
            let message =
                format!("attempts must be from 1 (no retries) to {ATTEMPTS_MAX}, not {}", attempts.value);
            return fail(attempts.referenced, message);
        }
        retry.attempts = attempts.value;
    }
    if let Some(on) = &file.on {
        let has = |what| on.contains(&what);
        retry.connect = has(RetryOn::Connect);
        retry.stale = has(RetryOn::Stale);
        retry.broke = has(RetryOn::Broke);
    }
    Ok(retry)
}

fn limiter(file: &Spanned<RateLimitFile>) -> Result<Limiter, ConfigError> {
    let of = &file.value;
    let number = |key: &str, n: &Spanned<u32>| match NonZeroU32::new(n.value) {
        Some(number) => Ok(number),
        None => fail(n.referenced, format!("{key} must be at least 1; to reject all requests, use respond")),
    };
    let requests = number("requests", &of.requests)?;
    let burst = of.burst.as_ref().map_or(Ok(requests), |burst| number("burst", burst))?;
    let per = of.per.as_ref().map_or(Duration::from_secs(1), |per| per.value.0);
    if let Some(given) = of.per.as_ref().filter(|_| per.is_zero() || per > PER_MAX) {
        return fail(given.referenced, "per must be longer than 0 and at most 24h");
    }
    let refill = per.as_secs_f64() / f64::from(requests.get()) * f64::from(burst.get());
    if let Some(given) = of.burst.as_ref().filter(|_| refill > REFILL_SECONDS_MAX) {
        return fail(given.referenced, "burst would take more than a year to refill; make it smaller");
    }
    let by = match (of.by.as_ref().map(|by| by.value), &of.header) {
        (None | Some(ByFile::Header), Some(name)) => {
            let known = HeaderName::try_from(&name.value)
                .map_err(|_| format!("{:?} is not a valid header name", name.value));
            RateLimitKey::Field(at(name, known)?.as_str().to_owned())
        }
        (Some(ByFile::Header), None) => {
            return fail(file.referenced, "by: header requires the header key with the header's name");
        }
        (Some(_), Some(name)) => return fail(name.referenced, "header requires by: header"),
        (None | Some(ByFile::Client), None) => RateLimitKey::Client,
        (Some(ByFile::Route), None) => RateLimitKey::Route,
    };
    match Limiter::new(RateLimit { requests, per, burst, by }) {
        Some(limiter) => Ok(limiter),
        None => fail(file.referenced, "the rate exceeds one request per nanosecond; remove the limit"),
    }
}
