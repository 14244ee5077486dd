//! Reads the routes that an instance declares in the tags of Traefik's Consul provider or of Fabio.
//!
//! A declaration with an option that cannot be honoured keeps its match and has a problem. Ignoring the option could
//! publish a protected service, and dropping the route would pass its requests to a broader one.

use std::collections::BTreeMap;
use std::fmt;

use flux_config::yaml::{Location, Spanned};
use http::uri::Authority;
use ipnet::IpNet;
use serde::Deserialize;

use crate::compile::default_name;
use crate::compression::Compression;
use crate::hashing::hash;
use crate::path;
use crate::rewrite::{HeaderEdits, Redirect, Rewrite};
use crate::rules::{Host, PathRule, Rules, ValueRule};
use crate::spec::{Action, Rate, Selector, Spec};
use crate::stored::check_host;
use crate::values::StrategyName;

mod fabio;
mod protection;
mod rule;
mod traefik;

#[cfg(test)]
mod tests;

/// The name under which a route asks for the scheme of a request, as if it were a header.
pub const SCHEME: &str = ":scheme";

/// Maximum combinations of host and path that one instance declares.
const ROUTES_MAX: usize = 256;

/// A value of `tagRoutes.formats`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(remote = "Self", rename_all = "snake_case")]
pub enum Format {
    /// `traefik.http.routers.NAME.rule=RULE` and the tags that go with it.
    Traefik,
    /// `urlprefix-HOST/PATH OPTIONS`.
    Fabio,
}

flux_config::any_case!(Format);

impl Format {
    /// Returns the format that `tag` belongs to, if any.
    pub fn of(tag: &str) -> Option<Format> {
        let has = |prefix: &str| {
            tag.trim_start().get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        };
        has(traefik::PREFIX).then_some(Format::Traefik).or(has(fabio::PREFIX).then_some(Format::Fabio))
    }

    /// Returns the name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Format::Traefik => "traefik",
            Format::Fabio => "fabio",
        }
    }
}

/// What the tags of one instance declare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tags {
    /// The routes, by a hash of their match and options. It is never 0.
    pub routes: BTreeMap<u64, Declaration>,
    /// The tags that give no route.
    pub rejected: Vec<Rejected>,
    /// Where requests reach the instance.
    pub server: Server,
}

/// Changes to the registered address of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Server {
    /// The port.
    pub port: Option<u16>,
    /// Whether to use TLS.
    pub is_tls: Option<bool>,
    /// Whether to use HTTP/2.
    pub is_h2: bool,
}

/// A tag that gives no route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// Its format.
    pub format: Format,
    /// Its text, without a value that may be secret.
    pub tag: String,
    /// The cause and its remedy.
    pub reason: String,
    /// Whether the instance is still served as it asks.
    pub is_harmless: bool,
}

/// A route for one host and one path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The format of its tag.
    pub format: Format,
    /// The tag that has the match.
    pub tag: String,
    /// The requests that it is for.
    pub when: Match,
    /// How they are handled.
    pub options: Options,
    /// The names of Traefik's entry points that it is limited to.
    pub entry_points: Vec<String>,
}

/// The conditions of a declaration.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Match {
    /// The host, or `None` for all.
    pub host: Option<Host>,
    /// The path. A prefix has no trailing slash.
    pub path: String,
    /// Whether the path is not a prefix.
    pub is_exact: bool,
    /// `http` or `https`, or `None` for both.
    pub scheme: Option<&'static str>,
}

/// The handling of a declaration's requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Why the requests get 503.
    pub problem: Option<String>,
    /// Fabio's fixed share for each instance, in millionths, or 0 for an equal part of the rest.
    pub share: u32,
    /// Whether the declaration only carries options of a broader one to a part of it. It yields to any other.
    pub is_implied: bool,
    /// The entry points of each other declaration of the instance that has the same match and other access rules.
    pub rivals: Vec<Vec<String>>,
    rewrite: Rewrite,
    redirect: Option<Redirect>,
    policies: Vec<String>,
    allow: Vec<IpNet>,
    deny: Vec<IpNet>,
    strategy: Option<StrategyName>,
    request: HeaderEdits,
    response: HeaderEdits,
    compression: Option<Compression>,
    rate: Option<Rate>,
    body_bytes_max: Option<u64>,
}

impl Tags {
    /// Reads the tags of an instance of `service` that have one of `formats`.
    pub fn read(service: &str, tags: &[String], formats: &[Format]) -> Tags {
        let of = |format: Format| {
            let is_wanted = formats.contains(&format);
            tags.iter().map(|tag| tag.trim()).filter(move |tag| is_wanted && Format::of(tag) == Some(format))
        };
        let mut read = Reader::default();
        traefik::read(service, of(Format::Traefik), &mut read);
        of(Format::Fabio).for_each(|tag| fabio::read(tag, &mut read));
        let server = read.server.unwrap_or_default();
        for implied in protection::for_narrower_hosts(&read.routes) {
            read.declare(implied, server);
        }
        protection::close_gaps(&mut read.routes, read.lost.as_deref());
        let routes = read.routes.into_iter().map(|declaration| (declaration.id(), declaration)).collect();
        Tags { routes, rejected: read.rejected, server }
    }
}

