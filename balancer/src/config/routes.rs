//! From the keys of `routes` to the compiled table, or to what is wrong with them and where.

use std::collections::HashSet;
use std::fmt::Display;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde_saphyr::{Location, Spanned};

use super::load_balancing::balance;
use super::schema::{
    ByFile, MirrorFile, RateLimitFile, RetryFile, RetryOn, RouteFile, ShareFile, TimeoutsFile,
};
use crate::picker::{Settings, Strategy};
use crate::route::limit::{RateLimit, RateLimitKey};
use crate::route::rewrite::DirectResponse;
use crate::route::rules::{Host, PathRule, Rules, ValueRule};
use crate::route::{
    ALL_SERVICES, Action, Limiter, Limits, Mirror, NONE, Retry, Route, Routes, Selector, Target,
};

mod rewrite;
mod rules;

#[cfg(test)]
mod tests;

/// Longest name: it is a label of every series of the route.
const NAME_BYTES_MAX: usize = 128;

/// Attempts at most: whoever needs more has another problem.
const ATTEMPTS_MAX: u8 = 10;

/// Longest time in which requests are counted: a day.
const PER_MAX: Duration = Duration::from_secs(86_400);

/// Longest time until a burst may come again: a year. What is behind counts in nanoseconds.
const REFILL_SECONDS_MAX: f64 = 31_536_000.0;

/// What is wrong, and where.
#[derive(Debug)]
pub struct ConfigError {
    /// Where.
    pub at: Location,
    /// What, why, and what to do.
    pub message: String,
}

/// What routes that do not say otherwise do.
pub struct Defaults {
    /// How they pick.
    pub load_balancing: Settings,
    /// How long requests may take.
    pub limits: Limits,
}

/// What a list of routes comes to.
pub struct Compiled {
    /// The table.
    pub routes: Routes,
    /// A line for each route, for people.
    pub lines: Vec<String>,
    /// What is allowed and probably not meant.
    pub warnings: Vec<String>,
}

fn flaw<T>(at: Location, message: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError { at, message: message.into() })
}

/// Adds the place of `of` to an error.
fn at<T, U, E: Display>(of: &Spanned<U>, result: Result<T, E>) -> Result<T, ConfigError> {
    result.map_err(|e| ConfigError { at: of.referenced, message: e.to_string() })
}

/// Compiles `files`.
pub fn compile(files: &[Spanned<RouteFile>], defaults: &Defaults) -> Result<Compiled, ConfigError> {
    let mut selectors = Vec::new();
    let (mut routes, mut lines) = (Vec::new(), Vec::new());
    let mut names = HashSet::new();
    for file in files {
        let rules = match &file.value.rules {
            Some(rules) => rules::compile(rules)?,
            None => Rules::default(),
        };
        let name = name(file, &rules)?;
        if !names.insert(name.clone()) {
            let message = format!(
                "two routes are called {name:?}; give this one another name, which is its label in metrics"
            );
            return flaw(file.value.name.as_ref().map_or(file.referenced, |n| n.referenced), message);
        }
        let route = route(&name, file, &rules, defaults, &mut selectors)?;
        lines.push(line(&rules, &route, &selectors));
        routes.push((rules, route));
    }
    let routes = Routes::new(routes, selectors, defaults.limits.clone());
    let dead = routes.shadowed().into_iter();
    let never = dead.map(|(dead, by)| {
        format!("route {:?} never takes a request: {:?} takes them all", dead.name, by.name)
    });
    let warnings = never.collect();
    Ok(Compiled { routes, lines, warnings })
}

fn name(file: &Spanned<RouteFile>, rules: &Rules) -> Result<String, ConfigError> {
    let Some(name) = &file.value.name else { return Ok(pattern(rules)) };
    let is_good =
        (1..=NAME_BYTES_MAX).contains(&name.value.len()) && !name.value.chars().any(char::is_control);
    match is_good && name.value != NONE {
        true => Ok(name.value.clone()),
        false => flaw(
            name.referenced,
            format!(
                "name {:?} must have 1 to {NAME_BYTES_MAX} printable bytes and not be {NONE:?}",
                name.value
            ),
        ),
    }
}

