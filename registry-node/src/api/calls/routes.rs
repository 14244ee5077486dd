//! The `Routes` service. It validates routes, which may compile regular expressions, on the node's
//! blocking thread. `listing` combines the stored routes with the balancers' reports.

mod listing;
mod state;

use flux_records::Topic;
use flux_routes::{Shorthand, StoredRoute};
use proto::registry::v1 as pb;
use registry_catalog::{
    ServiceName, check_label,
    routes::Route,
    tables::{KEY_SEPARATOR, Table},
};
use registry_core::registry::{
    Answer, Caller, Error, Registry, RestoredRows, RoutesQuery, RoutesRequest, SavedRoute, check_regex_memory,
};

use super::client::Client;
use crate::api::convert::{header, invalid, service_filter};

/// The most stored routes in one response.
const PAGE_MAX: usize = 500;

pub async fn set_routes(
    request: pb::SetRoutesRequest,
    client: Client,
) -> Result<pb::SetRoutesResponse, Error> {
    let pb::SetRoutesRequest {
        service,
        routes,
        clear_routes,
        add,
        share_host,
        dry_run,
        allow_public,
        add_removed,
        by,
        why,
        ..
    } = request;
    let (service, registry) = (ServiceName::new(service)?, &client.registry);
    registry.may_set_routes(&service)?;
    match (clear_routes, routes.is_empty()) {
        (true, false) => {
            return Err(invalid("clear_routes", "is set together with routes; send only one of them"));
        }
        (true, true) if add => {
            return Err(invalid("clear_routes", "is set together with add; send only one of them"));
        }
        (false, true) => return Err(invalid("routes", "is empty; to remove all routes, set clear_routes")),
        _ => {}
    }
    let (caller, owner) = (client.caller(by, why)?, service.clone());
    let validate = move || {
        // Compiling the regexes of one request could take minutes.
        check_regex_memory(routes.iter().map(String::as_bytes))?;
        let validate = |(at, text): (usize, &String)| {
            parse(&owner, text).map_err(|error| invalid(&format!("routes[{at}]"), error.to_string()))
        };
        routes.iter().enumerate().map(validate).collect::<Result<Vec<_>, _>>()
    };
    let routes = registry.run_blocking(validate).await??;
    let request = RoutesRequest {
        service: service.clone(),
        routes,
        add,
        share_host,
        allow_public,
        add_removed,
        dry_run,
    };
    let answer = registry.set_routes(request, caller).await?;
    let mut response = pb::SetRoutesResponse::default();
    (response.header, response.routes_revision) = (Some(header(&answer.header)), answer.value.revision);
    (response.added, response.changed, response.removed) =
        (answer.value.added, answer.value.changed, answer.value.removed);
    response.warnings = [answer.value.skipped.clone(), answer.value.warnings].concat();
    response.skipped = answer.value.skipped;
    // Balancers report the routes of their files and of tags as notices.
    // The change has been made, so a failure here must not fail the call.
    if !clear_routes
        && let Ok(reports) = registry.reports(None, "", Some(Topic::Routes), Some(&service)).await
    {
        // At a boot, the supervisors may come before the balancer, whose settings are then unknown.
        let awaits_balancer = !reports.value.iter().any(listing::is_present)
            && Box::pin(registry.absent_balancers()).await.is_ok_and(|absent| !absent.value.is_empty());
        if !awaits_balancer {
            response.warnings.extend(listing::warnings(&reports.value));
        }
        if answer.value.is_public && reports.value.iter().any(|report| !report.notices.is_empty()) {
            let warning = "the service also has routes in tags or in a balancer's file; a policy there does not \
                           protect its stored routes";
            response.warnings.push(warning.to_owned());
        }
    }
    Ok(response)
}

pub async fn list_routes(
    request: pb::ListRoutesRequest,
    client: Client,
) -> Result<pb::ListRoutesResponse, Error> {
    check_label("search", &request.search)?;
    let limit =
        Some(request.page_size as usize).filter(|size| *size > 0).map_or(PAGE_MAX, |size| size.min(PAGE_MAX));
    let query = RoutesQuery {
        service: service_filter(request.service)?,
        words: request.search.split_whitespace().map(str::to_lowercase).collect(),
        after: request.page_token,
        limit: limit + 1,
    };
    let Answer { header: read, value: mut rows } = client.registry.routes(query.clone()).await?;
    let (prefix, service) = (query.prefix(), query.service.as_ref());
    let reports =
        client.registry.reports(Some(Table::Routes), &prefix, Some(Topic::Routes), service).await?.value;
    let mut response = pb::ListRoutesResponse { header: Some(header(&read)), ..Default::default() };
    if rows.len() > limit {
        rows.truncate(limit);
        response.next_page_token = rows[limit - 1].0.to_string();
    }
    if !rows.is_empty() {
        response.warnings = listing::warnings(&reports);
    }
    let incomplete = reports.iter().filter(|report| report.more_problems).map(|report| &report.status.name);
    response
        .warnings
        .extend(incomplete.map(|name| format!("{name} reports more than can be listed: select one service")));
    let states = state::read(&client.registry, service).await?;
    let describe = move || {
        let mut routes = listing::entries(&rows, &reports, &query);
        routes.iter_mut().for_each(|route| state::add(route, &states));
        routes
    };
    response.routes = client.registry.run_blocking(describe).await?;
    Ok(response)
}

/// Restores rows of a backup's routes.
pub async fn restore(
    registry: &Registry,
    rows: Vec<pb::TableRow>,
    replace: bool,
    caller: Caller,
) -> Result<Answer<RestoredRows>, Error> {
    registry.may_restore()?;
    let saved = |row: pb::TableRow| {
        let unreadable = |why: &dyn std::fmt::Display| {
            invalid("rows", format!("has an invalid route {:?}: {why}", row.key))
        };
        let (service, id) =
            row.key.split_once(KEY_SEPARATOR).ok_or_else(|| unreadable(&"its key has no id"))?;
        let service = ServiceName::new(service).map_err(|error| unreadable(&error))?;
        check_label("id", id).map_err(|error| unreadable(&error))?;
        let (json, shares) = SavedRoute::split(&row.value);
        if row.deleted {
            return Ok(SavedRoute::Absent(service, id.to_owned()));
        }
        let route = parse(&service, &String::from_utf8_lossy(json)).map_err(|error| unreadable(&error))?;
        Ok(SavedRoute::Present(service, route, shares))
    };
    let routes =
        registry.run_blocking(move || rows.into_iter().map(saved).collect::<Result<_, Error>>()).await??;
    registry.restore_routes(routes, replace, caller).await
}

/// Validates a JSON object or a host with a path, and works out its claims.
fn parse(service: &ServiceName, text: &str) -> Result<Route, flux_routes::Error> {
    let route = match text.trim_start().starts_with('{') {
        true => StoredRoute::from_json(service.as_str(), text)?,
        false => StoredRoute::from_shorthand(service.as_str(), text, &Shorthand::default())?,
    };
    let hosts = route.hosts().iter().map(ToString::to_string).collect();
    Ok(Route::new(&route.id(), route.name(), route.json(), hosts, &route.matches()))
}
