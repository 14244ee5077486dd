//! Reads the fields of a JSON object as Consul does.
//!
//! Keys ignore ASCII case and underscores. Go cannot tell a missing field from its zero value, and clients rely on that,
//! so `null`, `false`, 0, an empty string and a container of only such values all count as missing.

use std::{fmt::Display, time::Duration};

use serde_json::{Map, Value};

use crate::consul::{Error, duration, quote};

/// A JSON object and its place in the body.
pub struct Fields<'a> {
    object: &'a Map<String, Value>,
    /// Precedes a field's name in messages, such as `Checks[1].`.
    prefix: String,
}

/// Parses a request body, which must be a JSON object.
pub fn parse(body: &[u8]) -> Result<Map<String, Value>, Error> {
    match serde_json::from_slice(body) {
        Ok(Value::Object(object)) => Ok(object),
        Ok(_) => Err(Error("Request decode failed: the body must be a JSON object".into())),
        Err(error) => Err(Error(format!("Request decode failed: the body must be a JSON object: {error}"))),
    }
}

impl<'a> Fields<'a> {
    pub fn new(object: &'a Map<String, Value>) -> Self {
        Fields { object, prefix: String::new() }
    }

    /// Returns an error for the field `name`. `why` follows the name.
    pub fn invalid(&self, name: &str, why: impl Display) -> Error {
        Error(format!("{}{name} {why}", self.prefix))
    }

    /// Fails if one of `names` is set. `why` follows the name.
    pub fn refuse(&self, names: &[&str], why: &str) -> Result<(), Error> {
        names.iter().find(|name| self.is_set(name)).map_or(Ok(()), |name| Err(self.invalid(name, why)))
    }

    /// Fails if a field that is not among `known` is set.
    pub fn refuse_unknown(&self, known: &[&str]) -> Result<(), Error> {
        match self.keys().find(|key| !known.iter().any(|name| Self::is_same_key(key, name))) {
            Some(key) => {
                Err(self.invalid(&quote(key), format_args!("is not a field; use {}", known.join(", "))))
            }
            None => Ok(()),
        }
    }

    pub fn is_set(&self, name: &str) -> bool {
        self.spellings(name).any(|value| !is_zero(value))
    }

    /// Returns whether the field is an object or a list.
    pub fn is_container(&self, name: &str) -> bool {
        self.spellings(name).any(|value| value.is_object() || value.is_array())
    }

