//! Converts a YAML document to JSON.

use flux_config::yaml::{self, Node};
use serde_json::Value;

/// Scalars stay text, because the type of a key decides how its value is read.
pub(crate) fn to_json(node: &Node) -> Value {
    match &*node.value {
        yaml::Value::Null => Value::Null,
        yaml::Value::Scalar { text, is_typed: true } if text == "true" || text == "false" => {
            (text == "true").into()
        }
        yaml::Value::Scalar { text, .. } => text.as_str().into(),
        yaml::Value::List(items) => items.iter().map(to_json).collect(),
        yaml::Value::Map(entries) => Value::Object(
            entries.iter().map(|entry| (entry.key.to_string(), to_json(&entry.value))).collect(),
        ),
    }
}
