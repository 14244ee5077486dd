//! The tags of Traefik's Consul catalog provider: routers and their services.

use std::collections::BTreeMap;

use self::middleware::Effects;
use self::precedence::Route;
use self::setting::{Block, Setting, boolean, list, local, number, unsupported};
use super::Format::Traefik;
use super::{Declaration, Match, Options, Reader, Server, rule, segments};
use crate::path::is_below;
use crate::values::StrategyName;

mod middleware;
mod precedence;
mod setting;

pub const PREFIX: &str = "traefik.";

#[derive(Default)]
struct Blocks<'a> {
    routers: BTreeMap<&'a str, Block<'a>>,
    services: BTreeMap<&'a str, Block<'a>>,
    middlewares: BTreeMap<&'a str, Block<'a>>,
    /// Why no router can be served. A misspelt tag may have been meant to protect any of them.
    problem: Option<String>,
}

pub fn read<'a>(service: &str, tags: impl Iterator<Item = &'a str>, out: &mut Reader) {
    let setting = |tag: &'a str| {
        let (key, value) = tag.split_once('=').unwrap_or((tag, ""));
        Setting { tag, key: key.trim(), value: value.trim() }
    };
    let (switches, settings): (Vec<_>, Vec<_>) =
        tags.map(setting).partition(|setting| setting.key.eq_ignore_ascii_case("traefik.enable"));
    for switch in &switches {
        match boolean(switch) {
            Ok(true) if settings.is_empty() => {
                out.ignore(
                    Traefik,
                    switch.tag,
                    "there is no default rule; add traefik.http.routers.NAME.rule",
                );
            }
            Ok(true) => {}
            Ok(false) => return,
            Err(why) => return out.reject(Traefik, switch.tag, why),
        }
    }
    let mut blocks = Blocks::default();
    settings.into_iter().for_each(|setting| blocks.add(setting, out));
    blocks.note_unused(out);
    let mut routes = Vec::new();
    for (name, router) in &blocks.routers {
        let Some(rule) = router.get("rule") else {
            let reason = format!("the router has no rule; add traefik.http.routers.{name}.rule");
            router.values().for_each(|setting| out.reject(Traefik, setting.tag, &reason));
            blocks.note_loss(router, out);
            continue;
        };
        match rule::parse(rule.value) {
            Ok(matches) => routes.extend(blocks.routes(service, router, rule, matches)),
            Err(why) => {
                out.reject(Traefik, rule.tag, why);
                blocks.note_loss(router, out);
            }
        }
    }
    precedence::declare(&routes, out);
}

impl<'a> Blocks<'a> {
    fn add(&mut self, setting: Setting<'a>, out: &mut Reader) {
        let mut parts = setting.key[PREFIX.len()..].splitn(4, '.');
        let [protocol, kind, name, key] = [(); 4].map(|()| parts.next().unwrap_or_default());
        let blocks = match (&*protocol.to_ascii_lowercase(), &*kind.to_ascii_lowercase()) {
            ("http", "routers") if !key.is_empty() => &mut self.routers,
            ("http", "services") if !key.is_empty() => &mut self.services,
            ("http", "middlewares") if !key.is_empty() => &mut self.middlewares,
            // Instances that disagree form a split anyway, which is what a canary asks for.
            ("consulcatalog" | "nomad", "canary") => return,
            ("consulcatalog", "connect") if boolean(&setting) == Ok(false) => return,
            ("consulcatalog", "connect") => {
                let why = "Consul Connect is not supported; use the balancer's upstreamTls";
                self.problem.get_or_insert_with(|| why.to_owned());
                return out.reject(Traefik, setting.key, why);
            }
            ("docker" | "swarm", _) => {
                return out.ignore(Traefik, setting.key, "it has no meaning without Docker");
            }
            ("tcp" | "udp", _) => return out.reject(Traefik, setting.key, "only HTTP routers are supported"),
            _ => {
                self.problem.get_or_insert_with(|| {
                    format!("the tag {} is unknown; correct or remove it", setting.key)
                });
                return out.reject(Traefik, setting.key, "unknown tag; correct or remove it");
            }
        };
        let earlier = blocks.entry(name).or_default().insert(key.to_ascii_lowercase(), setting);
        if earlier.is_some_and(|earlier| earlier.value != setting.value) {
            self.problem.get_or_insert_with(|| format!("{} has two values; remove one", setting.key));
        }
    }

