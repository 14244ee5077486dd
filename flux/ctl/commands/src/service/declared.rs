//! The routes and settings that `flux.yaml` declares for a service, as a `service set` that makes the registry match them.

use std::collections::BTreeSet;

use clap::{Args, FromArgMatches};
use flux_client::{RouteInfo, ServiceSettings};
use flux_routes::StoredRoute;
use flux_session::registry::exposure;
use flux_session::{CliError, Session};

use super::Set;

/// The flags of `service set` that store a setting. `--traffic` is missing, because deploys change it.
pub const SETTING_FLAGS: [&str; 10] = [
    "min-ready",
    "min-drain",
    "internal",
    "max-requests",
    "alerts",
    "tcp-port",
    "tcp-tag",
    "response-timeout",
    "retry",
    "add-prefix",
];

/// The flags that describe `--route`.
pub const ROUTE_FLAGS: [&str; 5] = ["route", "strip-prefix", "policy", "buffer-requests", "route-timeout"];

/// What a service is to have in the registry.
pub struct Declared {
    set: Box<Set>,
    /// All of its routes.
    pub routes: Vec<StoredRoute>,
    /// Whether they may be on the hosts of other services.
    pub shares_host: bool,
}

/// A change that the registry has accepted in a dry run.
pub struct Update {
    set: Box<Set>,
    /// Each is a clause such as `add the route shop.example.com`.
    pub changes: Vec<String>,
    /// Whether it adds or changes a route that has a policy.
    pub protects: bool,
    /// The hosts of the routes that it stores. [`Update::store`] does not wait for their certificates.
    pub hosts: BTreeSet<String>,
}

/// Returns the value of each of the [`SETTING_FLAGS`] that stores `settings`.
pub fn values(settings: &ServiceSettings) -> [String; 10] {
    let or_none = |is_set: bool, value: String| if is_set { value } else { "none".to_owned() };
    let time = |time| humantime::format_duration(time).to_string().replace(' ', "");
    let calls = &settings.calls;
    let timeout = std::time::Duration::from_millis(calls.response_timeout_ms.into());
    [
        settings.min_ready.to_string(),
        time(settings.min_drain),
        settings.internal.to_string(),
        or_none(settings.max_requests > 0, settings.max_requests.to_string()),
        if settings.alerts_off { "off" } else { "on" }.to_owned(),
        or_none(calls.tcp_port > 0, calls.tcp_port.to_string()),
        or_none(!calls.tcp_tag.is_empty(), calls.tcp_tag.clone()),
        or_none(!timeout.is_zero(), time(timeout)),
        calls.retry.to_string(),
        (calls.add_prefix == Some(true)).to_string(),
    ]
}

fn parse(service: &str, words: impl IntoIterator<Item = String>) -> Result<Box<Set>, clap::Error> {
    let command = Set::augment_args(clap::Command::new("set").no_binary_name(true))
        .mut_group("settings", |group| group.required(false));
    let words = words.into_iter().chain(["--".to_owned(), service.to_owned()]);
    Set::from_arg_matches(&command.try_get_matches_from(words)?).map(Box::new)
}

impl Declared {
    /// Reads flags of `service set`. The result has no routes yet.
    pub fn parse(service: &str, words: Vec<String>) -> Result<Declared, clap::Error> {
        Ok(Declared { set: parse(service, words)?, routes: Vec::new(), shares_host: false })
    }

    /// Returns the declaration that has these `settings` and `routes`.
    pub fn of(service: &str, settings: &ServiceSettings, routes: &[&RouteInfo]) -> Declared {
        let words =
            SETTING_FLAGS.into_iter().zip(values(settings)).map(|(flag, value)| format!("--{flag}={value}"));
        Declared {
            set: parse(service, words).expect("the values are those of the flags"),
            routes: routes
                .iter()
                .filter_map(|info| StoredRoute::from_json(service, &info.definition).ok())
                .collect(),
            shares_host: true,
        }
    }

    /// Validates the routes of `--route`.
    pub fn short_routes(&self) -> Result<Vec<StoredRoute>, CliError> {
        self.set.routes.short.parse(&self.set.service)
    }

    /// Returns the settings that follow `stored`. A flag that is missing means its default, except that it ends neither
    /// `--internal`, which could expose the service, nor the `--add-prefix` that comes with that.
    pub fn settings_after(&self, stored: &ServiceSettings) -> ServiceSettings {
        let (set, calls, mut next) = (&self.set, self.set.calls.change(), stored.clone());
        next.min_ready = set.min_ready.unwrap_or_default();
        next.min_drain = set.min_drain.unwrap_or_default();
        next.internal = set.internal.unwrap_or(stored.internal);
        next.max_requests = set.max_requests.unwrap_or_default();
        next.alerts_off = set.alerts == Some(false);
        next.calls.tcp_port = calls.tcp_port.unwrap_or_default();
        next.calls.tcp_tag = calls.tcp_tag.unwrap_or_default();
        next.calls.response_timeout_ms = calls.response_timeout_ms.unwrap_or_default();
        next.calls.retry = calls.retry.unwrap_or_default();
        next.calls.add_prefix = calls.add_prefix.or(stored.calls.add_prefix);
        next
    }

    /// Compares the declaration with the service's `stored` settings and its `listed` routes. Returns `None` if they agree.
    pub async fn review(
        &self,
        session: &Session<'_>,
        stored: &ServiceSettings,
        listed: &[&RouteInfo],
        allows_public: bool,
    ) -> Result<Option<Update>, CliError> {
        let service = &self.set.service;
        let (mut words, mut changes) = (vec!["--wait".to_owned()], Vec::new());
        let next = values(&self.settings_after(stored));
        for ((flag, old), new) in SETTING_FLAGS.into_iter().zip(values(stored)).zip(next) {
            if old != new {
                words.push(format!("--{flag}={new}"));
                changes.push(format!("change {flag} from {old} to {new}"));
            }
        }
        let is_listed = |route: &StoredRoute| {
            listed
                .iter()
                .any(|info| StoredRoute::from_json(service, &info.definition).is_ok_and(|old| old == *route))
        };
        let has_new_routes = listed.len() != self.routes.len() || !self.routes.iter().all(is_listed);
        if changes.is_empty() && !has_new_routes {
            return Ok(None);
        }
        let mut set = parse(service, words).expect("the values are those of the flags");
        set.is_step = true;
        set.reason.why = "registryctl apply".to_owned();
        set.routes.allow_public = allows_public;
        if has_new_routes {
            set.routes.declare(self.routes.clone(), self.shares_host);
        }
        if !allows_public {
            let plan = exposure::Plan {
                service,
                internal: set.internal,
                routes: &self.routes,
                replaces_routes: true,
            };
            Box::pin(plan.require_private(&session.client)).await?;
        }
        let mut hosts = BTreeSet::new();
        if let Some(change) = Box::pin(set.routes.read(session, service)).await? {
            let result = Box::pin(change.check(&session.client)).await?;
            for (verb, names) in
                [("add", result.added), ("change", result.changed), ("remove", result.removed)]
            {
                changes.extend(names.iter().map(|name| format!("{verb} the route {name}")));
            }
            hosts = change.hosts;
        }
        let protects = self.routes.iter().any(|route| !route.spec().policies.is_empty() && !is_listed(route));
        Ok((!changes.is_empty()).then_some(Update { set, changes, protects, hosts }))
    }
}

impl Update {
    /// Stores the change, and waits until the balancers have applied it.
    pub async fn store(&self, session: &mut Session<'_>) -> Result<(), CliError> {
        Box::pin(super::set(session, &self.set)).await
    }
}
