//! Estimates the memory that the regexes of stored routes take in each balancer, without compiling them.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind};
use serde_json::Value;

use super::JSON_BYTES_MAX;
use crate::pattern::UNICODE_BYTES_MAX;

/// The limit for the routes of one service.
pub const SERVICE_BYTES_MAX: usize = 32 << 20;

/// The limit for all stored routes.
pub const CLUSTER_BYTES_MAX: usize = 128 << 20;

/// The size of the smallest compiled regex.
const BASE_BYTES: usize = 8 << 10;

/// The size of one literal byte or range of a class, in the forward and the reverse automaton together.
const STATE_BYTES: usize = 96;

/// Returns the estimate for a route, or 0 for a text that cannot be stored.
pub fn of(json: &[u8]) -> usize {
    let has_regex =
        json.len() <= JSON_BYTES_MAX && str::from_utf8(json).is_ok_and(|json| json.contains("regex"));
    let Some(route) = has_regex.then(|| serde_json::from_slice::<Value>(json).ok()).flatten() else {
        return 0;
    };
    let conditions = &route["match"];
    let paths =
        conditions["path"].as_array().map_or(std::slice::from_ref(&conditions["path"]), Vec::as_slice);
    let paths = paths.iter().filter_map(|path| path["regex"].as_str()).map(compiled);
    let values = ["headers", "query"].into_iter().filter_map(|key| conditions[key].as_object()).flatten();
    // A value that is not ASCII makes the balancer compile the Unicode form too.
    let values = values.filter_map(|(_, value)| value["regex"].as_str()).map(|pattern| {
        compiled(pattern).saturating_add(size(pattern, true).unwrap_or(0).min(2 * UNICODE_BYTES_MAX))
    });
    paths.chain(values).fold(0, usize::saturating_add)
}

/// Returns the size of the form that `Pattern::new` compiles.
fn compiled(pattern: &str) -> usize {
    size(pattern, false).or_else(|| size(pattern, true)).unwrap_or(0)
}

fn size(pattern: &str, unicode: bool) -> Option<usize> {
    let parsed = ParserBuilder::new().unicode(unicode).utf8(false).build().parse(pattern).ok()?;
    Some(states(&parsed).saturating_mul(STATE_BYTES).saturating_add(BASE_BYTES))
}

/// Counts the states of the automaton, which has a copy of an expression for each counted repetition.
fn states(expression: &Hir) -> usize {
    let inner = expression.kind().subs().iter().map(states).fold(0, usize::saturating_add);
    match expression.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Bytes(class)) => class.ranges().len(),
        HirKind::Class(Class::Unicode(class)) => class.ranges().len(),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            inner.saturating_mul(copies as usize).saturating_add(1)
        }
        _ => inner.saturating_add(1),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::StoredRoute;

    fn kib(conditions: Value) -> usize {
        let route = StoredRoute::from_json("web", &json!({ "match": conditions }).to_string()).unwrap();
        of(route.json().as_bytes()) >> 10
    }

    #[test]
    fn estimate_counts_every_regex_and_its_repetitions() {
        assert_eq!(kib(json!({ "path": "/regex", "headers": { "regex": "a" } })), 0);
        assert_eq!(kib(json!({ "path": { "regex": r"/u/\d+" } })), 8);
        assert_eq!(kib(json!({ "path": ["/a", { "regex": "/b.*" }, { "regex": "/c.*" }] })), 17);
        assert_eq!(kib(json!({ "path": { "regex": "/[^/]{1,1000}" } })), 195);
        assert_eq!(kib(json!({ "query": { "a": { "regex": "b+" } } })), 16);
        assert!(kib(json!({ "headers": { "a": { "regex": r"\w+" } } })) > 80);
    }
}
