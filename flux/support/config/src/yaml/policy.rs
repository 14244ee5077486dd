//! Finds the keys without a value, which the library takes for absent, and the variables that nothing expands.

use super::problem::Problem;
use super::tree::{Node, Value};
use super::{has_variable, separator_hint};

pub const NO_VARIABLES: &str =
    "environment variables are expanded only in stickySecret, registryToken and tracing.headers";

/// The exceptions to the general rules. Each function takes the path of a key, such as `routes.match.host`.
#[derive(Clone, Copy)]
pub struct Policy {
    /// Whether the key counts as absent, with a warning, if it has no value.
    pub may_be_blank: fn(&str) -> bool,
    /// Whether `${NAME}` is expected in the value. Elsewhere it causes a warning.
    pub may_have_variables: fn(&str) -> bool,
}

impl Policy {
    /// Returns the warnings, in the order of the file.
    pub(super) fn check(self, root: &Node) -> Result<Vec<Problem>, Problem> {
        let mut warnings = Vec::new();
        self.check_below(root, "", &mut warnings)?;
        // A value is checked once for each alias of it.
        warnings.sort();
        warnings.dedup();
        Ok(warnings)
    }

    fn check_below(self, node: &Node, path: &str, warnings: &mut Vec<Problem>) -> Result<(), Problem> {
        match &*node.value {
            Value::Null => return Err(blank(node, path)),
            Value::Scalar { text, .. } if has_variable(text) && !(self.may_have_variables)(path) => {
                warnings.push(Problem::new(
                    node.at,
                    format!("{path}: ${{...}} is used as written; {NO_VARIABLES}"),
                ));
            }
            Value::Scalar { .. } => {}
            Value::List(items) => items.iter().try_for_each(|item| self.check_below(item, path, warnings))?,
            Value::Map(entries) => {
                for entry in entries {
                    let path =
                        if path.is_empty() { entry.key.to_string() } else { format!("{path}.{}", entry.key) };
                    if matches!(*entry.value.value, Value::Null) && (self.may_be_blank)(&path) {
                        warnings.push(Problem::new(
                            entry.at,
                            format!("{path} has no value, so its default applies"),
                        ));
                    } else {
                        self.check_below(&entry.value, &path, warnings)?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn blank(node: &Node, path: &str) -> Problem {
    let remedy = separator_hint(path.rsplit('.').next().unwrap_or_default());
    let remedy = remedy.as_deref().unwrap_or("give it one, indent the lines that belong to it, or remove it");
    Problem::new(node.at, format!("{path} has no value; {remedy}"))
}
