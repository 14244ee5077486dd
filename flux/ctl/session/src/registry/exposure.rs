//! Keeps a command from leaving an internal service open to the public by mistake. Every route is public, whatever its name.

use flux_client::{Client, RouteInfo};
use flux_records::wording::some_of;
use flux_routes::StoredRoute;
use serde_json::Value;

use crate::CliError;

const PRIVATE_SUFFIXES: [&str; 8] =
    [".internal", ".localhost", ".local", ".lan", ".home.arpa", ".private", ".consul", ".svc"];

/// What a command is about to do to a service.
pub struct Plan<'a> {
    /// The service.
    pub service: &'a str,
    /// The setting `internal`, if the command gives it.
    pub internal: Option<bool>,
    /// The routes that the command gives.
    pub routes: &'a [StoredRoute],
    /// Whether the service loses its other stored routes.
    pub replaces_routes: bool,
}

impl Plan<'_> {
    /// Fails if the service would be internal and have a public route, unless it already has both. A command may ask for
    /// both at once, with a host name that is meant for the public.
    pub async fn require_private(&self, client: &Client) -> Result<(), CliError> {
        let service = self.service;
        if !self.internal.unwrap_or(!self.routes.is_empty()) {
            return Ok(());
        }
        let failed = |error| CliError::call(format!("cannot check the routes of {service:?}"), error);
        let settings = Box::pin(client.service_settings(service)).await.map_err(failed)?.value;
        let was_internal = settings.services.get(service).is_some_and(|settings| settings.internal);
        if !self.internal.unwrap_or(was_internal) {
            return Ok(());
        }
        let listed = Box::pin(client.routes(Some(service))).await.map_err(failed)?.value.routes;
        let id =
            |info: &RouteInfo| StoredRoute::from_json(service, &info.definition).ok().map(|route| route.id());
        let is_stored = |route: &StoredRoute| listed.iter().any(|info| id(info) == Some(route.id()));
        let is_meant = |route: &StoredRoute| {
            was_internal && is_stored(route)
                || self.internal.is_some() && private_host(route.json()).is_none()
        };
        let given = self.routes.iter().filter(|route| is_open(route.json()) && !is_meant(route));
        let stays = |info: &&RouteInfo| match id(info) {
            Some(id) => !self.replaces_routes && self.routes.iter().all(|route| route.id() != id),
            None => !is_loopback_listener(&info.name),
        };
        let kept = listed.iter().filter(|info| !was_internal && is_open(&info.definition)).filter(stays);
        let names = Vec::from_iter(
            given.map(|route| route.name().to_owned()).chain(kept.map(|info| info.name.clone())),
        );
        if names.is_empty() {
            return Ok(());
        }
        Err(CliError::Refused {
            what: format!(
                "{service} is to be internal, but the public would reach it by these routes: {}",
                some_of(names.iter())
            ),
            hint:
                "callers with --uses need no route; remove it, give it a --policy, or make this change with \
                   `registryctl service set` and --allow-public"
                    .to_owned(),
        })
    }
}

/// Returns whether a route passes everyone's requests to its service. That is assumed if its `definition` is unknown.
pub fn is_open(definition: &str) -> bool {
    let route: Value = serde_json::from_str(definition).unwrap_or_default();
    ["policy", "redirect", "respond"].iter().all(|key| route[key].is_null())
}

/// Returns a host of a route that no public DNS server knows. That protects nothing, because a client chooses its `Host`.
pub fn private_host(definition: &str) -> Option<String> {
    let route: Value = serde_json::from_str(definition).ok()?;
    let hosts = &route["match"]["host"];
    let hosts = hosts.as_array().map_or(std::slice::from_ref(hosts), Vec::as_slice);
    let is_private = |host: &&str| {
        PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix)) || !host.contains(['.', ':'])
    };
    hosts.iter().filter_map(Value::as_str).find(is_private).map(str::to_owned)
}

/// A TCP listener is named after its address.
fn is_loopback_listener(name: &str) -> bool {
    let address =
        name.strip_prefix("tcp://").and_then(|address| address.parse::<std::net::SocketAddr>().ok());
    address.is_some_and(|address| address.ip().is_loopback())
}