    /// Lists the tags that have no effect, and are no reason to refuse requests.
    fn note_unused(&self, out: &mut Reader) {
        for (name, block) in &self.middlewares {
            if middleware::resolve(&self.middlewares, name).is_none() {
                let reason =
                    format!("it is not supported; routers use the balancer's policy {name:?} instead");
                block.values().for_each(|setting| out.ignore(Traefik, setting.key, &reason));
                continue;
            }
            for (_, setting) in block.iter().filter(|(key, _)| middleware::is_ignored(key)) {
                out.ignore(Traefik, setting.key, "it has no effect; the route is served without it");
            }
        }
        for (key, setting) in self.services.values().flatten() {
            if let Some(reason) = tuning(key, setting) {
                out.ignore(Traefik, setting.key, reason);
            }
        }
    }

    /// Notes a router that gives no route, if it may have restricted access.
    fn note_loss(&self, router: &Block<'_>, out: &mut Reader) {
        let is_policy = |reference: &str| middleware::resolve(&self.middlewares, reference).is_none();
        let middlewares = router.get("middlewares").filter(|setting| list(Some(*setting)).any(is_policy));
        if let Some(setting) = middlewares.or(router.get("tls.options")) {
            out.lost.get_or_insert_with(|| setting.tag.to_owned());
        }
    }

    fn routes(
        &self,
        service: &str,
        block: &Block<'_>,
        rule: &Setting<'_>,
        matches: Vec<Match>,
    ) -> Vec<Route> {
        let (effects, server) = self.router(service, block).unwrap_or_else(|why| {
            let options = Options { problem: Some(why), ..Options::default() };
            (Effects { options, ..Effects::default() }, Server::default())
        });
        let is_tls =
            block.iter().any(|(key, of)| key.starts_with("tls.") || key == "tls" && boolean(of) != Ok(false));
        let entry_points: Vec<String> = list(block.get("entrypoints")).map(str::to_owned).collect();
        let priority =
            block.get("priority").and_then(|of| of.value.parse().ok()).filter(|&given: &i64| given != 0);
        let to_https = effects.to_https.filter(|_| !is_tls);
        let route = |(when, options)| Route {
            declaration: Declaration {
                format: Traefik,
                tag: rule.tag.to_owned(),
                when,
                options,
                entry_points: entry_points.clone(),
            },
            server,
            priority: priority.unwrap_or(rule.value.len() as i64),
            has_priority: priority.is_some(),
            redirects: to_https.is_some(),
        };
        let mut routes = Vec::new();
        for when in matches {
            if let Some(to_https) = to_https {
                routes.push(route((Match { scheme: Some("http"), ..when.clone() }, to_https.options(&when))));
            }
            if to_https.is_none() || !has_no_service(block) {
                let when = Match { scheme: is_tls.then_some("https"), ..when };
                routes.extend(strip(when, &effects.options, &effects.stripped).into_iter().map(route));
            }
        }
        routes
    }

    fn router(&self, service: &str, block: &Block<'_>) -> Result<(Effects, Server), String> {
        self.problem.clone().map_or(Ok(()), Err)?;
        for (key, setting) in block {
            match key.as_str() {
                "rule" | "rulesyntax" | "entrypoints" | "service" | "middlewares" | "tls.certresolver" => {}
                "tls" if setting.value.is_empty() || boolean(setting).is_ok() => {}
                key if key.starts_with("tls.domains") || key.starts_with("observability.") => {}
                "priority" => _ = number::<i64>(setting)?,
                _ => return Err(unsupported(setting)),
            }
        }
        let mut effects = Effects::default();
        for reference in list(block.get("middlewares")) {
            match middleware::resolve(&self.middlewares, reference) {
                Some(blocks) => blocks.into_iter().try_for_each(|block| effects.add(block))?,
                None => effects.options.policies.extend(reference.split('@').next().map(str::to_owned)),
            }
        }
        let server = match self.server(service, block.get("service"), &mut effects.options) {
            // Such a router needs no service for its redirect.
            Err(why) if effects.to_https.is_some() => {
                effects.options.problem = Some(why);
                Server::default()
            }
            server => server?,
        };
        Ok((effects, server))
    }

