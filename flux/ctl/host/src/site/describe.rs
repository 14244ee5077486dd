//! `describe` without a service, which prints the `flux.yaml` of a running cluster.

use std::collections::BTreeSet;

use flux_client::ServiceSettings;
use flux_commands::service::declared::{self, ROUTE_FLAGS, SETTING_FLAGS};
use flux_routes::{Shorthand, StoredRoute};
use flux_session::output::line;
use flux_session::registry::host_list::has_role;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use serde_json::{Map, Value, json};

use super::cluster::Cluster;
use super::keys::{self, Form, HOST_FLAGS};
use super::service::CALL_FLAGS;
use crate::balancer_settings::{Review, Settings};
use crate::installed::{Flag, Installed, flag_words};
use crate::remote::Kind;
use crate::remote::protocol::Request;

/// Keys in the order in which they are printed.
type Keys = Vec<(String, Value)>;

/// Prints the file. `context` is the name of the cluster's context.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    context: Option<&'a str>,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let mut cluster = Box::pin(Cluster::read(session)).await?;
        let mut balancers = None;
        for host in cluster.hosts.iter_mut().filter(|host| has_role(&host.record, "balancer")) {
            let review: Review =
                host.connection.ask(session, &Request::ReviewBalancer(Settings::default())).await?;
            let (first, keys) =
                balancers.get_or_insert_with(|| (host.record.name.clone(), review.in_force.clone()));
            if *keys != review.in_force {
                session.log(&format!(
                    "warning: the balancer of {} has other settings than that of {first}, which are shown",
                    host.record.name
                ));
            }
        }
        let balancers = balancers.map(|(_, keys)| keys).unwrap_or_default();
        let mut services = Vec::new();
        for name in BTreeSet::from_iter(cluster.records.iter().flat_map(|record| &record.installed)) {
            let Some(installed) = cluster.latest(name) else {
                if cluster
                    .records_with(name)
                    .all(|record| cluster.hosts.iter().any(|host| host.record == *record))
                {
                    continue;
                }
                // A file without the service would make `apply --prune` remove it.
                let what = format!("cannot describe {name}, because none of its hosts is available");
                return Err(CliError::TimedOut {
                    what,
                    hint: "start one of them, and repeat the command".to_owned(),
                });
            };
            services.push(describe(session, &cluster, name, installed));
        }
        cluster.close(session).await;
        if session.output.json {
            let services = services.into_iter().map(|it| (it.name, Value::Object(Map::from_iter(it.keys))));
            let mut file = json!({"balancers": balancers, "services": Map::from_iter(services)});
            if let Some(context) = context {
                file["context"] = context.into();
            }
            return session.print_while_read(&line(&file));
        }
        session.print_while_read(&text(context, &balancers, &services))
    })
}

struct Described {
    name: String,
    keys: Keys,
    /// The names of its variables.
    variables: Vec<String>,
}

