//! The routes that services store in the registry.

use std::time::Duration;

use proto::registry::v1 as wire;
use serde::Serialize;

use crate::deploys::tables::{Table, TableBarrier};
use crate::{Answer, BarrierReport, Client, Code, Error};

/// A change for [`Client::set_routes`].
///
/// Each route is a host with an optional path, such as `shop.example.com/api`, or a JSON object with the keys of the
/// route reference.
#[derive(Clone, Debug, PartialEq)]
pub struct RoutesChange(wire::SetRoutesRequest);

impl RoutesChange {
    /// Replaces all routes of the service. An empty list removes them.
    pub fn replace(routes: impl IntoIterator<Item = impl Into<String>>) -> RoutesChange {
        let mut request = wire::SetRoutesRequest {
            routes: routes.into_iter().map(Into::into).collect(),
            ..Default::default()
        };
        request.clear_routes = request.routes.is_empty();
        RoutesChange(request)
    }

    /// Keeps the routes of the service, and adds those whose match it lacks. See [`RoutesChanged::skipped`].
    pub fn add_missing(routes: impl IntoIterator<Item = impl Into<String>>) -> RoutesChange {
        let mut change = RoutesChange::replace(routes);
        (change.0.add, change.0.clear_routes) = (true, false);
        change
    }

    /// Allows routes on the hosts of other services. It needs the grant `operate` for them and for this service.
    pub fn share_host(mut self) -> RoutesChange {
        self.0.share_host = true;
        self
    }

    /// Allows a route without a policy to take the requests of one that has a policy.
    pub fn allow_public(mut self) -> RoutesChange {
        self.0.allow_public = true;
        self
    }

    /// Lets [`RoutesChange::add_missing`] add routes that were removed, unless they lead to what a policy protects.
    pub fn add_removed(mut self) -> RoutesChange {
        self.0.add_removed = true;
        self
    }

    /// Only checks the change, and reports what it would do.
    pub fn dry_run(mut self) -> RoutesChange {
        self.0.dry_run = true;
        self
    }
}

/// The result of [`Client::set_routes`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RoutesChanged {
    /// The revision for [`Client::wait_for_routes`].
    pub revision: u64,
    /// The names of the new routes.
    pub added: Vec<String>,
    /// The names of the routes that kept their match and changed otherwise.
    pub changed: Vec<String>,
    /// The names of the removed routes.
    pub removed: Vec<String>,
    /// Why routes were not added: they were removed, or would take requests from a policy. The warnings have these too.
    pub skipped: Vec<String>,
    /// For example, that no balancer takes stored routes.
    pub warnings: Vec<String>,
}

/// The result of [`Client::routes`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RouteList {
    /// The routes, sorted by service and name.
    pub routes: Vec<RouteInfo>,
    /// For example, that no balancer takes stored routes.
    pub warnings: Vec<String>,
}

/// A route and its state at the balancers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RouteInfo {
    /// The service that owns it. It may be empty for a route from a file.
    pub service: String,
    /// `registry`, `file`, `traefik` or `fabio`.
    pub source: String,
    /// Its name, or the text of a rejected tag.
    pub name: String,
    /// What a stored route does, such as `redirect 301`.
    pub action: String,
    /// A stored route as a JSON object, which [`RoutesChange`] accepts.
    pub definition: String,
    /// The URLs of a stored route's exact hosts and plain paths.
    pub urls: Vec<String>,
    /// For a stored route, every balancer. For another, those that have it.
    pub balancers: Vec<RouteAtBalancer>,
    /// Why its requests are not served, or may not be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The state of a route at one balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RouteAtBalancer {
    /// The balancer's id on the roster.
    pub id: String,
    /// The balancer's name.
    pub name: String,
    /// Whether it serves the route.
    pub state: RouteState,
    /// Why it does not.
    pub reason: String,
}

/// Whether a balancer serves a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RouteState {
    /// It does.
    Served,
    /// It has not applied the route yet.
    Pending,
    /// It has rejected the route, or responds to it with 503.
    Failed,
    /// It does not take stored routes.
    Off,
    /// The registry does not hear from it.
    Unreachable,
}

