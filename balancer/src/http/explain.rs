//! Explains how a request would be handled, without sending it. It uses the same parser, routing and picker as the
//! proxy, including their random choices.

use std::collections::HashMap;
use std::time::Instant;

use http::Method;
use schemars::JsonSchema;
use serde::Serialize;

use super::affinity::Affinity;
use super::context::with_match_input;
use super::local_reply::is_scrape;
use super::{forwarded, max_forwards};
use crate::picker::{self, Key, PickError, PickRequest, Queue, Settings, Strategy};
use crate::pool::{Entry, HealthStatus, Pool};
use crate::route::{Action, Route, Routes, Selector};
use crate::table::Table;
use balancer_http1::Request;

#[cfg(test)]
mod tests;

/// A hypothetical request to explain.
#[derive(Clone, Debug)]
pub struct ExplainRequest {
    /// The method.
    pub method: String,
    /// The path and optional query.
    pub path: String,
    /// The Host header.
    pub host: String,
    /// The other headers.
    pub fields: Vec<(String, String)>,
    /// The client's address.
    pub client: String,
    /// IDs of the endpoints to treat as already tried.
    pub tried: Vec<String>,
}

/// How many endpoints of other services an explanation lists.
const FOREIGN_ENDPOINTS_MAX: usize = 100;

/// The route, endpoint and outcome of a request, with the reason for each.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Explanation {
    outcome: Outcome,
    /// The reason for the outcome.
    why: String,
    /// Absent if no route matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Chosen")]
    route: Option<Chosen>,
    /// The other routes of the file, and those from the registry for the request's host.
    routes_passed_over: Vec<PassedOver>,
    /// The catalog revision that the explanation is based on.
    revision: u64,
    /// The id of the endpoint that gets the request, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    picked: Option<String>,
    /// The endpoints of the request's service, and then up to 100 others, sorted by id. Empty if the request needs none.
    endpoints: Vec<Candidate>,
}

/// How the request would be handled.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    /// Forwarded to an endpoint.
    Forwarded,
    /// Queued or rejected with 503, because every endpoint is at its request limit.
    Full,
    /// Rejected with 503, because no endpoint is available.
    NobodyThere,
    /// Rejected as malformed, unsupported or unroutable, or by an address list.
    Refused,
    /// Held or rejected with 503, because the service is paused or stopped.
    Paused,
    /// Answered by the balancer itself.
    AnsweredHere,
}

/// The route that matches the request.
#[derive(Debug, Serialize, JsonSchema)]
struct Chosen {
    name: String,
    /// Where the route is defined: `file`, `registry`, `internal`, `traefik` or `fabio`.
    source: &'static str,
    /// The service that stores the route or has it in its tags. Absent for a route of the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    owner: Option<String>,
    /// The reason that this route was chosen.
    why: String,
    /// The route's load-balancing strategy.
    strategy: &'static str,
}

/// A route that does not get the request.
#[derive(Debug, Serialize, JsonSchema)]
struct PassedOver {
    name: String,
    /// Where the route is defined.
    source: &'static str,
    /// The first condition that the request fails.
    why: String,
}

/// An endpoint and the reason why it is or is not eligible.
#[derive(Debug, Serialize, JsonSchema)]
struct Candidate {
    id: String,
    service: String,
    verdict: Verdict,
    /// The reason for the verdict.
    why: String,
    /// The registered weight.
    weight: u32,
    /// Requests whose response has not ended.
    in_flight: u32,
    /// The endpoint's share of the traffic. Null if it is not in rotation.
    share: Option<f64>,
}

/// The role of an endpoint for the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    /// Receives the request.
    Picked,
    /// Eligible, but not picked.
    Candidate,
    /// Used only if all candidates fail.
    Spare,
    /// Not eligible.
    LeftOut,
}

