//! Validates the keys of a route and turns them into a [`Spec`]. Errors carry their position in the file.

use std::fmt::Display;
use std::num::NonZeroU32;
use std::time::Duration;

use flux_config::yaml::{List, Location, Problem, Spanned};
use http::{HeaderName, HeaderValue, StatusCode};

use crate::rewrite::DirectResponse;
use crate::rules::Rules;
use crate::schema::{
    ByFile, MirrorFile, RateLimitFile, RetryFile, RetryOn, RouteFile, ShareFile, TimeoutsFile,
};
use crate::spec::{
    ALL_SERVICES, Action, Buffering, NONE, Rate, RateLimitKey, Retry, Selector, Spec, Timeouts,
};
use crate::values::{GoDuration, balance_factor};

mod lint;
mod rewrite;
mod rules;

pub(crate) use lint::intended_path;
pub use lint::warnings;
pub(crate) use rewrite::MANAGED_HEADERS;
pub(crate) use rules::compile as rules;

/// Maximum length of a route name, which labels every metric series of the route.
const NAME_BYTES_MAX: usize = 128;

/// Maximum for `retry.attempts`.
const ATTEMPTS_MAX: u8 = 10;

/// Maximum for `rateLimit.per`: one day.
const PER_MAX: Duration = Duration::from_secs(86_400);

/// Maximum time to refill a burst: one year. The limiter counts in nanoseconds, which must not overflow.
pub(crate) const REFILL_SECONDS_MAX: f64 = 31_536_000.0;

fn fail<T>(at: Location, message: impl Into<String>) -> Result<T, Problem> {
    Err(Problem::new(at, message))
}

/// Attaches the position of `of` to an error.
fn at<T, U, E: Display>(of: &Spanned<U>, result: Result<T, E>) -> Result<T, Problem> {
    result.map_err(|e| Problem::new(of.referenced, e.to_string()))
}

