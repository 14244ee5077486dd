//! A serde deserializer over the YAML tree. It tracks the path of keys, so that every error can name its key.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, SeqAccess,
    Unexpected, Visitor,
};

use super::problem::Problem;
use super::tree::{Entry, Node, Value};
use super::{Policy, scalar, syntax};

const NO_VARIABLES: &str =
    "environment variables are expanded only in stickySecret, registryToken and tracing.headers";

/// Deserializes `root`. Returns the value and the warnings, in the order of the file.
pub fn read<T: DeserializeOwned>(root: &Node, policy: Policy) -> Result<(T, Vec<Problem>), Problem> {
    let warnings = RefCell::default();
    let reader = Reader { node: root, path: "", policy, warnings: &warnings };
    let value = T::deserialize(reader).map_err(|problem| reader.locate(problem))?;
    Ok((value, warnings.into_inner().into_iter().collect()))
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    node: &'a Node,
    /// The keys that lead to the node, joined by dots.
    path: &'a str,
    policy: Policy,
    /// A set, because a value is read once for each alias of it.
    warnings: &'a RefCell<BTreeSet<Problem>>,
}

impl<'a> Reader<'a> {
    /// Adds the position and the key to an error that has neither.
    fn locate(self, problem: Problem) -> Problem {
        if problem.at.is_some() {
            return problem;
        }
        let text = self.text().unwrap_or_default();
        // The standard library's address types report only that the syntax is invalid.
        let mut message = match problem.message.as_str() {
            "invalid IP address syntax" => format!("expected an IP address, such as 10.0.0.5, not {text:?}"),
            "invalid socket address syntax" => {
                format!("expected an IP address with a port, such as 127.0.0.1:8060, not {text:?}")
            }
            _ => problem.message,
        };
        if scalar::has_variable(text) {
            message = format!("{message}; {NO_VARIABLES}");
        }
        let key = self.path.rsplit('.').next().unwrap_or_default();
        let names_key = key.is_empty() || message.starts_with(&format!("{key} "));
        Problem::new(self.node.at, if names_key { message } else { format!("{}: {message}", self.path) })
    }

    fn warn(self, message: String) {
        self.warnings.borrow_mut().insert(Problem::new(self.node.at, message));
    }

    fn text(self) -> Option<&'a str> {
        match &*self.node.value {
            Value::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    /// Returns the text of a scalar. `expected` describes the value for the error.
    fn scalar(self, expected: &str) -> Result<&'a str, Problem> {
        self.text().ok_or_else(|| self.mismatch(expected))
    }

    fn mismatch(self, expected: &str) -> Problem {
        match &*self.node.value {
            Value::Null => {
                let path = self.path;
                let remedy = syntax::separator_hint(path.rsplit('.').next().unwrap_or_default());
                let remedy = remedy
                    .as_deref()
                    .unwrap_or("give it one, indent the lines that belong to it, or remove it");
                Problem::new(self.node.at, format!("{path} has no value; {remedy}"))
            }
            Value::Scalar { text, .. } => match syntax::separator_hint(text) {
                Some(hint) if text.contains(' ') || self.path.is_empty() => Problem::custom(hint),
                Some(hint) => Problem::custom(format!("expected {expected}, not {text:?}; {hint}")),
                None if syntax::is_secret(text) => Problem::custom(format!("expected {expected}")),
                None => Problem::invalid_type(Unexpected::Str(text), &expected),
            },
            Value::List(_) => Problem::invalid_type(Unexpected::Seq, &expected),
            Value::Map(_) => Problem::invalid_type(Unexpected::Map, &expected),
        }
    }