/// Host and path of a route, the first of each.
fn pattern(rules: &Rules) -> String {
    let host = rules.hosts.first().map_or(String::new(), |host| match host {
        Host::Exact(name) => name.clone(),
        Host::Wildcard(name) => format!("*.{name}"),
    });
    let path = rules.paths.first().map_or("/".to_owned(), |path| match path {
        PathRule::Exact(path) => path.clone(),
        PathRule::Prefix(path) if path.is_empty() => "/".to_owned(),
        PathRule::Prefix(path) => path.clone(),
        PathRule::Regex(regex) => format!("~{}", source(regex.as_str())),
    });
    let mut whole = format!("{host}{path}");
    while whole.len() > NAME_BYTES_MAX {
        whole.pop();
    }
    whole
}

/// An expression as it was configured.
fn source(compiled: &str) -> &str {
    compiled.strip_prefix(r"\A(?:").and_then(|rest| rest.strip_suffix(r")\z")).unwrap_or(compiled)
}

/// A list that says something: an empty one could mean all or nothing.
fn some<'a, T, U>(of: &Spanned<U>, list: &'a [T]) -> Result<&'a [T], ConfigError> {
    match list {
        [] => flaw(of.referenced, "an empty list; leave the key out to take all"),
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
        return flaw(place, format!("{key} says nothing where no backend is asked"));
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
            return flaw(file.referenced, "requestHeaders says nothing where no backend is asked");
        }
        route.request = rewrite::edits(edits)?;
    }
    if let Some(edits) = &of.response_headers {
        route.response = rewrite::edits(edits)?;
    }
    if let Some(upgrades) = &of.upgrades {
        route.upgrades =
            upgrades.value.0.iter().map(|text| at(upgrades, upgrade(text))).collect::<Result<_, _>>()?;
    }
    if let Some(rate) = &of.rate_limit {
        route.rate = Some(Arc::new(limiter(rate)?));
    }
    Ok(route)
}

/// How a route picks, where it says so itself.
fn load_balancing(of: &RouteFile, defaults: &Settings) -> Result<Settings, ConfigError> {
    let mut load_balancing = defaults.clone();
    if let Some(strategy) = &of.strategy {
        load_balancing.strategy = strategy.value;
    }
    if let Some(key) = &of.hash_on {
        if load_balancing.strategy != Strategy::ConsistentHash {
            let strategy = load_balancing.strategy.name();
            let message =
                format!("hashOn is what consistent_hash goes by, and this route's strategy is {strategy}");
            return flaw(key.referenced, message);
        }
        load_balancing.hash_on = key.value.0.clone();
    }
    if let Some(percent) = &of.hash_balance_factor {
        load_balancing.balance = Some(at(percent, balance(percent.value))?);
        if !matches!(load_balancing.strategy, Strategy::ConsistentHash | Strategy::StickySessions) {
            let strategy = load_balancing.strategy.name();
            let message =
                format!("hashBalanceFactor is about hashed keys, and this route's strategy is {strategy}");
            return flaw(percent.referenced, message);
        }
    }
    Ok(load_balancing)
}

/// A protocol that clients may switch to.
fn upgrade(text: &str) -> Result<String, String> {
    let is_good = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~/".contains(&b);
    match text.to_ascii_lowercase() {
        h2 if h2 == "h2c" || h2 == "h2" => {
            Err(format!("upgrade {text:?} would let clients speak past all routes"))
        }
        small if !small.is_empty() && small.bytes().all(is_good) => Ok(small),
        _ => Err(format!("upgrade {text:?} is no protocol; write websocket, or name/version")),
    }
}

/// The type of an answer's text.
fn content_type(text: &str) -> Result<String, String> {
    match HeaderValue::from_str(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => Err(format!("contentType {text:?} is no type; write one like text/html")),
    }
}

