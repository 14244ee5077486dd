//! The part of `service set` that changes a service's routes and waits for them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};
use flux_client::tables::TableOutcome;
use flux_client::{Client, RouteInfo, RoutesChange, RoutesChanged};
use flux_input::command;
use flux_input::file::{self, Streams};
use flux_records::wording::some_of;
use flux_routes::{GivenRoute, RoutesFile, StoredRoute};
use flux_session::files::out_file::blocking;
use flux_session::flags::routes::{RouteFlags, refused};
use flux_session::output::console::printable;
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;

use super::stored;
use crate::barriers;

/// The size limit of `--routes-file`.
const FILE_MEBIBYTES_MAX: u64 = 4;

/// The most that the routes may add to a request, which a node limits to 1 MiB.
const REQUEST_BYTES_MAX: usize = 1_000_000;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("routes").args(["route", "routes_file"])))]
pub(crate) struct ChangeFlags {
    #[command(flatten)]
    pub(crate) short: RouteFlags,
    /// Replace the service's routes with those in this YAML or JSON file, or - for standard input. It has a list of routes
    /// with the keys of the route reference.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["policy", "strip_prefix", "buffer_requests", "route_timeout"])]
    routes_file: Option<PathBuf>,
    /// Keep the service's other routes. A route with the same match keeps the options that the command does not name.
    #[arg(long, requires = "routes")]
    pub(crate) add: bool,
    /// Remove the routes that --route does not name. Without --add or --replace, --route refuses to remove one.
    #[arg(long, requires = "routes", conflicts_with = "add")]
    replace: bool,
    /// Allow routes on a host that belongs to another service. It needs the grant operate for both services.
    #[arg(long, requires = "routes")]
    share_host: bool,
    /// Allow a route without a policy to make an internal service or a protected path public. This includes a path that
    /// was protected until its route was removed.
    #[arg(long)]
    pub(crate) allow_public: bool,
    /// Check the routes and print what would change.
    #[arg(long, requires = "routes", conflicts_with_all = ["wait", "min_ready", "min_drain", "traffic", "internal", "max_requests", "alerts", "tcp_port", "tcp_tag", "response_timeout", "retry", "add_prefix"])]
    pub(crate) dry_run: bool,
    /// The routes of `apply`, which replace all others.
    #[arg(skip)]
    declared: Option<Vec<StoredRoute>>,
}

/// The validated routes that a service is to have.
pub(crate) struct Change<'a> {
    service: &'a str,
    /// Those that the command names.
    pub(crate) routes: Vec<StoredRoute>,
    request: RoutesChange,
    /// Whether the request only adds routes. The registry then skips a route instead of refusing it.
    only_adds: bool,
    /// Whether the user may have expected a route to keep its options.
    suggests_add: bool,
    /// The name of each stored route that loses options, and their description.
    losses: Vec<(String, String)>,
    /// Whether one of them has a policy.
    pub(crate) has_policy: bool,
    /// The hosts that they name.
    pub(crate) hosts: BTreeSet<String>,
}

impl ChangeFlags {
    /// Makes `routes` all routes of the service, in place of those of the flags.
    pub(crate) fn declare(&mut self, routes: Vec<StoredRoute>, shares_host: bool) {
        self.share_host = shares_host && routes.iter().any(|route| !route.hosts().is_empty());
        self.declared = Some(routes);
    }