/// Returns the default name of a route: its first host followed by its first path.
pub fn default_name(rules: &Rules) -> String {
    let host = rules.hosts.first().map_or(String::new(), ToString::to_string);
    let whole = format!("{host}{}", rules.paths.first().map_or("/".to_owned(), |path| path.pattern()));
    whole[..whole.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

fn name(file: &Spanned<RouteFile>, rules: &Rules) -> Result<String, Problem> {
    let Some(name) = &file.value.name else { return Ok(default_name(rules)) };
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
fn non_empty<'a, T, U>(of: &Spanned<U>, list: &'a [T]) -> Result<&'a [T], Problem> {
    match list {
        [] => fail(of.referenced, "the list is empty; omit the key to match everything"),
        list => Ok(list),
    }
}

/// Validates one route, stopping at the first error.
pub fn route(file: &Spanned<RouteFile>) -> Result<Spec, Problem> {
    let of = &file.value;
    let rules = of.rules.as_ref().map(rules::compile).transpose()?.unwrap_or_default();
    let name = name(file, &rules)?;
    let action = action(file, &rules)?;
    let needs_endpoint = [
        of.mirror.as_ref().map(|s| ("mirror", s.referenced)),
        of.rewrite.as_ref().map(|s| ("rewrite", s.referenced)),
        of.strategy.as_ref().map(|s| ("strategy", s.referenced)),
        of.hash_on.as_ref().map(|s| ("hashOn", s.referenced)),
        of.hash_balance_factor.as_ref().map(|s| ("hashBalanceFactor", s.referenced)),
        of.timeouts.as_ref().map(|s| ("timeouts", s.referenced)),
        of.retry.as_ref().map(|s| ("retry", s.referenced)),
        of.upgrades.as_ref().map(|s| ("upgrades", s.referenced)),
        of.max_body_bytes.as_ref().map(|s| ("maxBodyBytes", s.referenced)),
        of.buffer_requests.as_ref().map(|s| ("bufferRequests", s.referenced)),
        of.compress.as_ref().map(|s| ("compress", s.referenced)),
    ];
    if let (false, Some((key, place))) =
        (matches!(action, Action::Forward(_)), needs_endpoint.into_iter().flatten().next())
    {
        return fail(place, format!("{key} has no effect on a route without a backend"));
    }
    let mut route = Spec { name, rules, action, ..Spec::default() };
    route.strategy = of.strategy.as_ref().map(|strategy| strategy.value);
    route.hash_on =
        of.hash_on.as_ref().map(|key| Spanned { value: key.value.0.clone(), referenced: key.referenced });
    if let Some(percent) = &of.hash_balance_factor {
        at(percent, balance_factor(percent.value))?;
        route.balance = Some(percent.clone());
    }
    if let Some(strategy) = route.strategy {
        route.check_strategy(strategy)?;
    }
    if let Some(file) = &of.mirror {
        route.mirror = Some(mirror(&file.value, &route.action)?);
    }
    if let Some(file) = &of.timeouts {
        route.timeouts = timeouts(&file.value)?;
    }
    if let Some(retry) = &of.retry {
        route.retry = compile_retry(&retry.value)?;
    }
    if let Some(rewrite) = &of.rewrite {
        route.rewrite = rewrite::rewrite(rewrite, &route.rules)?;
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
        let list = upgrades.value.iter().map(|text| at(upgrades, upgrade(text)));
        route.upgrades = Some(list.collect::<Result<_, _>>()?);
    }
    if let Some(rate) = &of.rate_limit {
        route.rate = Some(rate_limit(rate)?);
    }
    if let Some(policy) = &of.policy {
        if policy.value.trim().is_empty() || policy.value.contains(char::is_control) {
            return fail(policy.referenced, format!("{:?} is not the name of a policy", policy.value));
        }
        route.policies.push(policy.clone());
    }
    route.body_bytes_max = of.max_body_bytes.as_ref().map(|limit| limit.value.0);
    route.buffering = match of.buffer_requests.as_ref().map(|buffers| buffers.value) {
        None => Buffering::UnknownLength,
        Some(true) => Buffering::All,
        Some(false) => Buffering::Off,
    };
    route.compression = of.compress.as_ref().map(|compress| compress.value.clone());
    route.error_pages = of.error_pages.clone();
    Ok(route)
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

fn action(file: &Spanned<RouteFile>, rules: &Rules) -> Result<Action, Problem> {
    let of = &file.value;
    if let (Some(version), None) = (&of.version, &of.service) {
        return fail(version.referenced, "version requires service");
    }
    match (&of.service, &of.split, &of.redirect, &of.respond) {
        (Some(service), None, None, None) => {
            Ok(Action::Forward(vec![(selector(service, of.version.as_ref())?, 1)]))
        }
        (None, Some(shares), None, None) => split(shares).map(Action::Forward),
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

fn selector(service: &Spanned<String>, version: Option<&Spanned<String>>) -> Result<Selector, Problem> {
    for text in [Some(service), version].into_iter().flatten() {
        if text.value.is_empty() || text.value.len() > 256 {
            return fail(text.referenced, "a service or version must have 1 to 256 bytes");
        }
    }
    Ok(Selector {
        service: (service.value != ALL_SERVICES).then(|| service.value.as_str().into()),
        version: version.map(|v| v.value.as_str().into()),
        tag: None,
    })
}

fn split(shares: &Spanned<List<ShareFile>>) -> Result<Vec<(Selector, u32)>, Problem> {
    let mut targets = Vec::new();
    if shares.value.is_empty() {
        return fail(shares.referenced, "split is empty; list at least one service");
    }
    for share in &shares.value {
        let selector = selector(&share.service, share.version.as_ref())?;
        if targets.iter().any(|(other, _)| *other == selector) {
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
        targets.push((selector, weight));
    }
    match targets.iter().any(|(_, weight)| *weight > 0) {
        true => Ok(targets),
        false => fail(shares.referenced, "all weights are 0; give at least one target a positive weight"),
    }
}

/// Compiles `mirror`. Its instances must not overlap the route's own, or an instance could process a request twice.
fn mirror(file: &MirrorFile, action: &Action) -> Result<(Selector, f64), Problem> {
    let selector = selector(&file.service, file.version.as_ref())?;
    let overlaps = |(target, weight): &(Selector, u32)| *weight > 0 && target.overlaps(&selector);
    if matches!(action, Action::Forward(targets) if targets.iter().any(overlaps)) {
        let message = "an instance could get both a request and its copy; \
                       mirror to another service, or name different versions here and in the route";
        return fail(file.service.referenced, message);
    }
    match &file.percent {
        Some(given) if !(0.0..=100.0).contains(&given.value) => {
            fail(given.referenced, format!("percent must be from 0 to 100, not {}", given.value))
        }
        given => Ok((selector, given.as_ref().map_or(100.0, |given| given.value))),
    }
}

fn status(of: &Spanned<u16>, min: u16, max: u16) -> Result<StatusCode, Problem> {
    match StatusCode::from_u16(of.value).ok().filter(|_| (min..=max).contains(&of.value)) {
        Some(status) => Ok(status),
        None => fail(of.referenced, format!("status must be from {min} to {max}, not {}", of.value)),
    }
}

fn timeouts(file: &TimeoutsFile) -> Result<Timeouts, Problem> {
    let positive = |key: &str, span: &Option<Spanned<GoDuration>>| match span {
        Some(span) if span.value.0.is_zero() => {
            fail(span.referenced, format!("{key} must be longer than 0; leave it out for the default"))
        }
        span => Ok(span.as_ref().map(|span| span.value.0)),
    };
    Ok(Timeouts {
        response: positive("response", &file.response)?,
        body_idle: positive("bodyIdle", &file.body_idle)?,
        total: positive("total", &file.total)?,
    })
}

fn compile_retry(file: &RetryFile) -> Result<Retry, Problem> {
    let mut retry = Retry::default();
    if let Some(attempts) = &file.attempts {
        if !(1..=ATTEMPTS_MAX).contains(&attempts.value) {
            let message =
                format!("attempts must be from 1 (no retries) to {ATTEMPTS_MAX}, not {}", attempts.value);
            return fail(attempts.referenced, message);
        }
        retry.attempts = attempts.value;
        retry.deliveries = attempts.value;
    }
    if let Some(on) = &file.on {
        let has = |what| on.contains(&what);
        retry.connect = has(RetryOn::Connect);
        retry.stale = has(RetryOn::Stale);
        retry.broke = has(RetryOn::Broke);
        retry.sick = has(RetryOn::Sick);
    }
    Ok(retry)
}

fn rate_limit(file: &Spanned<RateLimitFile>) -> Result<Rate, Problem> {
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
    match (per / requests.get()).is_zero() {
        false => Ok(Rate { requests, per, burst, by }),
        true => fail(file.referenced, "the rate exceeds one request per nanosecond; remove the limit"),
    }
}