#[derive(Default)]
struct Reader {
    routes: Vec<Declaration>,
    rejected: Vec<Rejected>,
    /// A tag that restricts access but gives no route.
    lost: Option<String>,
    /// The address that the first working route asked for.
    server: Option<Server>,
}

impl Reader {
    fn declare(&mut self, mut declaration: Declaration, server: Server) {
        if self.routes.len() >= ROUTES_MAX {
            if declaration.options.restricts() {
                self.lost.get_or_insert_with(|| declaration.tag.clone());
            }
            let reason = format!("an instance can declare at most {ROUTES_MAX} hosts and paths");
            return self.reject(declaration.format, &declaration.tag, reason);
        }
        let options = &mut declaration.options;
        if options.problem.is_none()
            && options.redirect.is_none()
            && *self.server.get_or_insert(server) != server
        {
            let problem =
                "another route of the instance has a different port or scheme; register one service for each";
            options.problem = Some(problem.to_owned());
        }
        self.routes.push(declaration);
    }

    fn reject(&mut self, format: Format, tag: &str, reason: impl Into<String>) {
        self.rejected.push(Rejected {
            format,
            tag: tag.to_owned(),
            reason: reason.into(),
            is_harmless: false,
        });
    }

    fn ignore(&mut self, format: Format, tag: &str, reason: impl Into<String>) {
        self.rejected.push(Rejected {
            format,
            tag: tag.to_owned(),
            reason: reason.into(),
            is_harmless: true,
        });
    }
}

impl Declaration {
    fn id(&self) -> u64 {
        let Declaration { when, options, entry_points, .. } = self;
        hash(format!("{when:?}{options:?}{entry_points:?}").as_bytes()).max(1)
    }

    /// Returns the route to `service`, without regard to [`Options::problem`].
    pub fn spec(&self, service: &str) -> Spec {
        let (rules, options) = (self.when.rules(), self.options.clone());
        let policy = |value| Spanned { value, referenced: Location { line: 1, column: 1 } };
        Spec {
            name: default_name(&rules),
            rules,
            action: options
                .redirect
                .map_or_else(|| Action::Forward(vec![(Selector::of(service), 1)]), Action::Redirect),
            rewrite: options.rewrite,
            policies: options.policies.into_iter().map(policy).collect(),
            allow: options.allow,
            deny: options.deny,
            strategy: options.strategy,
            request: options.request,
            response: options.response,
            compression: options.compression,
            rate: options.rate,
            body_bytes_max: options.body_bytes_max,
            ..Spec::default()
        }
    }
}

impl Match {
    /// Returns the conditions for the matcher.
    pub fn rules(&self) -> Rules {
        let path = if self.is_exact { PathRule::Exact } else { PathRule::Prefix };
        Rules {
            hosts: self.host.iter().cloned().collect(),
            paths: vec![path(self.path.clone())],
            fields: self
                .scheme
                .iter()
                .map(|&of| (SCHEME.to_owned(), ValueRule::Exact(of.to_owned())))
                .collect(),
            ..Rules::default()
        }
    }
}

impl fmt::Display for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.scheme.iter().try_for_each(|scheme| write!(f, "{scheme}://"))?;
        self.host.iter().try_for_each(|host| write!(f, "{host}"))?;
        let path = if self.path.is_empty() { "/" } else { &self.path };
        write!(f, "{}{path}", if self.is_exact { "=" } else { "" })
    }
}

fn host(text: &str) -> Result<Host, String> {
    let host = Host::configured(text).map_err(|why| format!("host {text:?}: {why}"))?;
    check_host(&host).map(|()| host)
}

fn authority(text: &str) -> Result<String, String> {
    match text.parse::<Authority>() {
        Ok(_) if !text.contains(['@', '$']) => Ok(text.to_owned()),
        _ => Err(format!("{text:?} is not host or host:port")),
    }
}

fn exact_path(text: &str) -> Result<String, String> {
    match text.contains(['*', '{']) {
        true => Err(format!("path {text:?}: patterns are not supported; store a route with a regex instead")),
        false => path::configured(text).map_err(|why| format!("path {text:?}: {why}")),
    }
}

fn prefix(text: &str) -> Result<String, String> {
    exact_path(text).map(|path| path.trim_end_matches('/').to_owned())
}

fn segments(prefix: &str) -> usize {
    prefix.matches('/').count()
}