    /// Returns the keys that are set, as the client spelt them.
    pub fn keys(&self) -> impl Iterator<Item = &'a str> {
        self.object.iter().filter(|(_, value)| !is_zero(value)).map(|(key, _)| key.as_str())
    }

    pub fn is_same_key(key: &str, name: &str) -> bool {
        folded(key).eq(folded(name))
    }

    pub fn text(&self, name: &str) -> Result<&'a str, Error> {
        Ok(self.typed(name, "a string", Value::as_str)?.unwrap_or_default())
    }

    /// Like [`Fields::text`], but fails if the field is missing.
    pub fn required(&self, name: &str) -> Result<&'a str, Error> {
        match self.text(name)? {
            "" => Err(self.invalid(name, "is missing")),
            text => Ok(text),
        }
    }

    /// Returns the field, or `default` if it is missing.
    pub fn text_or(&self, name: &str, default: &'a str) -> Result<&'a str, Error> {
        self.text(name).map(|text| if text.is_empty() { default } else { text })
    }

    pub fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.typed(name, "true or false", Value::as_bool)?.unwrap_or_default())
    }

    pub fn number(&self, name: &str) -> Result<u16, Error> {
        let read = |value: &Value| value.as_u64()?.try_into().ok();
        Ok(self.typed(name, "a whole number from 0 to 65535", read)?.unwrap_or_default())
    }

    pub fn unsigned(&self, name: &str) -> Result<u64, Error> {
        Ok(self.typed(name, "a whole number below 2^64", Value::as_u64)?.unwrap_or_default())
    }

    /// Reads a string in Go's syntax, or a number of nanoseconds. A duration of zero counts as missing.
    pub fn duration(&self, name: &str) -> Result<Option<Duration>, Error> {
        let duration = match self.get(name)? {
            Some(Value::String(text)) if text.is_empty() => None,
            Some(Value::String(text)) => Some(duration::parse(text).map_err(|why| self.invalid(name, why))?),
            _ => self.typed(name, "a duration such as \"10s\"", Value::as_u64)?.map(Duration::from_nanos),
        };
        Ok(duration.filter(|duration| !duration.is_zero()))
    }

    pub fn texts(&self, name: &str) -> Result<Vec<&'a str>, Error> {
        Ok(self.typed(name, "a list of strings", texts)?.unwrap_or_default())
    }

    pub fn pairs(&self, name: &str) -> Result<Vec<(&'a str, &'a str)>, Error> {
        self.map(name, "an object whose values are strings", text)
    }

    pub fn lists(&self, name: &str) -> Result<Vec<(&'a str, Vec<&'a str>)>, Error> {
        self.map(name, "an object whose values are lists of strings", texts)
    }

    /// Returns a nested object, unless it is empty.
    pub fn object(&self, name: &str) -> Result<Option<Fields<'a>>, Error> {
        self.get(name)?.and_then(|value| self.nested(name, value)).transpose()
    }

    /// Returns the objects in a list that are not empty.
    pub fn objects(&self, name: &str) -> Result<Vec<Fields<'a>>, Error> {
        let items = self.typed(name, "a list of objects", Value::as_array)?.into_iter().flatten();
        items.enumerate().filter_map(|(index, item)| self.nested(&format!("{name}[{index}]"), item)).collect()
    }

    /// Returns the objects in a map that are not empty, with their keys.
    pub fn named_objects(&self, name: &str) -> Result<Vec<(&'a str, Fields<'a>)>, Error> {
        let entries = self.typed(name, "an object", Value::as_object)?.into_iter().flatten();
        let entry = |(key, value): (&'a String, &'a Value)| {
            Some(self.nested(&format!("{name}[{}]", quote(key)), value)?.map(|fields| (key.as_str(), fields)))
        };
        entries.filter_map(entry).collect()
    }

    /// Returns whether the object `name` has the object `inner`, even an empty one.
    pub fn has_object(&self, name: &str, inner: &str) -> bool {
        let mut objects = self.spellings(name).filter_map(Value::as_object);
        objects.any(|object| Fields::new(object).spellings(inner).any(Value::is_object))
    }

    fn nested(&self, name: &str, value: &'a Value) -> Option<Result<Fields<'a>, Error>> {
        let fields = |object| Fields { object, prefix: format!("{}{name}.", self.prefix) };
        let wrong = || self.invalid(name, "must be an object");
        (!is_zero(value)).then(|| value.as_object().map(fields).ok_or_else(wrong))
    }

    fn map<T>(
        &self,
        name: &str,
        expected: &str,
        read: impl Fn(&'a Value) -> Option<T>,
    ) -> Result<Vec<(&'a str, T)>, Error> {
        let entries = |value: &'a Value| {
            value.as_object()?.iter().map(|(key, value)| Some((key.as_str(), read(value)?))).collect()
        };
        Ok(self.typed(name, expected, entries)?.unwrap_or_default())
    }

    fn typed<T>(
        &self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(value) = self.get(name)? else { return Ok(None) };
        match read(value) {
            None if !is_zero(value) => Err(self.invalid(name, format_args!("must be {expected}"))),
            read => Ok(read),
        }
    }

    /// Returns the field's value. Several spellings of its key must agree, apart from empty values.
    pub fn get(&self, name: &str) -> Result<Option<&'a Value>, Error> {
        let mut set = self.spellings(name).filter(|value| !is_zero(value));
        match set.next() {
            Some(first) if set.any(|other| other != first) => {
                Err(self.invalid(name, "appears twice with different values; keys ignore case"))
            }
            first => Ok(first.or_else(|| self.spellings(name).next())),
        }
    }

    fn spellings(&self, name: &str) -> impl Iterator<Item = &'a Value> {
        self.object.iter().filter(move |(key, _)| Self::is_same_key(key, name)).map(|(_, value)| value)
    }
}

fn folded(key: &str) -> impl Iterator<Item = u8> {
    key.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
}

fn text(value: &Value) -> Option<&str> {
    if value.is_null() { Some("") } else { value.as_str() }
}

fn texts(value: &Value) -> Option<Vec<&str>> {
    if value.is_null() { Some(Vec::new()) } else { value.as_array()?.iter().map(text).collect() }
}

/// The JSON parser's limit on nesting bounds the recursion.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_zero),
        Value::Object(object) => object.values().all(is_zero),
    }
}
