//! Fills a message from the fields of a request, with `serde_json`.
//!
//! A query has only text, so each field first gets the JSON type that the message has for it.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::{Context, Entry, Error, Value, names, shorten};

/// Fields that hold writes to the key store. An unknown field in one of those may be its condition or its value.
const KEY_WRITES: [&str; 2] = ["operations", "puts"];

/// Maximum characters of a library's message, which may quote the client's text.
const CAUSE_CHARS_MAX: usize = 200;

/// Every whole number below this has an exact form in floating point.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// What a handler reads from a request: any struct, or [`Both`].
pub trait Fields: Sized {
    /// Returns the names of the fields.
    fn names() -> Vec<&'static str>;

    /// Reads those of `entries` that it has a field for.
    fn read(entries: &[&Entry<'_>], context: &Context) -> Result<Self, Error>;
}

/// Two structs that are read from the same fields.
pub struct Both<A, B>(pub A, pub B);

/// The fields of a call that has none.
#[derive(serde::Deserialize)]
pub struct NoFields {}

impl<A: Fields, B: Fields> Fields for Both<A, B> {
    fn names() -> Vec<&'static str> {
        [A::names(), B::names()].concat()
    }

    fn read(entries: &[&Entry<'_>], context: &Context) -> Result<Both<A, B>, Error> {
        Ok(Both(A::read(entries, context)?, B::read(entries, context)?))
    }
}

impl<T: DeserializeOwned> Fields for T {
    fn names() -> Vec<&'static str> {
        serde_aux::serde_introspection::serde_introspect::<T>().to_vec()
    }

    fn read(entries: &[&Entry<'_>], context: &Context) -> Result<T, Error> {
        let field = |name| Field { name, accepts: |object| T::deserialize(object).is_ok() };
        let (object, own) = to_object(entries, &T::names(), field, context)?;
        let mut unknown = Vec::new();
        let mut note = |path: serde_ignored::Path<'_>| unknown.push(place(&path));
        let message = serde_path_to_error::deserialize(serde_ignored::Deserializer::new(object, &mut note));
        let message = message.map_err(|error| explain(&error, &own))?;
        check_nested(unknown, context).map(|()| message)
    }
}

/// A field of a message.
#[derive(Clone, Copy)]
struct Field {
    name: &'static str,
    /// Whether an object is a valid message.
    accepts: fn(Json) -> bool,
}

impl Field {
    fn accepts(self, value: impl Into<Json>) -> bool {
        (self.accepts)(json!({ self.name: value.into() }))
    }

    /// Returns `entry` in the type of this field, if it can have that.
    fn convert(self, entry: &Entry<'_>, context: &Context) -> Result<Json, serde_json::Error> {
        let text = entry.value.text();
        if let Some(value) = boolean(&entry.value).filter(|value| self.accepts(*value)) {
            return Ok(value.into());
        }
        Ok(match entry.value {
            // A number, or an enum, whose names are in upper case.
            Value::Text(_) if self.accepts(0) => {
                number(text.trim()).unwrap_or_else(|| text.trim().to_uppercase().into())
            }
            Value::Text(_) | Value::Flag => text.into(),
            Value::Literal(_) if context.legacy && !self.accepts(0) => text.into(),
            _ => tidied(serde_json::from_str(text)?),
        })
    }

    /// Describes what the field needs instead of `value`, unless the library does that well.
    fn expected(self, value: &Value<'_>) -> Option<String> {
        let is_time = self.name.ends_with("_ms") || self.name.ends_with("Ms");
        Some(match value {
            _ if self.accepts(true) => "true or false".to_owned(),
            _ if self.accepts(1_000) => match number(value.text().trim()) {
                Some(number) if number.is_u64() => "a smaller number",
                Some(_) => "a number that is not negative",
                None if is_time => "a whole number of milliseconds, such as 30000",
                None => "a whole number, without a unit or separators",
            }
            .to_owned(),
            Value::Literal(text) if self.accepts("") => format!("a string: write \"{}\"", shorten(text)),
            Value::Text(_) if self.accepts("") => "base64".to_owned(),
            Value::Text(_) if self.accepts(json!([])) => format!("a JSON list, such as [{value}]"),
            _ => return None,
        })
    }
}

/// The entries that a message reads, each with its field.
type Own<'a> = Vec<(Field, &'a Entry<'a>)>;

fn to_object<'a>(
    entries: &[&'a Entry<'a>],
    names: &[&'static str],
    field: fn(&'static str) -> Field,
    context: &Context,
) -> Result<(Json, Own<'a>), Error> {
    let (mut object, mut own) = (Map::new(), Own::new());
    for entry in entries {
        let Some(field) = names.iter().copied().find(|name| names::same(name, &entry.name)).map(field) else {
            continue;
        };
        let value = field.convert(entry, context).map_err(|error| malformed(&entry.name, &error))?;
        object.insert(field.name.to_owned(), value);
        own.push((field, entry));
    }
    Ok((object.into(), own))
}

fn boolean(value: &Value<'_>) -> Option<bool> {
    let is = |words: [&str; 2]| words.iter().any(|word| word.eq_ignore_ascii_case(value.text().trim()));
    match value {
        Value::Flag => Some(true),
        _ if is(["true", "1"]) => Some(true),
        _ => is(["false", "0"]).then_some(false),
    }
}

/// Parses a whole number, such as `10`, `10.0` or `1e1`.
fn number(text: &str) -> Option<Json> {
    // In many countries "1.000" is one thousand.
    let is_ambiguous = text.len() <= "999.000".len() && text.ends_with(".000");
    let parsed = text.parse::<u64>().map(Json::from).or_else(|_| text.parse().map(Json::Number));
    parsed.ok().map(tidied).filter(|number| !number.is_f64() && !is_ambiguous)
}

/// Removes nulls, which protobuf cannot represent, and makes integers of whole numbers such as `6e4`.
fn tidied(value: Json) -> Json {
    match value {
        Json::Array(items) => items.into_iter().filter(|item| !item.is_null()).map(tidied).collect(),
        Json::Object(members) => members
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| (name, tidied(value)))
            .collect(),
        _ => match value.as_f64() {
            Some(number) if number.fract() == 0.0 && number.abs() < EXACT_MAX => (number as i64).into(),
            _ => value,
        },
    }
}

fn explain(error: &serde_path_to_error::Error<serde_json::Error>, own: &Own<'_>) -> Error {
    let place = error.path().to_string();
    match own.iter().find(|(field, _)| field.name == place) {
        Some((field, Entry { name, value, .. })) => match field.expected(value) {
            Some(what) => Error::Malformed(format!("{name}: is {value}; expected {what}")),
            None => malformed(name, error.inner()),
        },
        None if error.path().iter().next().is_none() => malformed("the request", error.inner()),
        None => malformed(&place, error.inner()),
    }
}

fn malformed(place: &str, cause: &serde_json::Error) -> Error {
    // The generated enums repeat that word.
    let cause = cause.to_string().replace("expected expected", "expected");
    let cause = String::from_iter(cause.chars().filter(|c| !c.is_control()).take(CAUSE_CHARS_MAX));
    Error::Malformed(format!("{}: {cause}", shorten(place).escape_debug()))
}

/// Shows a path as in `instances[3].ttl`.
fn place(path: &serde_ignored::Path<'_>) -> String {
    use serde_ignored::Path;
    match path {
        Path::Root => String::new(),
        Path::Map { parent: Path::Root, key } => key.clone(),
        Path::Map { parent, key } => format!("{}.{}", place(parent), shorten(key).escape_debug()),
        Path::Seq { parent, index } => format!("{}[{index}]", place(parent)),
        Path::Some { parent } | Path::NewtypeStruct { parent } | Path::NewtypeVariant { parent } => {
            place(parent)
        }
    }
}

/// Warns about the `unknown` fields of nested objects. Fails instead if ignoring one could change a write.
fn check_nested(unknown: Vec<String>, context: &Context) -> Result<(), Error> {
    for field in unknown {
        if KEY_WRITES.iter().any(|list| field.starts_with(list)) {
            return Err(Error::Invalid {
                field,
                why: "is not a field of this write; correct or remove it".to_owned(),
            });
        }
        context.warn(|| format!("{field}: unknown field was ignored"));
    }
    Ok(())
}