    /// Reads and validates the routes. Returns `None` if the flags name none.
    pub(crate) async fn read<'a>(
        &self,
        session: &Session<'_>,
        service: &'a str,
    ) -> Result<Option<Change<'a>>, CliError> {
        let given = match &self.routes_file {
            Some(path) => read_file(session, service, path).await?,
            None if let Some(routes) = &self.declared => {
                routes.iter().cloned().map(GivenRoute::of_shorthand).collect()
            }
            None if self.short.route.is_empty() => return Ok(None),
            None if self.short.is_none() => Vec::new(),
            None => self.short.parse(service)?.into_iter().map(GivenRoute::of_shorthand).collect(),
        };
        let mut routes = Vec::from_iter(given.iter().map(|given| given.route.clone()));
        if self.add && routes.is_empty() {
            let hint = "to remove all routes, use `--route none` without --add".to_owned();
            return Err(CliError::Usage { what: "--add has no route to add".to_owned(), hint });
        }
        self.short.warn_of_unused(session, &routes);
        if self.share_host && routes.iter().all(|route| route.hosts().is_empty()) {
            session
                .log("warning: --share-host has no effect, because no --route or --routes-file names a host");
        }
        // JSON in a JSON string has a backslash before each quote.
        let bytes: usize = routes.iter().map(|route| json!(route.json()).to_string().len() + 1).sum();
        if bytes > REQUEST_BYTES_MAX {
            return Err(CliError::Usage {
                what: format!(
                    "the {} routes have {bytes} bytes as JSON; at most {REQUEST_BYTES_MAX} are allowed",
                    routes.len()
                ),
                hint: "give several hosts in one route, or use a wildcard".to_owned(),
            });
        }
        let listed = stored(session, service).await?;
        let positions = BTreeMap::from_iter(routes.iter().map(StoredRoute::id).zip(0usize..));
        let mut losses = Vec::new();
        for old in listed.iter().filter_map(|info| StoredRoute::from_json(service, &info.definition).ok()) {
            let position = positions.get(&old.id()).copied();
            match position {
                Some(at) if self.add => routes[at] = self.add_to(session, service, &old, &given[at])?,
                None if self.add => continue,
                _ => {}
            }
            let lost = position.map_or_else(|| old.options(), |at| old.options_beyond(&routes[at]));
            if !lost.is_empty() {
                losses.push((old.name().to_owned(), lost.join(", ")));
            }
        }
        let suggests_add =
            !self.add && !routes.is_empty() && self.routes_file.is_none() && self.declared.is_none();
        if suggests_add && !self.replace {
            refuse_removal(service, &listed, &routes)?;
        }
        let others = if self.add { others_to_repeat(service, listed, &routes) } else { Some(Vec::new()) };
        let given = routes.iter().map(StoredRoute::json);
        let request = match &others {
            Some(others) => RoutesChange::replace(given.chain(others.iter().map(String::as_str))),
            None => RoutesChange::add_missing(given).add_removed(),
        };
        let request = if self.share_host { request.share_host() } else { request };
        let request = if self.allow_public { request.allow_public() } else { request };
        let hosts = routes.iter().flat_map(StoredRoute::hosts).map(ToString::to_string).collect();
        Ok(Some(Change {
            service,
            request,
            only_adds: others.is_none(),
            suggests_add,
            has_policy: routes.iter().any(has_policy),
            hosts,
            losses,
            routes,
        }))
    }

    /// Returns `old` with the options of `given`, and prints those that it keeps.
    fn add_to(
        &self,
        session: &Session<'_>,
        service: &str,
        old: &StoredRoute,
        given: &GivenRoute,
    ) -> Result<StoredRoute, CliError> {
        let new = given.applied_to(service, old, self.allow_public).map_err(|problem| CliError::Refused {
            what: format!("the new options do not fit the stored route {}: {problem}", old.name()),
            hint: format!(
                "edit the output of `{routes}`, and give it as --routes-file without --add",
                routes = command!("registryctl routes {} -o json", service),
            ),
        })?;
        let kept = new.options_beyond(&given.route);
        if !kept.is_empty() {
            session.log(&format!("{} keeps {}", old.name(), kept.join(", ")));
        }
        Ok(new)
    }
}

/// Fails if one of the `listed` routes matches requests that none of the `given` ones names.
fn refuse_removal(service: &str, listed: &[RouteInfo], given: &[StoredRoute]) -> Result<(), CliError> {
    let kept = BTreeSet::from_iter(given.iter().flat_map(StoredRoute::matches));
    let stays = |info: &RouteInfo| {
        let old = StoredRoute::from_json(service, &info.definition);
        old.is_ok_and(|old| old.matches().iter().all(|one| kept.contains(one)))
    };
    let removed = Vec::from_iter(listed.iter().filter(|info| !stays(info)).map(|info| &info.name));
    if removed.is_empty() {
        return Ok(());
    }
    Err(CliError::Refused {
        what: format!("--route would remove these routes of {service}: {}", some_of(removed)),
        hint: "give --add to keep them, or --replace to remove them; nothing was changed".to_owned(),
    })
}

fn has_policy(route: &StoredRoute) -> bool {
    serde_json::from_str::<serde_json::Value>(route.json()).is_ok_and(|route| !route["policy"].is_null())
}

/// Returns the service's other routes if `given` changes a stored one, which only a replacement of all routes can do.
fn others_to_repeat(service: &str, listed: Vec<RouteInfo>, given: &[StoredRoute]) -> Option<Vec<String>> {
    let ids = BTreeSet::from_iter(given.iter().map(StoredRoute::id));
    let matches = BTreeSet::from_iter(given.iter().flat_map(StoredRoute::matches));
    let (mut others, mut changes_one) = (Vec::new(), false);
    for info in listed {
        let old = StoredRoute::from_json(service, &info.definition).ok();
        changes_one |= old
            .as_ref()
            .is_some_and(|old| old.matches().iter().any(|one| matches.contains(one)) && !given.contains(old));
        if old.is_none_or(|old| !ids.contains(&old.id())) {
            others.push(info.definition);
        }
    }
    changes_one.then_some(others)
}