fn action(
    file: &Spanned<RouteFile>,
    rules: &Rules,
    selectors: &mut Vec<Selector>,
) -> Result<Action, ConfigError> {
    let of = &file.value;
    if let (Some(version), None) = (&of.version, &of.service) {
        return flaw(version.referenced, "version says which instances of a service; name the service, too");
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
                return flaw(own.referenced, format!("a response of status {} has no body", status.as_u16()));
            }
            Ok(Action::Respond(DirectResponse { status, kind, text: text.into() }))
        }
        (None, None, None, None) => flaw(
            file.referenced,
            "a route says what becomes of its requests: service (\"*\" for all instances), split, redirect or respond",
        ),
        _ => flaw(file.referenced, "a route has only one of service, split, redirect and respond"),
    }
}

fn selector(
    service: &Spanned<String>,
    version: Option<&Spanned<String>>,
    selectors: &mut Vec<Selector>,
) -> Result<usize, ConfigError> {
    for text in [Some(service), version].into_iter().flatten() {
        if text.value.is_empty() || text.value.len() > 256 {
            return flaw(text.referenced, "a service or version has 1 to 256 bytes");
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
    for share in some(shares, &shares.value)? {
        let selector = selector(&share.service, share.version.as_ref(), selectors)?;
        if targets.iter().any(|t| t.selector == selector) {
            let version =
                share.version.as_ref().map_or(String::new(), |v| format!(" in version {:?}", v.value));
            let message =
                format!("{:?}{version} stands twice in one split; add its weights up", share.service.value);
            return flaw(share.service.referenced, message);
        }
        let weight = share.weight.as_ref().map_or(1, |w| w.value);
        if let Some(given) = share.weight.as_ref().filter(|w| w.value > 1_000_000) {
            return flaw(given.referenced, format!("weight must be from 0 to 1000000, not {}", given.value));
        }
        targets.push(Target { selector, weight });
    }
    match targets.iter().any(|t| t.weight > 0) {
        true => Ok(targets),
        false => {
            flaw(shares.referenced, "all weights are 0, so nobody would take a request; give one a weight")
        }
    }
}

/// No instance may be among both those of `route` and those of its mirror: it would do twice what must happen once.
fn mirror(file: &MirrorFile, route: &Route, selectors: &mut Vec<Selector>) -> Result<Mirror, ConfigError> {
    let selector = selector(&file.service, file.version.as_ref(), selectors)?;
    if route.targets(0).any(|target| selectors[target.selector].overlaps(&selectors[selector])) {
        let message = "an instance could get both a request and its copy; \
                       mirror to another service, or name different versions here and in the route";
        return flaw(file.service.referenced, message);
    }
    match &file.percent {
        Some(given) if !(0.0..=100.0).contains(&given.value) => {
            flaw(given.referenced, format!("percent must be from 0 to 100, not {}", given.value))
        }
        given => Ok(Mirror { selector, percent: given.as_ref().map_or(100.0, |given| given.value) }),
    }
}

fn status(of: &Spanned<u16>, least: u16, most: u16) -> Result<StatusCode, ConfigError> {
    match StatusCode::from_u16(of.value).ok().filter(|_| (least..=most).contains(&of.value)) {
        Some(status) => Ok(status),
        None => flaw(of.referenced, format!("status must be from {least} to {most}, not {}", of.value)),
    }
}

fn set_limits(limits: &mut Limits, file: &TimeoutsFile) -> Result<(), ConfigError> {
    let positive = |key: &str, span: &Spanned<super::Span>| match span.value.0.is_zero() {
        true => flaw(span.referenced, format!("{key} must be longer than 0; leave it out for the default")),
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
                format!("attempts must be from 1 (no further one) to {ATTEMPTS_MAX}, not {}", attempts.value);
            return flaw(attempts.referenced, message);
        }
        retry.attempts = attempts.value;
    }
    if let Some(on) = &file.on {
        let has = |what| on.0.contains(&what);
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
        None => flaw(n.referenced, format!("{key} must be at least 1; to refuse all requests use respond")),
    };
    let requests = number("requests", &of.requests)?;
    let burst = of.burst.as_ref().map_or(Ok(requests), |burst| number("burst", burst))?;
    let per = of.per.as_ref().map_or(Duration::from_secs(1), |per| per.value.0);
    if let Some(given) = of.per.as_ref().filter(|_| per.is_zero() || per > PER_MAX) {
        return flaw(given.referenced, "per must be longer than 0 and at most 24h");
    }
    let refill = per.as_secs_f64() / f64::from(requests.get()) * f64::from(burst.get());
    if let Some(given) = of.burst.as_ref().filter(|_| refill > REFILL_SECONDS_MAX) {
        return flaw(given.referenced, "burst would take more than a year to come back; make it smaller");
    }
    let by = match (of.by.as_ref().map(|by| by.value), &of.header) {
        (None | Some(ByFile::Header), Some(name)) => {
            let known = HeaderName::try_from(&name.value)
                .map_err(|_| format!("{:?} is no header's name", name.value));
            RateLimitKey::Field(at(name, known)?.as_str().to_owned())
        }
        (Some(ByFile::Header), None) => {
            return flaw(file.referenced, "by: header needs the key header, its name");
        }
        (Some(_), Some(name)) => return flaw(name.referenced, "header is only for by: header"),
        (None | Some(ByFile::Client), None) => RateLimitKey::Client,
        (Some(ByFile::Route), None) => RateLimitKey::Route,
    };
    match Limiter::new(RateLimit { requests, per, burst, by }) {
        Some(limiter) => Ok(limiter),
        None => flaw(file.referenced, "more than one request in a nanosecond; leave the limit out"),
    }
}

/// One route, for people.
fn line(rules: &Rules, route: &Route, selectors: &[Selector]) -> String {
    let mut demands: Vec<String> = rules.methods.iter().map(Method::to_string).collect();
    let value = |name: &str, rule: &ValueRule| match rule {
        ValueRule::Present => name.to_owned(),
        ValueRule::Exact(text) => format!("{name}={text}"),
        ValueRule::Regex(regex) => format!("{name}~{}", source(regex.as_str())),
    };
    demands.extend(
        rules.hosts.iter().map(|host| pattern(&Rules { hosts: vec![host.clone()], ..Rules::default() })),
    );
    demands.extend(rules.paths.iter().map(|path| match path {
        PathRule::Exact(path) => format!("={path}"),
        path => pattern(&Rules { paths: vec![path.clone()], ..Rules::default() }),
    }));
    demands.extend(rules.fields.iter().map(|(name, rule)| value(name, rule)));
    demands.extend(rules.query.iter().map(|(name, rule)| format!("?{}", value(name, rule))));
    if demands.is_empty() {
        demands.push("everything".to_owned());
    }
    let does = match &route.action {
        Action::Forward(targets) => {
            let shares: Vec<String> =
                targets.iter().map(|t| share(t, targets.len(), &selectors[t.selector])).collect();
            format!("{}, {}", shares.join(" + "), route.load_balancing.strategy.name())
        }
        Action::Redirect(redirect) => format!("redirect {}", redirect.status.as_u16()),
        Action::Respond(answer) => format!("respond {}", answer.status.as_u16()),
        Action::NoRoute => "nothing".to_owned(),
    };
    let rate = route.rate.as_ref().map_or(String::new(), |rate| {
        let (per, by) = (humantime::format_duration(rate.limit.per), &rate.limit.by);
        let by = match by {
            RateLimitKey::Route => "together".to_owned(),
            RateLimitKey::Client => "per client".to_owned(),
            RateLimitKey::Field(name) => format!("per {name}"),
        };
        format!(", {} requests in {per} {by}", rate.limit.requests)
    });
    let mirror = route.mirror.map_or(String::new(), |Mirror { selector, percent }| {
        format!(", {percent} % copied to {}", instances(&selectors[selector]))
    });
    format!("{}: {} -> {does}{mirror}{rate}", route.name, demands.join(" "))
}

fn share(target: &Target, of: usize, selector: &Selector) -> String {
    let weight = if of > 1 { format!(" ({})", target.weight) } else { String::new() };
    format!("{}{weight}", instances(selector))
}

fn instances(selector: &Selector) -> String {
    let service = selector.service.as_deref().unwrap_or("all services");
    let version = selector.version.as_deref().map_or(String::new(), |v| format!(" {v}"));
    format!("{service}{version}")
}
