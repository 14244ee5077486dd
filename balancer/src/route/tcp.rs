//! The routes of `tcp` listeners and of passed-through TLS names. They follow the routes for HTTP, and match no request.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use flux_routes::Host;
use flux_routes::rules::{HOST_BYTES_MAX, host_name};
use flux_routes::values::HashOn;
use serde::Deserialize;

use super::{Action, Defaults, Route, Routes, Selector, Target};
use crate::picker::{Settings, Strategy};

/// What happens to the connections of an instance that its route no longer selects.
#[derive(Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(remote = "Self", rename_all = "snake_case")]
pub enum OnRemoval {
    /// They continue.
    Drain,
    /// They are closed.
    Close,
    /// They are closed if the route selects by a tag at that time. An instance that has lost a tag such as `primary` must
    /// get no more writes.
    #[default]
    #[serde(skip)]
    CloseIfTagged,
}

flux_config::any_case!(OnRemoval);

/// Starts the name of the route of an internal service's TCP port. The service follows.
const PORT_ROUTE: &str = "tcp-port:";

/// Connection pools and subscribers keep idle connections to a database for a long time.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Where connections go.
#[derive(Debug, PartialEq, Eq)]
pub struct TcpTarget {
    /// The name of the route, which is unique in the file.
    pub route: String,
    /// The server names. Empty for a `tcp` listener.
    pub names: Vec<Host>,
    /// The service.
    pub service: String,
    /// The version, or `None` for all.
    pub version: Option<String>,
    /// The tag that instances must have.
    pub tag: Option<String>,
    /// See [`OnRemoval`].
    pub on_removal: OnRemoval,
    /// The longest time without data.
    pub idle_timeout: Duration,
    /// Whether instances are sent a PROXY protocol header.
    pub sends_proxy_protocol: bool,
    /// The name of the policy.
    pub policy: Option<String>,
    /// How an instance is picked.
    pub strategy: Strategy,
}

impl TcpTarget {
    /// Returns whether the connections of an instance end once a route with this `tag` no longer selects it.
    pub fn closes_on_removal(&self, tag: Option<&str>) -> bool {
        match self.on_removal {
            OnRemoval::Drain => false,
            OnRemoval::Close => true,
            OnRemoval::CloseIfTagged => tag.is_some(),
        }
    }

    /// Returns whether this is the port of an internal service.
    pub fn is_private(&self) -> bool {
        self.route.starts_with(PORT_ROUTE)
    }

    /// Returns the target of the TCP port of an internal service. Only its route has the tag, which can change.
    pub fn of_port(service: &str) -> TcpTarget {
        TcpTarget {
            route: format!("{PORT_ROUTE}{service}"),
            names: Vec::new(),
            service: service.to_owned(),
            version: None,
            tag: None,
            on_removal: OnRemoval::default(),
            idle_timeout: IDLE_TIMEOUT,
            sends_proxy_protocol: false,
            policy: None,
            strategy: Strategy::LeastConnections,
        }
    }
}

/// How a listener forwards connections. Without either part, it serves HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TcpTargets {
    /// The target of every connection.
    pub all: Option<Arc<TcpTarget>>,
    /// The targets of TLS connections, by server name.
    pub passthrough: Vec<Arc<TcpTarget>>,
}

impl TcpTargets {
    /// Iterates over all targets.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TcpTarget>> {
        self.all.iter().chain(&self.passthrough)
    }

    /// Returns the target of the server `name`. An exact name wins over a wildcard, and a longer wildcard over a shorter one.
    pub fn for_name(&self, name: &str) -> Option<&Arc<TcpTarget>> {
        let hosts =
            self.passthrough.iter().flat_map(|target| target.names.iter().map(move |host| (host, target)));
        let length = |host: &Host| match host {
            Host::Exact(name) | Host::Wildcard(name) => name.len(),
        };
        hosts
            .filter(|(host, _)| host.matches(name))
            .max_by_key(|(host, _)| length(host))
            .map(|(_, target)| target)
    }
}

impl fmt::Display for TcpTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {}", self.route, self.service)?;
        self.version.iter().try_for_each(|version| write!(f, " {version}"))?;
        self.tag.iter().try_for_each(|tag| write!(f, " with tag {tag}"))?;
        write!(f, ", {}, idle {}", self.strategy.name(), humantime::format_duration(self.idle_timeout))?;
        self.policy.iter().try_for_each(|policy| write!(f, ", policy {policy}"))?;
        if self.closes_on_removal(self.tag.as_deref()) {
            f.write_str(", closed on removal")?;
        }
        f.write_str(if self.sends_proxy_protocol { ", sends a PROXY header" } else { "" })
    }
}

