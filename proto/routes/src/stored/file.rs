//! The forms of a routes file: a list of routes, one address on each line, or the JSON that `registryctl` prints.

use std::collections::HashMap;
use std::rc::Rc;

use flux_config::yaml::{self, Location, Node, Problem, Value};

use super::{GivenRoute, Shorthand, StoredRoute, tree};

/// The contents of a routes file.
#[derive(Debug)]
pub struct RoutesFile {
    /// The routes with their positions, in the order of the file.
    pub routes: Vec<(Location, GivenRoute)>,
    /// Values that are valid but probably unintended.
    pub warnings: Vec<Problem>,
}

impl RoutesFile {
    /// Parses the routes of `service`. A list may be below the key `routes`.
    pub fn parse(service: &str, text: &str) -> Result<RoutesFile, Problem> {
        let root = match addresses(text) {
            Some(list) => list,
            None => yaml::parse(text)?.ok_or_else(|| empty(None))?,
        };
        RoutesFile::of_node(service, &root)
    }

    /// Like [`RoutesFile::parse`], for a part of another file.
    pub fn of_node(service: &str, root: &Node) -> Result<RoutesFile, Problem> {
        let root = definitions(service, root)?.unwrap_or_else(|| root.clone());
        let mut list = &root;
        if let Value::Map(entries) = &*root.value
            && let Some(routes) = entries.iter().find(|entry| &*entry.key == "routes")
        {
            if let Some(other) = entries.iter().find(|entry| &*entry.key != "routes") {
                let message = format!("a routes file has only the key routes; remove {:?}", other.key);
                return Err(Problem::new(other.at, message));
            }
            list = &routes.value;
        }
        let nodes = match &*list.value {
            Value::Null => return Err(empty(Some(list.at))),
            Value::List(nodes) => nodes.as_slice(),
            Value::Map(_) | Value::Scalar { .. } => std::slice::from_ref(list),
        };
        let mut file = RoutesFile { routes: Vec::new(), warnings: Vec::new() };
        let mut lines = HashMap::new();
        for node in nodes {
            let route = route(service, node, &mut file.warnings)?;
            for id in route.matches() {
                if let Some(line) = lines.insert(id.clone(), node.at.line) {
                    let message =
                        format!("the route on line {line} already matches {id}; remove one of them");
                    return Err(Problem::new(node.at, message));
                }
            }
            let given = match tree::to_json(node) {
                keys if keys.is_object() => GivenRoute { route, keys },
                _ => GivenRoute::of_shorthand(route),
            };
            file.routes.push((node.at, given));
        }
        Ok(file)
    }
}

fn empty(at: Option<Location>) -> Problem {
    Problem { at, message: "the file has no routes; write [] to remove all routes".into() }
}

fn route(service: &str, node: &Node, warnings: &mut Vec<Problem>) -> Result<StoredRoute, Problem> {
    if let Some(text) = scalar(node).filter(|text| is_address(text)) {
        let route = StoredRoute::from_shorthand(service, text, &Shorthand::default());
        return route.map_err(|problem| Problem::new(node.at, problem.message));
    }
    let earlier = warnings.len();
    let route = StoredRoute::read(service, node, warnings)?;
    let is_pattern = |warning: &&Problem| {
        ["path ", "regex ", "method "].iter().any(|key| warning.message.starts_with(key))
    };
    match warnings[earlier..].iter().find(is_pattern).filter(|_| !route.spec.policies.is_empty()) {
        Some(Problem { at, message }) => {
            Err(Problem { at: *at, message: format!("the policy could miss requests: {message}") })
        }
        None => Ok(route),
    }
}

fn scalar(node: &Node) -> Option<&str> {
    match &*node.value {
        Value::Scalar { text, .. } => Some(text),
        _ => None,
    }
}

/// Whether `text` looks like a host or a path. A stray word must not replace a service's routes.
fn is_address(text: &str) -> bool {
    (text.trim_matches('.').contains(['.', '/']) || text == "localhost")
        && !text.contains(char::is_whitespace)
        && !text.starts_with(['[', '{', '"', '\'', '-'])
}

/// Returns the lines as a list if each is an address. YAML would join them, and read `*.example.com` as an alias.
fn addresses(text: &str) -> Option<Node> {
    let mut nodes = Vec::new();
    let text = text.replace("\r\n", "\n");
    for (text, line) in text.split(['\n', '\r']).zip(1..) {
        match Vec::from_iter(text.split_whitespace().take_while(|word| !word.starts_with('#')))[..] {
            [] => {}
            [word] | ["-", word] if is_address(word) => {
                let value = Rc::new(Value::Scalar { text: word.to_owned(), is_typed: false });
                nodes.push(Node { at: Location { line, column: 1 }, value });
            }
            _ => return None,
        }
    }
    Some(Node { at: nodes.first()?.at, value: Rc::new(Value::List(nodes)) })
}

/// Returns the stored routes of `service` if `root` is the output of `registryctl routes` or `service get`.
fn definitions(service: &str, root: &Node) -> Result<Option<Node>, Problem> {
    let Value::List(entries) = &*tree::get(root, "routes").unwrap_or(root).value else { return Ok(None) };
    if entries.is_empty() || entries.iter().any(|entry| tree::get(entry, "definition").is_none()) {
        return Ok(None);
    }
    let own = entries.iter().filter(|entry| tree::get(entry, "service").and_then(scalar) == Some(service));
    let all = own.filter_map(|entry| tree::get(entry, "definition"));
    let stored = Vec::from_iter(all.filter(|node| !matches!(*node.value, Value::Null)).cloned());
    match stored.is_empty() {
        true => Err(Problem::new(root.at, format!("the listing has no stored route of {service:?}"))),
        false => Ok(Some(Node { at: root.at, value: Rc::new(Value::List(stored)) })),
    }
}