fn describe(session: &Session<'_>, cluster: &Cluster, name: &str, installed: &Installed) -> Described {
    let version = cluster.running_version(name);
    let present = |installed: &Installed| {
        let settings = installed.settings_of(version.unwrap_or_default());
        let is_key = |(flag, _): &&Flag| flag != "version" && !HOST_FLAGS.contains(&flag.as_str());
        (
            Vec::from_iter(settings.flags.iter().chain(&installed.shared).filter(is_key).cloned()),
            settings.command.clone(),
        )
    };
    let (flags, command) = present(installed);
    for host in cluster
        .hosts
        .iter()
        .filter(|host| host.services.get(name).is_some_and(|own| present(own) != present(installed)))
    {
        session.log(&format!(
            "warning: {name} has other settings on {}, which `apply` would replace",
            host.record.name
        ));
    }
    let mut keys = Keys::new();
    let hosts = Vec::from_iter(cluster.records_with(name));
    let wanted =
        Vec::from_iter(cluster.records.iter().filter(|record| Kind::Install(name).applies_to(record)));
    let stored = cluster.settings_of(name);
    if hosts != wanted || stored.calls.tcp_port > 0 {
        hosts.iter().for_each(|record| add(&mut keys, "on", record.name.as_str().into()));
    }
    keys.extend(version.map(|version| ("version".to_owned(), version.into())));
    let routes = cluster
        .routes_of(name)
        .into_iter()
        .filter_map(|info| StoredRoute::from_json(name, &info.definition).ok());
    let routes = Vec::from_iter(routes);
    let (route_flags, others): (Vec<_>, Vec<_>) =
        flags.iter().partition(|(flag, _)| ROUTE_FLAGS.contains(&flag.as_str()));
    let given = declared::Declared::parse(name, route_flags.iter().copied().flat_map(flag_words).collect());
    let given = given.ok().and_then(|it| it.short_routes().ok()).unwrap_or_default();
    let has_given_routes = given.len() == routes.len() && given.iter().all(|route| routes.contains(route));
    let others = others.into_iter().filter(|(flag, _)| !CALL_FLAGS.contains(&flag.as_str()));
    for (flag, value) in route_flags.into_iter().filter(|_| has_given_routes).chain(others) {
        add(&mut keys, flag, value.as_deref().map_or(true.into(), Value::from));
    }
    for route in routes.iter().filter(|_| !has_given_routes) {
        let is_plain = |text: &str| {
            StoredRoute::from_shorthand(name, text, &Shorthand::default()).is_ok_and(|it| it == *route)
        };
        let address = route.name().trim_end_matches('/');
        match is_plain(address) {
            true => add(&mut keys, "route", address.into()),
            false => add(&mut keys, "routes", serde_json::from_str(route.json()).expect("a route is JSON")),
        }
    }
    let mut usual = ServiceSettings::default();
    usual.calls.add_prefix = Some(stored.internal);
    for ((flag, value), usual) in
        SETTING_FLAGS.into_iter().zip(declared::values(&stored)).zip(declared::values(&usual))
    {
        if value != usual {
            add(&mut keys, flag, value.parse::<bool>().map_or(value.into(), Value::Bool));
        }
    }
    let has_image = flags.iter().any(|(flag, _)| flag == "image");
    let (engine_flags, command) = match command.iter().position(|word| word == "--").filter(|_| has_image) {
        Some(separator) => (&command[..separator], &command[separator + 1..]),
        None if has_image => (&command[..], &[][..]),
        None => (&[][..], &command[..]),
    };
    for (key, words) in [("engine-flags", engine_flags), ("command", command)] {
        keys.extend((!words.is_empty()).then(|| (key.to_owned(), json!(words))));
    }
    let variables = installed.settings_of(version.unwrap_or_default()).variables.keys().cloned().collect();
    Described { name: name.to_owned(), keys, variables }
}

/// Adds a value to a key. A key that takes several becomes a list with its second.
fn add(keys: &mut Keys, key: &str, value: Value) {
    match keys.iter_mut().find(|(known, _)| known == key) {
        Some((_, Value::Array(items))) => items.push(value),
        Some((_, first)) if keys::form(key) == Some(Form::Several) => *first = json!([first.take(), value]),
        Some((_, first)) => *first = value,
        None if value.is_object() => keys.push((key.to_owned(), json!([value]))),
        None => keys.push((key.to_owned(), value)),
    }
}

fn text(context: Option<&str>, balancers: &Map<String, Value>, services: &[Described]) -> String {
    let mut text = context.map(|name| format!("context: {}\n", inline(&name.into()))).unwrap_or_default();
    if !balancers.is_empty() {
        text += "balancers:\n";
        balancers.iter().for_each(|(key, value)| write(&mut text, 1, key, value));
    }
    text += if services.is_empty() { "services: {}\n" } else { "services:\n" };
    for Described { name, keys, variables } in services {
        text += &format!("  {}:\n", inline(&name.as_str().into()));
        if !variables.is_empty() {
            text += &format!(
                "    # Without env or env-file, it keeps its variables: {}.\n",
                variables.join(", ")
            );
        }
        keys.iter().for_each(|(key, value)| write(&mut text, 2, key, value));
    }
    text
}

/// Appends a key. A block and a list of blocks get a line for each entry.
fn write(text: &mut String, depth: usize, key: &str, value: &Value) {
    let indent = "  ".repeat(depth);
    *text += &format!("{indent}{}:", inline(&key.into()));
    match value {
        Value::Object(entries) if !entries.is_empty() => {
            text.push('\n');
            entries.iter().for_each(|(key, value)| write(text, depth + 1, key, value));
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            text.push('\n');
            items.iter().for_each(|item| *text += &format!("{indent}  - {}\n", inline(item)));
        }
        _ => *text += &format!(" {}\n", inline(value)),
    }
}

/// Returns a value in YAML's flow style, with quotes only where a reader could misread it.
fn inline(value: &Value) -> String {
    let is_plain = |text: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || "./_-=".contains(c))
            && text.contains(|c: char| c.is_ascii_alphanumeric())
            && !text.eq_ignore_ascii_case("null")
    };
    match value {
        Value::String(text) if is_plain(text) => text.clone(),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", ")),
        Value::Object(entries) => {
            let entries = entries
                .iter()
                .map(|(key, value)| format!("{}: {}", inline(&key.as_str().into()), inline(value)));
            format!("{{{}}}", Vec::from_iter(entries).join(", "))
        }
        other => flux_config::yaml::of_json(&other.to_string()),
    }
}
