//! The `filter` parameter: a boolean expression over the fields of each result.
//!
//! This is Consul's filter language without `matches`. `parse` checks every selector against `schema`, so an expression
//! that cannot be evaluated is an error even if there are no results. Evaluation uses the JSON form of a result, and so
//! sees the same values as the client.

mod parse;
mod schema;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde_json::Value;

pub use self::{
    parse::{COMPARISONS_MAX, DEPTH_MAX},
    schema::Subject,
};
use super::Error;

/// A checked expression. The default matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Filter(Option<Expression>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Comparison(Comparison),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Comparison {
    selector: Vec<String>,
    test: Test,
    negated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Test {
    Equals(Value),
    /// A substring of a string, an element of a list or a key of a map.
    Contains(String),
    IsEmpty,
}

impl Filter {
    /// Parses an expression about `subject`.
    pub fn parse(text: &str, subject: Subject) -> Result<Filter, Error> {
        let expression = parse::expression(text, subject);
        expression
            .map(|expression| Filter(Some(expression)))
            .map_err(|why| Error(format!("invalid filter: {why}")))
    }

    /// Returns whether there is no expression.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Evaluates the expression for `view`, which must be the view of the filter's subject.
    pub fn matches(&self, view: &impl Serialize) -> bool {
        self.0.as_ref().is_none_or(|expression| {
            expression.holds(&serde_json::to_value(view).expect("the views have only string keys"))
        })
    }
}

impl Expression {
    fn holds(&self, value: &Value) -> bool {
        match self {
            Expression::Any(terms) => terms.iter().any(|term| term.holds(value)),
            Expression::All(terms) => terms.iter().all(|term| term.holds(value)),
            Expression::Not(term) => !term.holds(value),
            Expression::Comparison(comparison) => comparison.holds(value, &comparison.selector),
        }
    }
}

impl Comparison {
    /// As in Consul, a selector that passes through a list holds if it holds for any element, also when it is negated.
    /// A missing key is empty, and equals and contains nothing.
    fn holds(&self, value: &Value, selector: &[String]) -> bool {
        match (value, selector) {
            (_, []) => self.test.holds(value) != self.negated,
            (Value::Array(items), _) => items.iter().any(|item| self.holds(item, selector)),
            (_, [field, rest @ ..]) => self.holds(value.get(field).unwrap_or(&Value::Null), rest),
        }
    }
}

impl Test {
    fn holds(&self, value: &Value) -> bool {
        match (self, value) {
            (Test::Equals(wanted), _) => value == wanted,
            (Test::Contains(part), Value::String(text)) => text.contains(part),
            (Test::Contains(item), Value::Array(items)) => items.iter().any(|own| own == item),
            (Test::Contains(key), Value::Object(map)) => map.contains_key(key),
            (Test::Contains(_), _) => false,
            (Test::IsEmpty, Value::String(text)) => text.is_empty(),
            (Test::IsEmpty, Value::Array(items)) => items.is_empty(),
            (Test::IsEmpty, Value::Object(map)) => map.is_empty(),
            (Test::IsEmpty, _) => value.is_null(),
        }
    }
}
