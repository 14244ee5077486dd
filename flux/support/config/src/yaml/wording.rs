//! Words the library's errors about keys and values, so that they name the key and the remedy.

use serde_saphyr::Error;

use super::has_variable;
use super::policy::NO_VARIABLES;
use super::problem::{Location, Problem};
use super::syntax::{is_secret, of_library, separator_hint};
use super::tree::{Node, Value};
use crate::suggest::closest;

pub fn is_unknown_key(error: &Error) -> bool {
    matches!(error.original_error(), Error::SerdeUnknownField { .. })
}

/// Describes why the document `root` does not fit its type.
pub fn explain(error: &Error, root: &Node) -> Problem {
    let at = error.location().map_or(root.at, Location::from);
    // A block starts where its first key does. The library places the errors of flux's own types at their key.
    let at_key = || root.find(&|key, _| key == Some(at));
    let at_value = || root.find(&|_, value| value == at);
    let found = match error.original_error() {
        Error::SerdeMissingField { .. } | Error::Unexpected { .. } => at_value(),
        _ => at_key().or_else(at_value),
    };
    let (keys, node) = found.unwrap_or((Vec::new(), root));
    let text = if let Value::Scalar { text, .. } = &*node.value { text.as_str() } else { "" };
    let mut message = match error.original_error() {
        Error::SerdeUnknownField { field, expected, .. } => {
            return Problem::new(
                at,
                separator_hint(field).unwrap_or_else(|| unknown("key", field, expected)),
            );
        }
        // The tree places only a missing value elsewhere than the library does.
        _ if keys.is_empty() && at != root.at && matches!(*root.value, Value::Map(_)) => {
            return Problem::new(at, "this key has no value; give it one, or remove it");
        }
        Error::SerdeUnknownVariant { variant, expected, .. } => unknown("value", variant, expected),
        Error::SerdeMissingField { field, .. } => format!("the key {field} is required"),
        Error::InvalidScalar { ty, .. } if ty.starts_with('u') => {
            mismatch(of_type(ty), node) + integer_remedy(text)
        }
        Error::InvalidScalar { ty, .. } => mismatch(of_type(ty), node),
        Error::SerdeInvalidType { expected, .. } | Error::SerdeInvalidValue { expected, .. } => {
            mismatch(of_type(expected), node)
        }
        Error::Unexpected { expected, .. } => mismatch(of_type(expected), node),
        other => match of_library(other) {
            // The standard library's address types report only that the syntax is invalid.
            message if message == "invalid IP address syntax" => {
                mismatch("an IP address, such as 10.0.0.5", node)
            }
            message if message == "invalid socket address syntax" => {
                format!("expected an IP address with a port, such as 127.0.0.1:8060, not {text:?}")
            }
            message => message,
        },
    };
    if has_variable(text) {
        message = format!("{message}; {NO_VARIABLES}");
    }
    let names_key = keys.is_empty() || keys.iter().any(|key| message.starts_with(&format!("{key} ")));
    Problem::new(node.at, if names_key { message } else { format!("{}: {message}", keys.join(".")) })
}

/// Translates what the library or serde expects.
fn of_type(expected: &str) -> &str {
    match expected {
        "u8" => "an integer from 0 to 255",
        "u16" => "an integer from 0 to 65535",
        "u32" => "an integer from 0 to 4294967295",
        "u64" | "usize" => "an integer of 0 or more",
        "floating point" => "a number such as 5 or 0.25, without a unit or percent sign",
        "boolean" => "true or false",
        "string scalar" => "a string",
        _ if expected == "mapping start" || expected.starts_with("struct ") => "a block of keys",
        _ => expected,
    }
}

/// Returns the correction for a common way of miswriting an integer, or an empty string.
fn integer_remedy(text: &str) -> &'static str {
    match text.as_bytes() {
        [.., b'%'] => "; write it without the percent sign",
        [b'0', b'0'..=b'9', ..] => "; write it without a leading zero",
        _ if text.contains(',') => "; write numbers without separators, and a list as [1, 2]",
        _ => "",
    }
}

fn mismatch(expected: &str, found: &Node) -> String {
    match &*found.value {
        Value::Null => format!("expected {expected}"),
        Value::Scalar { text, .. } => match separator_hint(text) {
            Some(hint) if text.contains(' ') || is_secret(text) => hint,
            Some(hint) => format!("expected {expected}, not {text:?}; {hint}"),
            None if is_secret(text) => format!("expected {expected}"),
            None => format!("expected {expected}, not {text:?}"),
        },
        Value::List(_) => format!("expected {expected}, not a list"),
        Value::Map(_) => format!("expected {expected}, not a block of keys"),
    }
}

fn unknown(what: &str, name: &str, expected: &[&str]) -> String {
    match closest(name, expected) {
        Some(near) => format!("unknown {what} {name:?}, did you mean {near:?}?"),
        None => format!("unknown {what} {name:?}; expected one of {}", expected.join(", ")),
    }
}