/// Explains how `table` would handle a request.
pub fn explain(table: &Table, question: &ExplainRequest) -> Explanation {
    if question.method == "TCP" {
        return connection(table, question);
    }
    let mut request = Request::default();
    // No public request has a host of this form, because its port is not a number.
    let internal = question.host.strip_prefix("internal:").filter(|name| table.routes.is_internal(name));
    let question =
        &ExplainRequest { host: internal.unwrap_or(&question.host).to_owned(), ..question.clone() };
    if let Err(why) = request.parse(&head(question)) {
        return Explanation::without_endpoint(
            table,
            Outcome::Refused,
            format!("the request is malformed: {why}"),
        );
    }
    if request.method == Method::CONNECT {
        return Explanation::without_endpoint(table, Outcome::Refused, "CONNECT is not supported".to_owned());
    }
    let routes = &table.routes;
    let is_https = request.fields.get_all(b"x-forwarded-proto").any(|scheme| scheme == b"https");
    let scheme = if is_https { "https" } else { "http" };
    let real_client = forwarded::resolve(routes.forwarding(), &mut request, &question.client, "http");
    let client = real_client.map_or_else(|| question.client.clone(), |client| client.address);
    let question = &ExplainRequest { client, ..question.clone() };
    let found = match internal {
        Some(service) => routes.find_internal(service.as_bytes(), request.path()),
        None => with_match_input(&request, scheme, |asked| table.find(request.path(), asked)),
    };
    let index = found.unwrap_or_else(|_| routes.no_route_index());
    if internal.is_none() && is_scrape(&request, routes, index) {
        let why = "the balancer answers with its own metrics, or with 404".to_owned();
        return Explanation::without_endpoint(table, Outcome::AnsweredHere, why);
    }
    let route = routes.get(index);
    let others =
        with_match_input(&request, scheme, |asked| routes.explain_unmatched(index, request.path(), asked));
    let other =
        |(n, why)| PassedOver { name: routes.get(n).name.to_string(), source: routes.source(n).name(), why };
    let passed_over = others.into_iter().filter(|_| internal.is_none()).map(other).collect();
    let origin = routes.origin(index);
    let refusing = route.policies.iter().find(|policy| !policy.admits(question.client.parse().ok()));
    let mut explanation = match &route.action {
        _ if refusing.is_some() => {
            let why = format!("rejected with 403, because a policy does not admit {}", question.client);
            Explanation::without_endpoint(table, Outcome::Refused, why)
        }
        Action::Forward(_) if found.is_ok() && max_forwards::remaining(&request) == Some(0) => {
            Explanation::without_endpoint(table, Outcome::AnsweredHere, "Max-Forwards is 0".to_owned())
        }
        Action::Forward(_) if found.is_ok() => forwarded(table, route, question, &request),
        Action::Redirect(redirect) => {
            let why = format!("the route redirects with {}", redirect.status);
            Explanation::without_endpoint(table, Outcome::AnsweredHere, why)
        }
        Action::Respond(own) => Explanation::without_endpoint(
            table,
            Outcome::AnsweredHere,
            format!("the route responds with {}", own.status),
        ),
        Action::Forward(_) | Action::NoRoute => {
            Explanation::without_endpoint(table, Outcome::Refused, routes.explain_match(found))
        }
    };
    if let Some(problem) = origin.and_then(|origin| origin.problem.as_ref()) {
        explanation.why = format!("the balancer cannot serve the route: {problem}");
    }
    let chosen = || Chosen {
        name: route.name.to_string(),
        source: routes.source(index).name(),
        owner: origin.map(|origin| origin.service.to_string()),
        why: routes.explain_match(found),
        strategy: route.load_balancing.strategy.name(),
    };
    if let Some(rate) = &route.rate {
        explanation.why += &format!("; rejected with 429 above {}", rate.limit);
    }
    for option in route.policies_and_options() {
        explanation.why += &format!("; {option}");
    }
    explanation.route = found.is_ok().then(chosen);
    explanation.routes_passed_over = passed_over;
    explanation
}

/// Explains how a connection to a `tcp` listener, or for a passed-through name, would be handled.
fn connection(table: &Table, question: &ExplainRequest) -> Explanation {
    let Some(index) = table.routes.find_tcp(&question.host) else {
        let why =
            "no listener forwards this connection; give a passed-through server name or :PORT as the host";
        return Explanation::without_endpoint(table, Outcome::Refused, why.to_owned());
    };
    let route = table.routes.get(index);
    let explanation = if route.policies.iter().all(|policy| policy.admits(question.client.parse().ok())) {
        forwarded(table, route, question, &Request::default())
    } else {
        let why = format!("closed, because a policy does not admit {}", question.client);
        Explanation::without_endpoint(table, Outcome::Refused, why)
    };
    let chosen = Chosen {
        name: route.name.to_string(),
        source: table.routes.source(index).name(),
        owner: None,
        why: format!("it takes {}", table.routes.conditions(index).concat()),
        strategy: route.load_balancing.strategy.name(),
    };
    Explanation { route: Some(chosen), ..explanation }
}

