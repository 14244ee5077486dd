//! The part of `run` that adds missing routes and finds the service's addresses.

use std::time::Duration;

use flux_client::RoutesChange;
use flux_input::command;
use flux_records::wording::some_of;
use flux_routes::StoredRoute;
use flux_session::flags::routes::{command_for_options, refused};
use flux_session::registry::exposure;
use flux_session::{CliError, Session};
use proto::registry::v1::RouteEntry;
use proto::registry::v1::route_state::State;
use tokio::time::{sleep, timeout};

use crate::settings::flags::Run;
use crate::settings::launch::Launch;

/// The pause between attempts while the registry is unavailable.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The longest that looking up the addresses may delay a start or a replacement.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between lookups while a balancer has not applied a route yet.
const LOOKUP_PAUSE: Duration = Duration::from_millis(50);

/// Adds the routes that the service lacks, and fails if the registry refuses them. A program must also start without a
/// registry, so the returned future keeps trying if it is unavailable.
pub(crate) async fn add_missing<'a>(
    session: &'a Session<'_>,
    flags: &'a Run,
) -> Result<impl Future<Output = !> + 'a, CliError> {
    let (service, launch) = (flags.instance.service.as_str(), Launch::first(flags.clone()));
    let routes = flags.routes.parse(service)?;
    flags.routes.warn_of_unused(session, &routes);
    let mut is_missing = false;
    if !routes.is_empty() || flags.internal {
        match session.stop.run_until_cancelled(add(session, &launch, &routes)).await {
            None => {}
            Some(Ok(())) => require_options(session, service, &routes).await?,
            // The registration reports what is wrong with the registry.
            Some(Err(CliError::Call { .. })) if routes.is_empty() => {}
            Some(Err(CliError::Call { error, .. })) if error.is_retryable() => {
                session.log(&format!("warning: cannot add the routes yet, and will keep trying: {error}"));
                is_missing = true;
            }
            Some(Err(CliError::Call { error, .. })) => {
                return Err(refused(service, error, "`registryctl service set --share-host`"));
            }
            Some(Err(refusal)) => return Err(refusal),
        }
    }
    Ok(async move {
        while is_missing {
            sleep(RETRY_PAUSE).await;
            match add(session, &launch, &routes).await {
                Ok(()) => {
                    is_missing = false;
                    if let Err(CliError::Refused { what, hint }) =
                        require_options(session, service, &routes).await
                    {
                        session.log(&format!("warning: {what}; {hint}"));
                    }
                }
                Err(CliError::Call { error, .. }) if error.is_retryable() => {}
                Err(error) => {
                    session.log(&format!("warning: {}", error.explain(&[]).1));
                    is_missing = false;
                }
            }
        }
        std::future::pending().await
    })
}

/// Applies the route flags of a reload. The registry's refusal is only logged, because the token of the running process may
/// be older than the flags.
pub(crate) async fn add_on_reload(session: &Session<'_>, launch: &Launch) -> Result<(), CliError> {
    let service = &launch.flags.instance.service;
    let routes = launch.flags.routes.parse(service)?;
    match add(session, launch, &routes).await {
        Err(CliError::Call { error, .. }) => {
            session.log(&format!("warning: cannot add the routes: {error}"));
            if error.is_retryable() {
                return Ok(());
            }
        }
        result => result?,
    }
    require_options(session, service, &routes).await
}

/// Warns if the flags have routes and the service has none, as after the registry has lost its data. The routes are not added
/// again unasked, because an operator may have given the lost ones a policy.
pub(crate) async fn warn_if_lost(session: &Session<'_>, launch: &Launch) {
    let service = &launch.flags.instance.service;
    if !launch.flags.routes.is_empty()
        && let Ok(Ok(stored)) = timeout(LOOKUP_TIMEOUT, session.client.routes(Some(service))).await
        && stored.value.routes.is_empty()
    {
        let set = command!("registryctl service set {} --route ROUTE", service);
        session.log(&format!(
            "warning: {service} gets no public requests, because the registry no longer has its routes; restart this \
             supervisor, or add them with `{set}` and any --policy that they had"
        ));
    }
}

/// Fails with [`CliError::Call`] if a call fails, and otherwise if a route would expose an internal service.
async fn add(session: &Session<'_>, launch: &Launch, routes: &[StoredRoute]) -> Result<(), CliError> {
    let service = &launch.flags.instance.service;
    // `install` has checked this, and its unit must start whatever has changed since.
    if !launch.is_installed() {
        let internal = launch.flags.internal.then_some(true);
        let plan = exposure::Plan { service, internal, routes, replaces_routes: false };
        Box::pin(plan.require_private(&session.client)).await?;
    }
    if routes.is_empty() {
        return Ok(());
    }
    let change = RoutesChange::add_missing(routes.iter().map(StoredRoute::json));
    let answer = session.client.because("added by registryctl run").set_routes(service, change).await;
    let result = answer.map_err(|error| CliError::call("cannot add the routes", error))?.value;
    if !result.added.is_empty() {
        session.log(&format!("added the route {}", some_of(result.added.iter())));
    }
    result.warnings.iter().for_each(|warning| session.log(&format!("warning: {warning}")));
    Ok(())
}

/// Fails if a route that the service already had is public although `wanted` names a policy for it. Warns of the other
/// options that have no effect.
async fn require_options(
    session: &Session<'_>,
    service: &str,
    wanted: &[StoredRoute],
) -> Result<(), CliError> {
    if wanted.iter().all(|route| route.options().is_empty()) {
        return Ok(());
    }
    let listed = match session.client.routes(Some(service)).await {
        Ok(answer) => answer.value.routes,
        Err(error) => {
            session.log(&format!("warning: cannot check the options of the stored routes: {error}"));
            return Ok(());
        }
    };
    for stored in listed.iter().filter_map(|info| StoredRoute::from_json(service, &info.definition).ok()) {
        let (matches, name) = (stored.matches(), stored.name());
        for route in wanted.iter().filter(|route| route.matches().iter().any(|id| matches.contains(id))) {
            let Some(command) = command_for_options(service, &stored, route) else { continue };
            let hint = format!("change it with `{command}`, or remove the flag");
            if stored.spec().policies.is_empty() && !route.spec().policies.is_empty() {
                let what = format!(
                    "the route {name} is already stored without a policy, so --policy would not protect it"
                );
                return Err(CliError::Refused { what, hint });
            }
            session.log(&format!(
                "warning: the route {name} keeps its stored options ({}); {hint}",
                stored.action()
            ));
        }
    }
    Ok(())
}

/// Lists the URLs of the stored routes of `service` that a balancer serves, if there are any. It waits briefly for a
/// route that has just been added, which no barrier of an instance covers.
pub(crate) async fn addresses(session: &Session<'_>, service: &str) -> Option<String> {
    let is =
        |route: &RouteEntry, state: State| route.balancers.iter().any(|balancer| balancer.state() == state);
    let mut routes: Vec<RouteEntry> = Vec::new();
    let look_up = async {
        while let Ok(page) = session.client.routes_page(Some(service), String::new()).await {
            routes = page.value.routes;
            if !routes.iter().any(|route| is(route, State::Pending)) {
                break;
            }
            sleep(LOOKUP_PAUSE).await;
        }
    };
    let _ = timeout(LOOKUP_TIMEOUT, look_up).await;
    let served = routes.iter().filter(|route| is(route, State::Served));
    let urls: Vec<&String> = served.flat_map(|route| &route.urls).collect();
    (!urls.is_empty()).then(|| some_of(urls))
}
