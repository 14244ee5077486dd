//! The `routes` command, and the flags for routes of `service set`.

mod change;

use std::collections::BTreeMap;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_client::{RouteAtBalancer, RouteInfo};
use flux_input::command;
use flux_records::wording::some_of;
use flux_session::output::{line, table};
use flux_session::{CliError, Session};
use serde_json::{Value, json};

pub(crate) use self::change::ChangeFlags;

#[derive(Debug, Args)]
pub struct List {
    /// List only the routes of this service.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    service: Option<String>,
}

pub(crate) async fn list(session: &mut Session<'_>, what: &List) -> Result<(), CliError> {
    let answer = session.client.routes(what.service.as_deref()).await;
    let list = answer.map_err(|error| CliError::call("cannot list the routes", error))?.value;
    list.warnings.iter().for_each(|warning| session.log(&format!("warning: {warning}")));
    if session.output.json {
        return session.print(&line(&json!({ "routes": to_json(&list.routes), "warnings": list.warnings })));
    }
    if list.routes.is_empty() {
        if let Some(service) = &what.service {
            crate::names::warn_if_unknown(session, service).await;
        }
        let service = what.service.as_deref().unwrap_or("SERVICE");
        session.log(&format!(
            "there are no routes; add one with `{set}`",
            set = command!("registryctl service set {} --route HOST", service),
        ));
    }
    let has_problem = list.routes.iter().any(|route| route.problem.is_some());
    let mut header = vec!["ROUTE", "SERVICE", "SOURCE", "ACTION", "STATE"];
    header.extend(has_problem.then_some("PROBLEM"));
    let row = |RouteInfo { name, service, source, action, balancers, problem, .. }| {
        let mut row = vec![name, service, source, action, states(&balancers)];
        row.extend(has_problem.then(|| problem.unwrap_or_default()));
        row
    };
    session.print(&table(&header, list.routes.into_iter().map(row).collect()))
}

/// Returns the stored routes of a service.
pub(crate) async fn stored(session: &Session<'_>, service: &str) -> Result<Vec<RouteInfo>, CliError> {
    match session.client.routes(Some(service)).await {
        Ok(answer) => {
            Ok(answer.value.routes.into_iter().filter(|route| !route.definition.is_empty()).collect())
        }
        Err(error) => Err(CliError::call(format!("cannot read the routes of {service:?}"), error)),
    }
}

/// Converts routes to JSON in which each definition is an object.
pub(crate) fn to_json(routes: &[RouteInfo]) -> Value {
    let convert = |route: &RouteInfo| {
        let mut value = json!(route);
        value["definition"] = serde_json::from_str(&route.definition).unwrap_or_default();
        value
    };
    routes.iter().map(convert).collect()
}

/// Describes a route's states, such as `served at lb-1, lb-2; failed at lb-3: REASON`.
fn states(balancers: &[RouteAtBalancer]) -> String {
    let mut groups = BTreeMap::<_, Vec<&String>>::new();
    for balancer in balancers {
        groups.entry((balancer.state, &balancer.reason)).or_default().push(&balancer.name);
    }
    let described = groups.into_iter().map(|((state, reason), names)| {
        let colon = if reason.is_empty() { "" } else { ": " };
        format!("{} at {}{colon}{reason}", state.as_str(), some_of(names))
    });
    if balancers.is_empty() { "no balancer".to_owned() } else { described.collect::<Vec<_>>().join("; ") }
}
