//! Converts between JSON and the YAML tree, so that one set of rules and error messages serves both.

use std::rc::Rc;

use flux_config::yaml::{Entry, Location, Node, Problem, Value};
use serde_json::{Number, Value as Json};

const START: Location = Location { line: 1, column: 1 };

pub fn from_json(text: &str) -> Result<Node, Problem> {
    match serde_json::from_str(text) {
        Ok(json) => Ok(node(json)),
        Err(error) => Err(Problem { at: None, message: format!("the route is not valid JSON: {error}") }),
    }
}

fn node(json: Json) -> Node {
    let value = match json {
        Json::Null => Value::Null,
        Json::String(text) => Value::Scalar { text, is_typed: false },
        Json::Bool(_) | Json::Number(_) => Value::Scalar { text: json.to_string(), is_typed: true },
        Json::Array(items) => Value::List(items.into_iter().map(node).collect()),
        Json::Object(keys) => {
            Value::Map(keys.into_iter().map(|(key, json)| entry(&key, node(json))).collect())
        }
    };
    Node { at: START, value: Rc::new(value) }
}

/// Leaves out keys without a value. A scalar becomes a number or a boolean only if that keeps its spelling.
pub fn to_json(node: &Node) -> Json {
    match &*node.value {
        Value::Null => Json::Null,
        Value::Scalar { text, is_typed } => {
            let typed = text.parse().map(Json::Bool).or_else(|_| text.parse::<Number>().map(Json::Number));
            let same = typed.ok().filter(|json| *is_typed && text.eq(&json.to_string()));
            same.unwrap_or_else(|| Json::String(text.clone()))
        }
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => {
            let given = entries.iter().filter(|entry| !is_null(&entry.value));
            given.map(|entry| (entry.key.to_string(), to_json(&entry.value))).collect()
        }
    }
}

fn is_null(node: &Node) -> bool {
    matches!(*node.value, Value::Null)
}

fn entry(key: &str, value: Node) -> Entry {
    Entry { key: key.into(), at: value.at, value }
}

fn entries(node: &Node) -> &[Entry] {
    match &*node.value {
        Value::Map(entries) => entries,
        _ => &[],
    }
}

fn block(at: Location, entries: impl IntoIterator<Item = Entry>) -> Node {
    Node { at, value: Rc::new(Value::Map(entries.into_iter().collect())) }
}

/// Returns the value of `key`, even if it is null.
pub fn get<'a>(node: &'a Node, key: &str) -> Option<&'a Node> {
    entries(node).iter().find(|entry| &*entry.key == key).map(|entry| &entry.value)
}

/// Returns a block with `node` as the value of its only key.
pub fn below(key: &str, node: &Node) -> Node {
    block(node.at, [entry(key, node.clone())])
}

/// Returns `node` without the keys other than `keys`.
pub fn only(node: &Node, keys: &[&str]) -> Node {
    block(node.at, entries(node).iter().filter(|entry| keys.contains(&&*entry.key)).cloned())
}

/// Adds `service` to the targets of `route` that have none.
pub fn with_service(route: &Node, service: &str) -> Node {
    if !matches!(*route.value, Value::Map(_)) {
        return route.clone();
    }
    let filled = entries(route).iter().map(|of| match &*of.key {
        "split" | "mirror" => Entry { value: fill(&of.value, service), ..of.clone() },
        _ => of.clone(),
    });
    let route = block(route.at, filled);
    // A blank action must not turn into forwarding.
    match ["split", "redirect", "respond"].iter().any(|key| get(&route, key).is_some()) {
        true => route,
        false => fill(&route, service),
    }
}

fn fill(node: &Node, service: &str) -> Node {
    match &*node.value {
        Value::List(items) => {
            let items = items.iter().map(|item| fill(item, service));
            Node { at: node.at, value: Rc::new(Value::List(items.collect())) }
        }
        Value::Map(entries) if get(node, "service").is_none() => {
            let value = Rc::new(Value::Scalar { text: service.to_owned(), is_typed: false });
            block(node.at, entries.iter().cloned().chain([entry("service", Node { at: node.at, value })]))
        }
        _ => node.clone(),
    }
}
