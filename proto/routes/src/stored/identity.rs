//! One spelling for the conditions of a route, so that equal conditions can be recognised.

use serde_json::{Value as Json, json};

use crate::rules::{PathRule, Rules, ValueRule};

/// Sorts the lists of `rules` and removes repetitions.
pub fn sort(rules: &mut Rules) {
    rules.hosts.sort();
    rules.hosts.dedup();
    rules.paths.sort_by_key(path);
    rules.paths.dedup_by_key(|rule| path(rule));
    rules.methods.sort_by_key(ToString::to_string);
    rules.methods.dedup();
}

/// The keys that have a number or a boolean. The reader also accepts them in quotes or in upper case.
const TYPED_KEYS: [&str; 9] = [
    "/bufferRequests",
    "/hashBalanceFactor",
    "/mirror/percent",
    "/rateLimit/burst",
    "/rateLimit/requests",
    "/redirect/status",
    "/respond/status",
    "/retry/attempts",
    "/rewrite/stripPrefix",
];

/// Replaces the hosts, paths and methods in `route` with those of `rules`, gives numbers and booleans their type, and
/// sorts all keys.
pub fn write_clean(rules: &Rules, route: &mut Json) {
    let path = |rule: &PathRule| match rule {
        PathRule::Exact(path) => json!({ "exact": path }),
        PathRule::Prefix(_) => json!(rule.pattern()),
        PathRule::Regex(regex) => json!({ "regex": regex.source() }),
    };
    let lists: [(&str, Vec<Json>); 3] = [
        ("host", rules.hosts.iter().map(|host| json!(host.to_string())).collect()),
        ("path", rules.paths.iter().map(path).collect()),
        ("method", rules.methods.iter().map(|method| json!(method.as_str())).collect()),
    ];
    for (key, mut list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        route["match"][key] = if list.len() == 1 { list.remove(0) } else { Json::Array(list) };
    }
    for key in TYPED_KEYS {
        route.pointer_mut(key).into_iter().for_each(give_type);
    }
    let shares = route.get_mut("split").and_then(Json::as_array_mut).into_iter().flatten();
    shares.filter_map(|share| share.get_mut("weight")).for_each(give_type);
    // The line feed at the end of a YAML block is no part of a header's value.
    for key in ["/requestHeaders/set", "/requestHeaders/add", "/responseHeaders/set", "/responseHeaders/add"]
    {
        for (_, value) in route.pointer_mut(key).and_then(Json::as_object_mut).into_iter().flatten() {
            if let Json::String(text) = value {
                text.truncate(text.trim_end_matches('\n').len());
            }
        }
    }
    route.sort_all_objects();
}

fn give_type(value: &mut Json) {
    let parsed = value.as_str().and_then(|text| text.to_ascii_lowercase().parse::<Json>().ok());
    if let Some(typed @ (Json::Bool(_) | Json::Number(_))) = parsed {
        *value = typed;
    }
}

/// Describes all conditions of the sorted `rules`.
pub fn whole(rules: &Rules) -> String {
    let [hosts, paths, methods] = choices(rules);
    describe(&hosts.join(","), &paths.join(" "), &methods.join(","), &values(rules))
}

/// Describes each combination of host, path and method.
pub fn each(rules: &Rules) -> Vec<String> {
    let ([hosts, paths, methods], values) = (choices(rules), values(rules));
    let mut all = Vec::new();
    for host in &hosts {
        for path in &paths {
            all.extend(methods.iter().map(|method| describe(host, path, method, &values)));
        }
    }
    all
}

fn describe(host: &str, path: &str, method: &str, values: &str) -> String {
    match method {
        "" => format!("{host}{path}{values}"),
        _ => format!("{host}{path} [{method}]{values}"),
    }
}

/// Returns the hosts, paths and methods. No list is empty.
fn choices(rules: &Rules) -> [Vec<String>; 3] {
    let or = |list: Vec<String>, any: &str| if list.is_empty() { vec![any.to_owned()] } else { list };
    [
        or(rules.hosts.iter().map(ToString::to_string).collect(), ""),
        or(rules.paths.iter().map(path).collect(), "/"),
        or(rules.methods.iter().map(ToString::to_string).collect(), ""),
    ]
}

fn path(rule: &PathRule) -> String {
    match rule {
        PathRule::Exact(path) => format!("={path}"),
        PathRule::Prefix(_) => rule.pattern(),
        PathRule::Regex(regex) => format!("~{}", quoted(regex.source())),
    }
}

/// Describes the header and query conditions.
fn values(rules: &Rules) -> String {
    let value = |kind: &str, (name, rule): &(String, ValueRule)| match rule {
        ValueRule::Present => format!(" [{kind} {}]", quoted(name)),
        ValueRule::Exact(text) => format!(" [{kind} {}={}]", quoted(name), quoted(text)),
        ValueRule::Regex(regex) => format!(" [{kind} {}~{}]", quoted(name), quoted(regex.source())),
    };
    let headers = rules.fields.iter().map(|field| value("header", field));
    let mut all: Vec<String> = headers.chain(rules.query.iter().map(|pair| value("query", pair))).collect();
    all.sort();
    all.dedup();
    all.concat()
}

/// Puts `text` in quotes unless it is a plain word.
fn quoted(text: &str) -> String {
    let is_plain = !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    if is_plain { text.to_owned() } else { json!(text).to_string() }
}