/// Explains the endpoint pick for a request on a forwarding route.
fn forwarded(table: &Table, route: &Route, question: &ExplainRequest, request: &Request) -> Explanation {
    let load_balancing = &route.load_balancing;
    let tried = |e: &&Entry| question.tried.iter().any(|id| **id == *e.endpoint.id);
    let tried: Vec<u64> = table.entries().filter(tried).map(|e| e.endpoint.key).collect();
    let affinity = Affinity::of(route, request, &question.client);
    let key = affinity.key();
    let ask = |pool: &Pool| PickRequest {
        turn: pool.turn(),
        draw: fastrand::u64(..),
        now: Instant::now(),
        key,
        tried: &tried,
        opens_stream: false,
        is_safe: super::deploy::is_safe(request),
    };
    let draw = match key {
        None => fastrand::u64(..),
        Some(Key::Hash(key)) => route.draw(key),
        Some(Key::Sticky(session)) => route.draw(session.key()),
    };
    // Start at the drawn target and fall back to the next one that has endpoints.
    let mut selectors: Vec<usize> = route.targets(draw).map(|target| target.selector).collect();
    if let Some(Key::Sticky(session)) = key {
        // A signed session prefers the target that contains its endpoint.
        selectors.sort_by_key(|&n| table.pool(n, table).index_of(session.endpoint).is_none());
    }
    let mut picks = selectors.iter().map(|&n| {
        (
            n,
            picker::pick_with_splits(
                load_balancing,
                table.pool(n, table),
                &ask(table.pool(n, table)),
                &Pool::turn,
            ),
        )
    });
    let picked = picks.find(|(_, picked)| !matches!(picked, Err(PickError::NoEndpoint)));
    let spare = || {
        let spare = |&n: &usize| {
            Some((
                n,
                picker::pick_fallback(
                    load_balancing,
                    table.pool(n, table),
                    table.pool(n, table).turn(),
                    &tried,
                )?,
            ))
        };
        selectors.iter().find_map(spare)
    };
    let (target, mut picked, mut outcome, mut why) = match picked {
        Some((n, Ok(entry))) => (
            n,
            Some(entry),
            Outcome::Forwarded,
            how(load_balancing.strategy, &affinity, table.pool(n, table), entry),
        ),
        Some((n, Err(_))) => {
            let queue = match load_balancing.queue {
                Queue { size: 0, .. } => "there is no queue".to_owned(),
                Queue { size, timeout } => {
                    let wait = humantime::format_duration(timeout);
                    format!("the request waits up to {wait} in a queue of {size}")
                }
            };
            (n, None, Outcome::Full, format!("every endpoint is at its request limit; {queue}"))
        }
        None => match spare().filter(|_| !tried.is_empty()) {
            Some((n, entry)) => {
                let why = "all endpoints in rotation were tried; using a fallback".to_owned();
                (n, Some(entry), Outcome::Forwarded, why)
            }
            None => {
                let why = "the route has no available endpoint".to_owned();
                (selectors.first().copied().unwrap_or_default(), None, Outcome::NobodyThere, why)
            }
        },
    };
    if let Some(shares) = picked.and_then(|entry| version_shares(table.pool(target, table), entry)) {
        why = format!("{shares}; within the selected version: {why}");
    }
    if route.is_split() {
        let takes = named(table.routes.selector(target));
        let is_drawn = key.is_none() || affinity.cookie().is_some();
        let chance = if is_drawn { "; the pick is random and may differ" } else { "" };
        why = format!("the traffic split selects {takes}{chance}; within that target: {why}");
    }
    let drawn = selectors.first().and_then(|&n| table.routes.selector(n).service.as_ref());
    let services = drawn.into_iter().chain(picked.map(|entry| &entry.endpoint.service));
    let mut pauses = services.filter_map(|service| table.pauses.get_key_value(service));
    if let Some((service, pause)) = pauses.find(|(_, pause)| !pause.exempts(question.client.parse().ok())) {
        (picked, outcome, why) = (None, Outcome::Paused, format!("{service} is {}", pause.mode));
    }
    let evaluator = Evaluator::new(table, target, load_balancing, &tried, picked, &why);
    let is_foreign = |entry: &Entry| !evaluator.known.contains_key(&entry.endpoint.key);
    let mut entries = Vec::from_iter(table.entries());
    entries.sort_by_cached_key(|entry| (is_foreign(entry), entry.endpoint.id.clone()));
    entries.truncate(entries.partition_point(|entry| !is_foreign(entry)) + FOREIGN_ENDPOINTS_MAX);
    let endpoints = entries.into_iter().map(|entry| evaluator.candidate(entry)).collect();
    let picked = picked.map(|entry| entry.endpoint.id.to_string());
    Explanation { outcome, why: why.clone(), picked, endpoints, ..Explanation::of(table) }
}

