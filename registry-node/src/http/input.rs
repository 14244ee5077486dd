//! Reads the path parameters, query string and JSON body of a REST request into one typed message.
//!
//! A field may be in the query or in the body, in camelCase or snake_case. Handlers use the reader through the extractors
//! in `api::request`.
//!
//! `json` and `query` split the text into fields, `object` matches them to a message and judges the others, `field`
//! converts each value, `message` fills the message, and `names` finds the field that a misspelt name probably means.

mod field;
mod json;
mod message;
mod names;
mod object;
mod query;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, cell::RefCell, fmt};

use self::object::Object;
pub use self::{
    message::{Both, Fields, NoFields},
    names::resembles,
    query::{has_parameter, reject_parameters},
};

/// Maximum characters of a client's text to repeat in a message.
const QUOTE_CHARS_MAX: usize = 64;

/// The parts of a request that carry fields.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The names and decoded values of the path parameters. Those that the message lacks are skipped.
    pub path: &'a [(&'a str, &'a str)],
    /// The query string, without the question mark.
    pub query: &'a str,
    pub body: Body<'a>,
}

/// A request body and the rules for reading it.
#[derive(Clone, Copy)]
pub enum Body<'a> {
    /// A JSON object.
    Required(&'a [u8]),
    /// A JSON object, a form such as `curl -d reg_rev=7` sends, or nothing.
    Optional(&'a [u8]),
    /// A JSON object, read as the original registry did: a number or boolean is valid text, an empty string is an
    /// absent value, and an unknown field is never an error.
    Legacy(&'a [u8]),
}

/// The reason that a request was rejected. Each text names the field, the value and the fix.
#[derive(Debug, PartialEq, Eq)]
pub enum Error {
    /// The syntax is wrong, or a value has the wrong type.
    Malformed(String),
    /// A field is misspelt, is not supported by the call, or has two different values.
    Invalid { field: String, why: String },
}

/// Reads a request as `T`. Also returns warnings about the fields that were ignored.
pub fn read<T: Fields>(request: Request<'_>) -> (Result<T, Error>, Vec<String>) {
    let context = Context { legacy: matches!(request.body, Body::Legacy(_)), warnings: RefCell::default() };
    (read_with(request, &context), context.warnings.take())
}

fn read_with<T: Fields>(request: Request<'_>, context: &Context) -> Result<T, Error> {
    let (Body::Required(bytes) | Body::Optional(bytes) | Body::Legacy(bytes)) = request.body;
    let text = flux_input::file::text(bytes).map_err(|_| {
        Error::Malformed("the request body is not text; send JSON in UTF-8, without compression".to_owned())
    })?;
    let mut entries = Vec::with_capacity(if text.is_empty() { 4 } else { 16 });
    for (name, value) in request.path {
        entries.push(Entry::new(Cow::Borrowed(name), Value::Text(Cow::Borrowed(value)), Source::Path));
    }
    query::parse(request.query, Source::Query, &mut entries)?;
    match (request.body, text.trim()) {
        (Body::Optional(_), "" | "null") => {}
        // JSON in quotes would be a form with one unknown field, and its conditions would be ignored.
        (Body::Optional(_), form) if !form.trim_start_matches(['"', '\'']).starts_with(['{', '[']) => {
            query::parse(form, Source::Body, &mut entries)?
        }
        _ => json::parse_object(&text, &mut entries)?,
    }
    let mut object = Object::new(entries, T::names(), context);
    let message = T::read(&object.select()?, context)?;
    object.check_unknown_fields()?;
    Ok(message)
}

/// Quotes a client's text for a message, with control characters escaped and a long text shortened.
pub fn quote(text: &str) -> String {
    format!("{:?}", shorten(text))
}

fn shorten(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(QUOTE_CHARS_MAX) {
        Some((end, _)) => Cow::Owned(format!("{}...", &text[..end])),
        None => Cow::Borrowed(text),
    }
}

/// The state shared by all fields of a request.
pub struct Context {
    legacy: bool,
    warnings: RefCell<Vec<String>>,
}

impl Context {
    /// Adds a warning. One more than the limit is kept, so that the response can say that some were omitted.
    fn warn(&self, warning: impl FnOnce() -> String) {
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() <= super::warnings::WARNINGS_MAX {
            warnings.push(warning());
        }
    }
}

/// A field as the client sent it.
pub struct Entry<'a> {
    name: Cow<'a, str>,
    value: Value<'a>,
    source: Source,
    /// Whether the message has a field with this name.
    known: bool,
}

impl<'a> Entry<'a> {
    fn new(name: Cow<'a, str>, value: Value<'a>, source: Source) -> Entry<'a> {
        Entry { name, value, source, known: false }
    }

    /// Returns the name for a message.
    fn place(&self) -> String {
        shorten(&self.name).escape_debug().to_string()
    }
}

/// The part of the request that a field came from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Path,
    Query,
    Body,
}

impl Source {
    fn name(self) -> &'static str {
        match self {
            Source::Path => "path",
            Source::Query => "query",
            Source::Body => "body",
        }
    }
}

/// A value whose type is not known yet. Numbers stay text, so that no digit is lost to floating point.
pub enum Value<'a> {
    Null,
    /// A query parameter without an equals sign.
    Flag,
    /// A decoded JSON string or parameter value.
    Text(Cow<'a, str>),
    /// A JSON string that contains half of a surrogate pair.
    BrokenText(&'a str),
    /// A JSON number, `true` or `false`.
    Literal(&'a str),
    /// The JSON text of a list.
    List(&'a str),
    /// The JSON text of an object.
    Object(&'a str),
}

impl Value<'_> {
    fn text(&self) -> &str {
        match self {
            Value::Null => "null",
            Value::Flag => "",
            Value::Text(text) => text,
            Value::BrokenText(text) | Value::Literal(text) | Value::List(text) | Value::Object(text) => text,
        }
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            _ if self.text().is_empty() => out.write_str("empty"),
            Value::Text(text) => out.write_str(&quote(text)),
            Value::List(_) => out.write_str("a list"),
            Value::Object(_) => out.write_str("an object"),
            _ => out.write_str(&shorten(self.text())),
        }
    }
}
