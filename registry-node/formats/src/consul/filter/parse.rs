//! Parses a filter expression.
//!
//! ```text
//! expression = all { "or" all }
//! all        = term { "and" term }
//! term       = "not" term | "(" expression ")" | comparison
//! comparison = selector ( "==" | "!=" | ["not"] "contains" ) value
//!            | selector "is" ["not"] "empty"
//!            | value ["not"] "in" selector
//! selector   = name { "." name | "[" string "]" }
//! value      = string | number | name { "." name }
//! ```

use serde_json::Value;

use super::{
    Comparison, Expression, Test,
    schema::{Subject, Type},
};
use crate::consul::{boolean::parse_bool, quote};

/// Maximum nesting of brackets and `not`. It bounds the recursion.
pub const DEPTH_MAX: usize = 16;

/// Maximum number of comparisons. It bounds the work for each result.
pub const COMPARISONS_MAX: usize = 32;

/// The error is the reason that the expression is invalid.
type Parsed<T> = Result<T, String>;

pub(super) fn expression(text: &str, subject: Subject) -> Parsed<Expression> {
    let mut parser = Parser { rest: text, subject, comparisons: 0 };
    let expression = parser.any(0)?;
    match parser.rest.trim_start() {
        "" => Ok(expression),
        _ => Err(parser.expected("`and`, `or` or the end")),
    }
}

/// A selector or a value. Which one it is depends on the operator that follows.
enum Operand {
    Quoted(String),
    Bare(Vec<String>),
}

impl Operand {
    fn into_value(self) -> String {
        match self {
            Operand::Quoted(text) => text,
            Operand::Bare(parts) => parts.join("."),
        }
    }

    fn into_selector(self) -> Parsed<Vec<String>> {
        match self {
            Operand::Quoted(text) => {
                Err(format!("expected a selector, but found the string {}", quote(&text)))
            }
            Operand::Bare(parts) => Ok(parts),
        }
    }
}

enum Operator {
    Equals(String),
    Contains(String),
    IsEmpty,
}

struct Parser<'a> {
    rest: &'a str,
    subject: Subject,
    comparisons: usize,
}