impl Explanation {
    fn of(table: &Table) -> Explanation {
        Explanation {
            outcome: Outcome::Refused,
            why: String::new(),
            route: None,
            routes_passed_over: Vec::new(),
            revision: table.revision,
            picked: None,
            endpoints: Vec::new(),
        }
    }

    fn without_endpoint(table: &Table, outcome: Outcome, why: String) -> Explanation {
        Explanation { outcome, why, ..Explanation::of(table) }
    }
}

/// Describes the traffic shares that `pool` applies to the service of `entry`, if it applies any.
fn version_shares(pool: &Pool, entry: &Entry) -> Option<String> {
    let service = &entry.endpoint.service;
    let split = pool.splits().get(service)?;
    let shares: Vec<String> =
        split.active().map(|v| format!("{} {:.0} %", v.name, split.fraction(v) * 100.0)).collect();
    let which =
        if split.follows_previous() { "no version with a share is healthy, so the previous" } else { "the" };
    (!shares.is_empty()).then(|| format!("{which} traffic setting of {service} gives {}", shares.join(", ")))
}

/// Describes why the strategy picked `entry`.
fn how(strategy: Strategy, affinity: &Affinity, pool: &Pool, entry: &Entry) -> String {
    let by_load = "(best of two weighted random choices)";
    let draws = "the pick is random and may differ";
    match (strategy, affinity.key()) {
        (Strategy::RoundRobin, _) => "next in weighted round-robin order".to_owned(),
        (Strategy::LeastConnections, _) => "fewest requests in flight relative to weight".to_owned(),
        (Strategy::LeastRequest, _) => {
            format!("fewer requests in flight relative to weight {by_load}; {draws}")
        }
        (Strategy::PeakEwma, _) => format!("lower expected latency {by_load}; {draws}"),
        (Strategy::Adaptive, _) => match entry.endpoint.note() {
            Some(note) => format!("due for a trial, or the others are busy; {note}"),
            None => "next in turn among the endpoints that are not busier, slower or failing".to_owned(),
        },
        (Strategy::Random, _) => format!("weighted random choice; {draws}"),
        (Strategy::ConsistentHash | Strategy::StickySessions, None) => {
            format!("the request has no hash key; fewer requests in flight {by_load}; {draws}")
        }
        (Strategy::StickySessions, Some(_)) if affinity.cookie().is_some() => {
            format!("the request has no session and gets a new one for this endpoint; {draws}")
        }
        (Strategy::ConsistentHash | Strategy::StickySessions, Some(key)) => {
            let owner = match key {
                Key::Hash(hash) => pool.owner(hash),
                Key::Sticky(session) => pool.index_of(session.endpoint),
            };
            match owner.map(|i| &pool.entries()[i]) {
                Some(owner) if owner.endpoint.key == entry.endpoint.key => {
                    "the request's key maps to this endpoint".to_owned()
                }
                Some(owner) => format!(
                    "the request's key maps to {}, which is skipped ({}, {} in flight); this endpoint is next",
                    owner.endpoint.id,
                    owner.health.name(),
                    owner.endpoint.in_flight()
                ),
                None => "the request's key maps to a removed endpoint; this endpoint is next".to_owned(),
            }
        }
    }
}

/// Computes the verdict for each endpoint.
struct Evaluator<'a> {
    routes: &'a Routes,
    here: HashMap<u64, f64>,
    pool: &'a Pool,
    known: HashMap<u64, &'a Entry>,
    standby_keys: Vec<u64>,
    fallback_keys: Vec<u64>,
    selector: &'a Selector,
    load_balancing: &'a Settings,
    tried: &'a [u64],
    picked: Option<&'a Entry>,
    how: &'a str,
}