/// The targets of the listeners that have any.
#[derive(Debug, Default)]
pub(super) struct TcpRoutes {
    listeners: Vec<(SocketAddr, TcpTargets)>,
    /// The targets, in the order of their routes.
    pub targets: Vec<Arc<TcpTarget>>,
}

impl Routes {
    /// Adds a route for each target of `listeners`. Call it last, and once.
    pub fn with_tcp(
        mut self,
        listeners: Vec<(SocketAddr, TcpTargets)>,
        defaults: &Defaults,
    ) -> Result<Routes, String> {
        let targets: Vec<Arc<TcpTarget>> =
            listeners.iter().flat_map(|(_, targets)| targets.iter()).cloned().collect();
        for target in &targets {
            let selectors = Arc::make_mut(&mut self.selectors);
            let wanted = Selector {
                service: Some(target.service.as_str().into()),
                version: target.version.as_deref().map(Arc::from),
                tag: target.tag.as_deref().map(Arc::from),
            };
            let selector = selectors.iter().position(|known| *known == wanted).unwrap_or(selectors.len());
            if selector == selectors.len() {
                Arc::make_mut(&mut self.sorted_selectors).insert(wanted.clone());
                selectors.push(wanted);
            }
            let settings = Settings {
                strategy: target.strategy,
                hash_on: HashOn::ClientIp,
                ..defaults.load_balancing.clone()
            };
            let action = Action::Forward(vec![Target { selector, weight: 1 }]);
            let mut route = Route::new(&target.route, settings, action, defaults.limits.clone());
            if let Some(name) = &target.policy {
                let policy =
                    defaults.features.policy(name).map_err(|why| format!("{}: {why}", target.route))?;
                if policy.authenticates() {
                    let why = "needs HTTP to authenticate; name one that has only allow and deny";
                    return Err(format!("{}: the policy {name:?} {why}", target.route));
                }
                route.policies.push(policy.clone());
            }
            self.count_name(&route, |count| count + 1);
            Arc::get_mut(&mut self.routes)
                .expect("the routes are not shared while they are built")
                .push(route);
            self.link_services(self.routes.len() - 1);
        }
        Ok(Routes { tcp: Arc::new(TcpRoutes { listeners, targets }), ..self })
    }

    /// Returns the index of the route of a [`TcpTarget`], by its name.
    pub fn tcp_route(&self, name: &str) -> Option<usize> {
        if let Some(service) = name.strip_prefix(PORT_ROUTE) {
            return self.internal.tcp_route(service);
        }
        let position = self.tcp.targets.iter().position(|target| target.route == name)?;
        Some(self.no_route_index() + 1 + position)
    }

    /// Returns the target of the route at `index`, unless that is a route for HTTP.
    pub fn tcp_target(&self, index: usize) -> Option<&Arc<TcpTarget>> {
        self.tcp.targets.get(index.checked_sub(self.no_route_index() + 1)?)
    }

    /// Returns the route of a connection for `NAME`, `NAME:PORT` or `:PORT`.
    pub fn find_tcp(&self, host: &str) -> Option<usize> {
        let (name, port) = host.rsplit_once(':').unwrap_or((host, ""));
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let mut listeners = self
            .tcp
            .listeners
            .iter()
            .filter(|(address, _)| port.is_empty() || port.parse() == Ok(address.port()));
        let target = listeners.find_map(|(_, targets)| {
            targets.all.as_ref().filter(|_| !port.is_empty()).or_else(|| targets.for_name(&name))
        })?;
        self.tcp_route(&target.route)
    }

    /// Whether the listener with the configured address `listener` passes the connections for `host` through.
    pub fn is_passed_through(&self, listener: SocketAddr, host: &[u8]) -> bool {
        self.tcp.listeners.iter().any(|(address, targets)| {
            !targets.passthrough.is_empty()
                && *address == listener
                && host_name(host, &mut [0; HOST_BYTES_MAX])
                    .is_some_and(|name| targets.for_name(name).is_some())
        })
    }

    /// Whether any listener has `tcp` or `passthrough`.
    #[inline]
    pub fn has_tcp(&self) -> bool {
        !self.tcp.targets.is_empty()
    }

    /// Whether `service` gets TCP connections.
    pub fn is_tcp_service(&self, service: &str) -> bool {
        self.tcp.targets.iter().any(|target| target.service == service)
            || self.internal.tcp_route(service).is_some()
    }
}