impl Parser<'_> {
    fn any(&mut self, depth: usize) -> Parsed<Expression> {
        let mut terms = vec![self.all(depth)?];
        while self.keyword("or") {
            terms.push(self.all(depth)?);
        }
        Ok(Expression::Any(terms))
    }

    fn all(&mut self, depth: usize) -> Parsed<Expression> {
        let mut terms = vec![self.term(depth)?];
        while self.keyword("and") {
            terms.push(self.term(depth)?);
        }
        Ok(Expression::All(terms))
    }

    fn term(&mut self, depth: usize) -> Parsed<Expression> {
        if depth > DEPTH_MAX {
            return Err(format!("brackets and `not` are nested more than {DEPTH_MAX} deep"));
        }
        if self.keyword("not") {
            return Ok(Expression::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.symbol("(") {
            let inner = self.any(depth + 1)?;
            return if self.symbol(")") { Ok(inner) } else { Err(self.expected("`)`")) };
        }
        self.comparisons += 1;
        if self.comparisons > COMPARISONS_MAX {
            return Err(format!("it has more than {COMPARISONS_MAX} comparisons"));
        }
        self.comparison().map(Expression::Comparison)
    }

    fn comparison(&mut self) -> Parsed<Comparison> {
        let first = self.operand()?;
        let (selector, operator, negated) = if self.symbol("==") {
            (first, Operator::Equals(self.operand()?.into_value()), false)
        } else if self.symbol("!=") {
            (first, Operator::Equals(self.operand()?.into_value()), true)
        } else if self.keyword("is") {
            let negated = self.keyword("not");
            if !self.keyword("empty") {
                return Err(self.expected("`empty`"));
            }
            (first, Operator::IsEmpty, negated)
        } else {
            let negated = self.keyword("not");
            if self.keyword("contains") {
                (first, Operator::Contains(self.operand()?.into_value()), negated)
            } else if self.keyword("in") {
                (self.operand()?, Operator::Contains(first.into_value()), negated)
            } else if self.keyword("matches") {
                return Err("`matches` is not supported: use `==`, `contains` or `in`".into());
            } else {
                return Err(self.expected("`==`, `!=`, `in`, `contains` or `is empty`"));
            }
        };
        let selector = selector.into_selector()?;
        let test = typed(operator, self.subject.resolve(&selector)?);
        let test = test.map_err(|why| format!("{} {why}", quote(&selector.join("."))))?;
        Ok(Comparison { selector, test, negated })
    }

    fn operand(&mut self) -> Parsed<Operand> {
        if let Some(text) = self.string()? {
            return Ok(Operand::Quoted(text));
        }
        let mut parts = vec![self.name()?];
        loop {
            if let Some(rest) = self.rest.strip_prefix('.') {
                self.rest = rest;
                parts.push(self.name()?);
            } else if let Some(rest) = self.rest.strip_prefix('[') {
                self.rest = rest;
                parts.push(self.string()?.ok_or_else(|| self.expected("a quoted key"))?);
                if !self.symbol("]") {
                    return Err(self.expected("`]`"));
                }
            } else {
                return Ok(Operand::Bare(parts));
            }
        }
    }

    fn name(&mut self) -> Parsed<String> {
        let (name, rest) = self.rest.split_at(self.rest.find(|c| !is_name(c)).unwrap_or(self.rest.len()));
        if name.is_empty() {
            return Err(self.expected("a selector or a value"));
        }
        self.rest = rest;
        Ok(name.to_owned())
    }

    /// Reads a string in backticks, or in double quotes with the escapes of JSON.
    fn string(&mut self) -> Parsed<Option<String>> {
        self.rest = self.rest.trim_start();
        let invalid = || format!("the string {} has no end or an invalid escape", quote(self.rest));
        let (text, rest) = if let Some(raw) = self.rest.strip_prefix('`') {
            raw.split_once('`').map(|(text, rest)| (text.to_owned(), rest)).ok_or_else(invalid)?
        } else if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let text = strings.next().and_then(Result::ok).ok_or_else(invalid)?;
            (text, &self.rest[strings.byte_offset()..])
        } else {
            return Ok(None);
        };
        self.rest = rest;
        Ok(Some(text))
    }

    /// Consumes `word` if it comes next and is not the start of a longer name.
    fn keyword(&mut self, word: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(word);
        let rest = rest.filter(|rest| !rest.starts_with(|c| is_name(c) || c == '.'));
        rest.inspect(|rest| self.rest = rest).is_some()
    }

    /// Consumes `symbol` if it comes next.
    fn symbol(&mut self, symbol: &str) -> bool {
        self.rest.trim_start().strip_prefix(symbol).inspect(|rest| self.rest = rest).is_some()
    }

    fn expected(&self, what: &str) -> String {
        match self.rest.trim_start() {
            "" => format!("expected {what} at the end"),
            rest => format!("expected {what} at {}", quote(rest)),
        }
    }
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-')
}

/// Checks that `operator` applies to a field of type `field`, and converts its value to that type.
fn typed(operator: Operator, field: Type) -> Parsed<Test> {
    use Type::{Boolean, Number, Object, ObjectMap, Objects, Text, TextList, TextMap};
    match (operator, field) {
        (Operator::Equals(text), Text) => Ok(Test::Equals(text.into())),
        (Operator::Equals(text), Number) => match text.parse::<i64>() {
            Ok(number) => Ok(Test::Equals(Value::from(number))),
            Err(_) => Err(format!("is a whole number, but {} is not", quote(&text))),
        },
        (Operator::Equals(text), Boolean) => match parse_bool(&text) {
            Some(value) => Ok(Test::Equals(Value::from(value))),
            None => Err(format!("is true or false, but {} is not", quote(&text))),
        },
        (Operator::Contains(text), Text | TextList | TextMap | ObjectMap(_)) => Ok(Test::Contains(text)),
        (Operator::IsEmpty, Text | TextList | TextMap | ObjectMap(_) | Objects(_)) => Ok(Test::IsEmpty),
        (_, Number | Boolean) => Err("supports only `==` and `!=`".into()),
        (_, TextList | TextMap | ObjectMap(_)) => {
            Err("has several values: use `contains`, `in` or `is empty`".into())
        }
        (_, Object(_) | Objects(_)) => Err("is an object: select one of its fields".into()),
    }
}