async fn read_file(session: &Session<'_>, service: &str, path: &Path) -> Result<Vec<GivenRoute>, CliError> {
    let (name, path) = (path.display().to_string(), path.to_owned());
    let read = move || {
        file::read(&path, FILE_MEBIBYTES_MAX, Streams::AllowSlow).and_then(|bytes| file::text(&bytes))
    };
    let text = blocking(read).await.map_err(|error| {
        let (what, hint) = (format!("cannot read {name}: {error}"), String::new());
        match error.kind() {
            std::io::ErrorKind::NotFound => CliError::NotFound { what, hint },
            _ => CliError::Usage { what, hint },
        }
    })?;
    let locate = |problem: &flux_routes::Error| match problem.at {
        Some(at) => format!("{name}:{}:{}: {problem}", at.line, at.column),
        None => format!("{name}: {problem}"),
    };
    let parsed = RoutesFile::parse(service, &text);
    let parsed = parsed
        .map_err(|error| CliError::Usage { what: locate(&error), hint: "nothing was changed".to_owned() })?;
    parsed.warnings.iter().for_each(|warning| session.log(&format!("warning: {}", locate(warning))));
    Ok(parsed.routes.into_iter().map(|(_, route)| route).collect())
}

impl Change<'_> {
    /// Fails if the registry would refuse the routes.
    pub(crate) async fn check(&self, client: &Client) -> Result<RoutesChanged, CliError> {
        self.send(client, self.request.clone().dry_run()).await
    }

    /// Prints what storing the routes would change.
    pub(crate) async fn dry_run(&self, session: &mut Session<'_>) -> Result<(), CliError> {
        let result = self.check(&session.client).await?;
        self.warn(session, &result, "would lose");
        let RoutesChanged { added, changed, removed, .. } = result;
        if session.output.json {
            let value =
                json!({ "service": self.service, "added": added, "changed": changed, "removed": removed });
            return session.print(&line(&value));
        }
        let parts = [("add", added), ("change", changed), ("remove", removed)];
        let lines = parts.iter().flat_map(|(verb, names)| {
            names.iter().map(move |name| format!("would {verb} {}\n", printable(name)))
        });
        let text: String = lines.collect();
        session.print(if text.is_empty() { "nothing would change\n" } else { &text })
    }

    /// Stores the routes, and returns the revision to wait for.
    pub(crate) async fn store(&self, session: &Session<'_>, client: &Client) -> Result<u64, CliError> {
        let result = self.send(client, self.request.clone()).await?;
        for (verb, names) in
            [("added", &result.added), ("changed", &result.changed), ("removed", &result.removed)]
        {
            if !names.is_empty() {
                session.log(&format!("{verb} {}", some_of(names.iter())));
            }
        }
        self.warn(session, &result, "has lost");
        Ok(result.revision)
    }

    /// Waits until the balancers serve `revision`, or one cannot.
    pub(crate) async fn wait(
        &self,
        session: &Session<'_>,
        revision: u64,
        deadline: Duration,
    ) -> Result<TableOutcome, CliError> {
        let (service, barrier) =
            (self.service, session.client.routes_barrier(self.service, revision).deadline(deadline));
        let outcome = barrier
            .wait_with_progress(|report| session.console.progress(&format!("{service}: {report}")))
            .await;
        session.console.end_progress();
        outcome.map_err(|error| {
            CliError::call(
                format!("the routes of {service:?} are stored, but waiting for them failed"),
                error,
            )
        })
    }

    /// Fails unless the routes are served.
    pub(crate) fn require_served(
        &self,
        session: &Session<'_>,
        deadline: Duration,
        outcome: &TableOutcome,
    ) -> Result<(), CliError> {
        let failure = format!("the routes of {} are stored, but not served everywhere", self.service);
        if !outcome.failed.is_empty() {
            let hint = format!(
                "`{routes}` shows each route's state at each balancer",
                routes = command!("registryctl routes {}", self.service),
            );
            return Err(CliError::Refused { what: format!("{failure}: {outcome}"), hint });
        }
        barriers::require_confirmed(session, &failure, deadline, &outcome.report)?;
        if outcome.report.confirmed > 0 {
            session.log(&format!("the routes are served: {outcome}"));
        }
        Ok(())
    }

    fn warn(&self, session: &Session<'_>, result: &RoutesChanged, loses: &str) {
        for (name, options) in &self.losses {
            session.log(&format!("{name} {loses} {options}"));
        }
        if self.suggests_add && !self.losses.is_empty() && !result.changed.is_empty() {
            session.log("with --add, a route keeps the options that the command does not name");
        }
        result.warnings.iter().for_each(|warning| session.log(&format!("warning: {warning}")));
    }

    async fn send(&self, client: &Client, request: RoutesChange) -> Result<RoutesChanged, CliError> {
        let failed = |error| refused(self.service, error, "--share-host");
        if self.only_adds {
            // The registry would store the routes that it does not skip.
            let checked = Box::pin(client.set_routes(self.service, request.clone().dry_run())).await;
            require_all(checked.map_err(failed)?.value)?;
        }
        require_all(client.set_routes(self.service, request).await.map_err(failed)?.value)
    }
}

/// Fails if the registry has skipped a route.
fn require_all(result: RoutesChanged) -> Result<RoutesChanged, CliError> {
    let Some(what) = result.skipped.first().cloned() else { return Ok(result) };
    let hint =
        "first add the protected path on that host with --policy, or confirm with --allow-public".to_owned();
    Err(CliError::Refused { what, hint })
}