impl<'a> Evaluator<'a> {
    fn new(
        table: &'a Table,
        target: usize,
        load_balancing: &'a Settings,
        tried: &'a [u64],
        picked: Option<&'a Entry>,
        how: &'a str,
    ) -> Evaluator<'a> {
        let pool = table.pool(target, table);
        Evaluator {
            routes: &table.routes,
            here: pool.shares().map(|(entry, share)| (entry.endpoint.key, share)).collect(),
            pool,
            known: pool.entries().iter().map(|entry| (entry.endpoint.key, entry)).collect(),
            standby_keys: pool.standbys().map(|entry| entry.endpoint.key).collect(),
            fallback_keys: pool.fallbacks().map(|entry| entry.endpoint.key).collect(),
            selector: table.routes.selector(target),
            load_balancing,
            tried,
            picked,
            how,
        }
    }

    fn candidate(&self, entry: &Entry) -> Candidate {
        let endpoint = &entry.endpoint;
        let (verdict, why) = self.verdict(entry);
        Candidate {
            id: endpoint.id.to_string(),
            service: endpoint.service.to_string(),
            verdict,
            why,
            weight: entry.weight,
            in_flight: endpoint.in_flight(),
            share: self.here.get(&endpoint.key).copied(),
        }
    }

    fn verdict(&self, entry: &Entry) -> (Verdict, String) {
        let key = entry.endpoint.key;
        let Some(entry) = self.known.get(&key).copied() else {
            let service = &entry.endpoint.service;
            let why = match self.routes.why_only_named(service).filter(|_| self.selector.service.is_none()) {
                Some(cause) => format!("{service} {cause}, so only a route that names it reaches it"),
                None => format!("the request goes to {}", named(self.selector)),
            };
            return (Verdict::LeftOut, why);
        };
        let health = format!("state is {}: {}", entry.health.name(), entry.why);
        if self.picked.is_some_and(|picked| picked.endpoint.key == key) {
            return (Verdict::Picked, self.how.to_owned());
        }
        if self.tried.contains(&key) {
            return (Verdict::LeftOut, "already tried".to_owned());
        }
        if entry.health.tier().is_none() {
            return (Verdict::LeftOut, health);
        }
        let in_flight = entry.endpoint.in_flight();
        if !entry.endpoint.has_room(self.load_balancing.requests_max) {
            return (Verdict::LeftOut, format!("at its limit with {in_flight} requests in flight"));
        }
        if self.here.contains_key(&key) {
            return match entry.health {
                HealthStatus::Up => {
                    (Verdict::Candidate, entry.endpoint.note().unwrap_or_else(|| "in rotation".to_owned()))
                }
                _ => (Verdict::Candidate, format!("{health}; in rotation because no endpoint is healthier")),
            };
        }
        let split = self.pool.splits().get(&entry.endpoint.service);
        if split.is_some_and(|split| split.leaves_out(&entry.endpoint)) && entry.health == HealthStatus::Up {
            return (Verdict::Spare, "the service's traffic setting gives its version no share".to_owned());
        }
        if self.standby_keys.contains(&key) {
            let why = format!("in zone {:?}; the local zone has enough endpoints", entry.zone);
            return (Verdict::Spare, why);
        }
        match self.fallback_keys.contains(&key) {
            true => (Verdict::Spare, format!("{health}; healthier endpoints are preferred")),
            false => (Verdict::LeftOut, health),
        }
    }
}

/// Describes the instances that a selector matches.
pub fn named(selector: &Selector) -> String {
    let instances = match (&selector.service, &selector.version) {
        (None, None) => "every instance".to_owned(),
        (Some(service), None) => format!("instances of {service}"),
        (None, Some(version)) => format!("instances with version {version}"),
        (Some(service), Some(version)) => format!("instances of {service} with version {version}"),
    };
    selector.tag.iter().fold(instances, |instances, tag| format!("{instances} with tag {tag}"))
}

/// Builds the request head that a client would send.
fn head(question: &ExplainRequest) -> Vec<u8> {
    let ExplainRequest { method, path, host, .. } = question;
    let mut head = format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\n");
    question.fields.iter().for_each(|(name, value)| head += &format!("{name}: {value}\r\n"));
    (head + "\r\n").into_bytes()
}