    /// Returns the address of the service that a router names, or else of the only one, and adds its `options`.
    fn server(
        &self,
        service: &str,
        named: Option<&Setting<'_>>,
        options: &mut Options,
    ) -> Result<Server, String> {
        let block = match named.map(|setting| (local(setting.value), setting.value)) {
            Some((Some(name), _)) if self.services.contains_key(name) => self.services.get(name),
            Some((Some(name), _)) if name == service => None,
            Some((_, other)) => {
                return Err(format!("a router cannot send requests to {other:?}, only to its own instance"));
            }
            None if self.services.len() > 1 => {
                return Err(
                    "the tags define several services; name one in the router's service tag".to_owned()
                );
            }
            None => self.services.values().next(),
        };
        let mut server = Server::default();
        for (key, setting) in block.into_iter().flatten() {
            match (key.as_str(), setting.value.to_ascii_lowercase().as_str()) {
                ("loadbalancer.server.port", port) => {
                    let port = port.parse::<u16>().ok().filter(|&port| port > 0);
                    server.port =
                        Some(port.ok_or_else(|| format!("{} must be from 1 to 65535", setting.key))?);
                }
                ("loadbalancer.server.scheme", scheme @ ("http" | "https" | "h2c")) => {
                    (server.is_tls, server.is_h2) = (Some(scheme == "https"), scheme == "h2c");
                }
                ("loadbalancer.server.scheme", _) => {
                    return Err(format!("{} must be http, https or h2c", setting.key));
                }
                ("loadbalancer.sticky" | "loadbalancer.sticky.cookie", _)
                    if boolean(setting) == Ok(false) => {}
                _ if key.starts_with("loadbalancer.sticky") => {
                    options.strategy = Some(StrategyName("sticky_sessions"))
                }
                ("loadbalancer.passhostheader", _) => _ = boolean(setting)?,
                _ if tuning(key, setting).is_some() => {}
                _ => return Err(unsupported(setting)),
            }
        }
        Ok(server)
    }
}

fn has_no_service(router: &Block<'_>) -> bool {
    router.get("service").is_some_and(|service| service.value == "noop@internal")
}

/// Says what applies in place of a key of a service that only tunes Traefik.
fn tuning(key: &str, setting: &Setting<'_>) -> Option<&'static str> {
    let key = key.strip_prefix("loadbalancer.")?;
    match key.split_once('.').unwrap_or((key, "")) {
        ("healthcheck", _) => Some("it has no effect; the instance's registered health check applies"),
        ("sticky", option) if option.contains('.') => {
            Some("sessions are sticky, but with the balancer's own cookie")
        }
        ("passhostheader", _) if boolean(setting) == Ok(false) => {
            Some("it has no effect; the instance gets the client's Host")
        }
        ("passivehealthcheck" | "responseforwarding" | "serverstransport" | "strategy", _)
        | ("server", "weight" | "preservepath") => Some("it has no effect; the balancer's settings apply"),
        _ => None,
    }
}

/// Returns the routes that remove the first of `prefixes` with which a request's path starts.
fn strip(when: Match, options: &Options, prefixes: &[String]) -> Vec<(Match, Options)> {
    let stripping = |prefix: &str, is_implied| {
        let mut options = Options { is_implied, ..options.clone() };
        options.rewrite.prefix.get_or_insert_default().0 = segments(prefix);
        options
    };
    let mut routes: Vec<(Match, Options)> = Vec::new();
    for prefix in prefixes {
        if is_below(&when.path, prefix) {
            routes.push((when, stripping(prefix, false)));
            return routes;
        }
        if when.path.starts_with(prefix.as_str()) {
            let problem =
                format!("stripprefix {prefix} ends inside a segment of {}; remove whole segments", when.path);
            return vec![(when, Options { problem: Some(problem), ..Options::default() })];
        }
        let is_new = routes.iter().all(|(earlier, _)| !is_below(prefix, &earlier.path));
        if is_new && !when.is_exact && is_below(prefix, &when.path) {
            routes.push((Match { path: prefix.clone(), ..when.clone() }, stripping(prefix, true)));
        }
    }
    routes.push((when, options.clone()));
    routes
}
