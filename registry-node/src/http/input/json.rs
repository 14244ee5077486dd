//! Splits a JSON body into its fields.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{Entry, Error, Source, Value, quote};

/// Characters of the body to show on each side of a syntax error.
const EXCERPT_CHARS: usize = 20;

/// Appends the members of a JSON object to `entries`, including those with a repeated name.
pub fn parse_object<'a>(text: &'a str, entries: &mut Vec<Entry<'a>>) -> Result<(), Error> {
    let start = text.trim();
    if !start.starts_with('{') {
        let found = match start.as_bytes() {
            [] => "is empty".to_owned(),
            [b'[', ..] => "is a list".to_owned(),
            [b'"', b'{', ..] | [b'\'', b'{', ..] => "is enclosed in quotes".to_owned(),
            _ => format!("is {}", quote(start)),
        };
        let fix = r#"send one JSON object, in the form {"name":"value"}"#;
        return Err(Error::Malformed(format!("the request body {found}; {fix}")));
    }
    let mut parser = serde_json::Deserializer::from_str(text);
    let parsed = parser.deserialize_map(Members(entries)).and_then(|()| parser.end());
    parsed.map_err(|error| syntax_error(text, &error))
}

/// Returns the items of a JSON list.
pub fn parse_list(text: &str) -> Result<Vec<Value<'_>>, Error> {
    let items: Vec<&RawValue> = serde_json::from_str(text).map_err(|error| syntax_error(text, &error))?;
    Ok(items.into_iter().map(value).collect())
}

fn value(raw: &RawValue) -> Value<'_> {
    let text = raw.get();
    match text.as_bytes() {
        [b'"', .., b'"'] if !text.contains('\\') => Value::Text(Cow::Borrowed(&text[1..text.len() - 1])),
        [b'"', ..] => match serde_json::from_str(text) {
            Ok(decoded) => Value::Text(Cow::Owned(decoded)),
            Err(_) => Value::BrokenText(text),
        },
        [b'[', ..] => Value::List(text),
        [b'{', ..] => Value::Object(text),
        b"null" => Value::Null,
        _ => Value::Literal(text),
    }
}

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

struct Members<'a, 'b>(&'b mut Vec<Entry<'a>>);

impl<'a> Visitor<'a> for Members<'a, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((Name(name), raw)) = map.next_entry::<Name<'a>, &'a RawValue>()? {
            self.0.push(Entry::new(name, value(raw), Source::Body));
        }
        Ok(())
    }
}

/// Describes a syntax error by its position, the surrounding text and the likely cause.
fn syntax_error(text: &str, error: &serde_json::Error) -> Error {
    let line_start: usize =
        text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let at = text.floor_char_boundary((line_start + error.column()).saturating_sub(1));
    let (before, after) = text.split_at(at);
    let start = before.char_indices().rev().nth(EXCERPT_CHARS).map_or(0, |(start, _)| start);
    let excerpt: String = before[start..].chars().chain(after.chars().take(EXCERPT_CHARS)).collect();
    let message = error.to_string();
    let fix = match after.chars().next() {
        _ if error.is_eof() => "it ends too early; close every string, list and object",
        _ if message.starts_with("trailing characters") => "send only one object, with nothing after it",
        _ if message.starts_with("control character") => r"write a line break or tab in a string as \n or \t",
        _ if message.contains("escape") => r"write a backslash in a string as \\",
        _ if message.starts_with("invalid number") => {
            "write a number without leading zeros, or put it in quotes"
        }
        Some('}' | ']') if before.trim_end().ends_with(',') => "remove the comma before the closing bracket",
        Some('}' | ']' | ',') if before.trim_end().ends_with(':') => "the value is missing",
        Some('/' | '#') => "remove the comment",
        Some('\'' | '\u{201c}' | '\u{201d}' | '\u{201e}' | '\u{2018}') => "use straight double quotes",
        Some(space) if space.is_whitespace() && !space.is_ascii() => {
            "replace the special space with a plain one"
        }
        _ if message.starts_with("expected `,`") => {
            "separate values with commas, and put text in double quotes"
        }
        _ if message.starts_with("expected `:`") => "put a colon between the name and the value",
        _ => "put names and text in double quotes, and write true, false and null in lower case",
    };
    Error::Malformed(format!(
        "the request body is not valid JSON at line {}, column {}, near {}: {fix}",
        error.line(),
        error.column(),
        quote(excerpt.trim())
    ))
}