impl RouteState {
    /// Returns the lowercase name used in `registryctl` tables and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            RouteState::Served => "served",
            RouteState::Pending => "pending",
            RouteState::Failed => "failed",
            RouteState::Off => "off",
            RouteState::Unreachable => "unreachable",
        }
    }
}

/// Routes.
impl Client {
    /// Changes the routes of `service`, which need not have instances.
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`] for an invalid route, and [`Code::Precondition`] if another service owns one of the hosts
    /// or has an identical match, or if requests would lose their policy. Nothing changes in these cases.
    pub async fn set_routes(
        &self,
        service: &str,
        change: RoutesChange,
    ) -> Result<Answer<RoutesChanged>, Error> {
        let mut request = change.0;
        (request.service, request.by, request.why) =
            (service.to_owned(), self.dispatcher.name.clone(), self.why.to_string());
        Ok(self.dispatcher.call(request).await?.map(|reply| {
            let wire::SetRoutesResponse {
                routes_revision: revision,
                added,
                changed,
                removed,
                skipped,
                warnings,
                ..
            } = reply;
            RoutesChanged { revision, added, changed, removed, skipped, warnings }
        }))
    }

    /// Waits up to `deadline` until every balancer that takes stored routes serves those of `service` as of a
    /// [`RoutesChanged::revision`]. Check [`BarrierReport::is_confirmed`] to tell whether they do.
    ///
    /// # Errors
    ///
    /// [`Code::Precondition`] if a balancer cannot serve one of the routes.
    pub async fn wait_for_routes(
        &self,
        service: &str,
        revision: u64,
        deadline: Duration,
    ) -> Result<BarrierReport, Error> {
        match self.routes_barrier(service, revision).deadline(deadline).wait().await? {
            outcome if outcome.failed.is_empty() => Ok(outcome.report),
            outcome => Err(Error::new(Code::Precondition, format!("the routes of {service} {outcome}"))),
        }
    }

    /// Lists the stored routes of one or all services, and those that the balancers have from their files and from tags.
    pub async fn routes(&self, service: Option<&str>) -> Result<Answer<RouteList>, Error> {
        let (mut list, mut page_token) = (RouteList::default(), String::new());
        loop {
            let mut answer = self.routes_page(service, page_token).await?;
            list.routes.extend(answer.value.routes.drain(..).map(RouteInfo::of));
            if list.warnings.is_empty() {
                list.warnings = std::mem::take(&mut answer.value.warnings);
            }
            page_token = std::mem::take(&mut answer.value.next_page_token);
            if page_token.is_empty() {
                list.routes
                    .sort_by(|one, other| (&one.service, &one.name).cmp(&(&other.service, &other.name)));
                return Ok(answer.map(|_| list));
            }
        }
    }

    #[doc(hidden)]
    pub async fn routes_page(
        &self,
        service: Option<&str>,
        page_token: String,
    ) -> Result<Answer<wire::ListRoutesResponse>, Error> {
        let mut request = wire::ListRoutesRequest::default();
        (request.service, request.page_token) = (service.unwrap_or_default().to_owned(), page_token);
        self.dispatcher.call(request).await
    }

    #[doc(hidden)]
    pub fn routes_barrier(&self, service: &str, revision: u64) -> TableBarrier {
        self.table_barrier(Table::Routes, revision).key(service)
    }
}

impl RouteInfo {
    fn of(entry: wire::RouteEntry) -> RouteInfo {
        use wire::route_state::State;
        let at_balancer = |at: wire::RouteState| {
            let state = match at.state() {
                State::Served => RouteState::Served,
                State::Failed => RouteState::Failed,
                State::Off => RouteState::Off,
                State::Unreachable => RouteState::Unreachable,
                _ => RouteState::Pending,
            };
            RouteAtBalancer { id: at.id, name: at.name, state, reason: at.reason }
        };
        let wire::RouteEntry { service, source, name, action, definition, urls, balancers, problem, .. } =
            entry;
        RouteInfo {
            service,
            source,
            name,
            action,
            definition,
            urls,
            balancers: balancers.into_iter().map(at_balancer).collect(),
            problem: problem.map(|problem| problem.message),
        }
    }
}