    fn entries(self, entries: &'a [Entry]) -> Entries<'a> {
        Entries { parent: self, rest: entries.iter(), current: None }
    }
}

macro_rules! integers {
    ($($method:ident $type:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
            let (min, max) = (<$type>::MIN.into(), <$type>::MAX.into());
            let number = scalar::integer(self.scalar("an integer")?, min, max).map_err(Problem::custom)?;
            match u64::try_from(number) {
                Ok(number) => visitor.visit_u64(number),
                Err(_) => visitor.visit_i64(number as i64),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = Problem;

    /// Infers booleans and integers only if that loses nothing of how they are written.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        if let Value::Scalar { text, is_plain: true } = &*self.node.value {
            if let Ok(value) = text.parse() {
                return visitor.visit_bool(value);
            }
            if let Some(number) = text.parse::<u64>().ok().filter(|number| number.to_string() == *text) {
                return visitor.visit_u64(number);
            }
        }
        self.deserialize_str(visitor)
    }

    /// Passes lists and blocks to the visitor too, so that a type can accept either text or a block.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        match &*self.node.value {
            Value::Null => Err(self.mismatch("text")),
            Value::Scalar { text, .. } => {
                if scalar::has_variable(text) && !(self.policy.may_have_variables)(self.path) {
                    self.warn(format!("{}: ${{...}} is used as written; {NO_VARIABLES}", self.path));
                }
                visitor.visit_str(text)
            }
            Value::List(items) => visitor.visit_seq(Items { parent: self, rest: items.iter() }),
            Value::Map(entries) => visitor.visit_map(self.entries(entries)),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        visitor.visit_bool(scalar::boolean(self.scalar("true or false")?).map_err(Problem::custom)?)
    }

    integers! {
        deserialize_u8 u8, deserialize_u16 u16, deserialize_u32 u32, deserialize_u64 u64,
        deserialize_i32 i32, deserialize_i64 i64,
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        visitor.visit_f64(scalar::float(self.scalar("a number")?).map_err(Problem::custom)?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        if matches!(*self.node.value, Value::Null) && (self.policy.may_be_blank)(self.path) {
            self.warn(format!("{} has no value, so its default applies", self.path));
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        let items = match &*self.node.value {
            Value::List(items) => items,
            _ => std::slice::from_ref(self.node),
        };
        visitor.visit_seq(Items { parent: self, rest: items.iter() })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        match &*self.node.value {
            Value::Map(entries) => visitor.visit_map(self.entries(entries)),
            _ => Err(self.mismatch("a block of name: value pairs")),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        keys: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Problem> {
        match &*self.node.value {
            Value::Map(entries) => visitor.visit_map(self.entries(entries)),
            _ => {
                Err(self
                    .mismatch(&format!("a block with keys such as {}", keys[..keys.len().min(3)].join(", "))))
            }
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Problem> {
        let text = self.scalar(&format!("one of {}", names.join(", ")))?;
        let name = names.iter().copied().find(|name| name.eq_ignore_ascii_case(text));
        visitor.visit_enum(name.unwrap_or(text).into_deserializer())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Problem> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Problem> {
        match name {
            "Positioned" => {
                let position = [self.node.at.line, self.node.at.column].into_iter();
                visitor.visit_seq(Positioned { position, reader: self })
            }
            _ => self.deserialize_seq(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        i8 i16 f32 char bytes byte_buf unit unit_struct tuple identifier ignored_any
    }
}

struct Items<'a> {
    parent: Reader<'a>,
    rest: std::slice::Iter<'a, Node>,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Problem;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Problem> {
        let Some(node) = self.rest.next() else { return Ok(None) };
        let reader = Reader { node, ..self.parent };
        seed.deserialize(reader).map(Some).map_err(|problem| reader.locate(problem))
    }
}

struct Entries<'a> {
    parent: Reader<'a>,
    rest: std::slice::Iter<'a, Entry>,
    current: Option<&'a Entry>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Problem;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Problem> {
        self.current = self.rest.next();
        let Some(Entry { key, at, .. }) = self.current else { return Ok(None) };
        let explain =
            |problem: Problem| Problem::new(*at, syntax::separator_hint(key).unwrap_or(problem.message));
        seed.deserialize((&**key).into_deserializer()).map(Some).map_err(explain)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Problem> {
        let Entry { key, value, .. } = self.current.expect("serde reads the key first");
        let path = match self.parent.path {
            "" => key.to_string(),
            parent => format!("{parent}.{key}"),
        };
        let reader = Reader { node: value, path: &path, ..self.parent };
        seed.deserialize(reader).map_err(|problem| reader.locate(problem))
    }
}

/// Yields the line, the column and then the value, for [`super::Spanned`].
struct Positioned<'a> {
    position: std::array::IntoIter<usize, 2>,
    reader: Reader<'a>,
}

impl<'de> SeqAccess<'de> for Positioned<'_> {
    type Error = Problem;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Problem> {
        match self.position.next() {
            Some(number) => seed.deserialize(number.into_deserializer()).map(Some),
            None => seed.deserialize(self.reader).map(Some),
        }
    }
}
