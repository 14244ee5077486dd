//! Gives a value the JSON type that its place in a message needs.
//!
//! A query has only text, and a body may spell a number, a boolean or an enum in several ways. The type of a place is
//! found by deserializing a message that has only that value.

use std::{collections::BTreeMap, fmt};

use serde_json::{Value as Json, json};

use super::{
    Context, Error, Value,
    json::{parse_list, parse_object},
    shorten,
};

/// Maximum lists and objects around a value. Each level parses its contents again.
const DEPTH_MAX: usize = 16;

/// Maximum characters of a library's message, which may quote the client's text.
const CAUSE_CHARS_MAX: usize = 200;

/// Every whole number below this has an exact form in floating point.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// A place in a message, such as `instances[3].port`.
pub enum Field<'a> {
    /// A field of the message itself.
    Top {
        name: &'static str,
        /// The name as the client wrote it.
        spelling: &'a str,
        /// Fails unless an object is a valid message.
        validate: fn(Json) -> serde_json::Result<()>,
    },
    Member(&'a Field<'a>, &'a str),
    Item(&'a Field<'a>, usize),
}

impl Field<'_> {
    /// Returns `value` in the type of this field. Nulls are left out, because protobuf cannot represent them.
    pub fn convert(&self, value: &Value<'_>, context: &Context) -> Result<Json, Error> {
        let plain = match value {
            Value::Text(_) | Value::Flag => Ok(value.text().into()),
            Value::List(_) => Ok(json!([])),
            Value::Object(_) => Ok(json!({})),
            _ => serde_json::from_str(value.text()).map(whole),
        };
        match (plain.and_then(|plain| self.validate(plain.clone()).map(|()| plain)), value) {
            (Ok(_), Value::List(_) | Value::Object(_)) if self.depth() == DEPTH_MAX => {
                Err(Error::Malformed(format!("{self}: is nested more than {DEPTH_MAX} levels deep")))
            }
            (Ok(_), Value::List(text)) => self.items(text, context),
            (Ok(_), Value::Object(text)) => self.members(text, context),
            (Ok(plain), _) => Ok(plain),
            (Err(error), _) => self.respell(value, context).ok_or_else(|| match self.expected(value) {
                Some(what) => Error::Malformed(format!("{self}: is {value}; expected {what}")),
                None => malformed(self, &error),
            }),
        }
    }

    fn items(&self, text: &str, context: &Context) -> Result<Json, Error> {
        let mut items = Vec::new();
        for (index, value) in parse_list(text)?.iter().enumerate() {
            let field = Field::Item(self, index);
            match value {
                Value::Null => context.warn(|| format!("{field}: is null and was left out")),
                _ => items.push(field.convert(value, context)?),
            }
        }
        Ok(items.into())
    }

    fn members(&self, text: &str, context: &Context) -> Result<Json, Error> {
        let mut entries = Vec::new();
        parse_object(text, &mut entries)?;
        let mut members = BTreeMap::new();
        for entry in &entries {
            let field = Field::Member(self, &entry.name);
            if matches!(entry.value, Value::Null) {
                // Unlike a map, a message ignores the value of an unknown name, and null is its usual way to omit a field.
                if !Field::Member(self, "").accepts(json!([[]])) {
                    context.warn(|| format!("{field}: is null and was left out"));
                }
                continue;
            }
            let value = field.convert(&entry.value, context)?;
            let (first, first_value) = members.entry(&*entry.name).or_insert_with(|| (entry, value.clone()));
            if *first_value != value {
                let why = format!("is both {} and {}; send only one value", first.value, entry.value);
                return Err(Error::Invalid { field: field.to_string(), why });
            }
        }
        Ok(members.into_iter().map(|(name, (_, value))| (name, value)).collect())
    }

    /// Reads a value that the field does not accept as it was written.
    fn respell(&self, value: &Value<'_>, context: &Context) -> Option<Json> {
        let text = value.text().trim();
        let respelled = match value {
            _ if self.accepts(true) => boolean(value)?.into(),
            // A number, or an enum, whose names are in upper case.
            Value::Text(_) if self.accepts(0) => number(text).unwrap_or_else(|| text.to_uppercase().into()),
            Value::Literal(_) if context.legacy => text.into(),
            _ => return None,
        };
        self.accepts(respelled.clone()).then_some(respelled)
    }

    /// Describes what the field needs instead of `value`, unless the library does that well.
    fn expected(&self, value: &Value<'_>) -> Option<String> {
        let is_time = ["_ms", "Ms"].iter().any(|end| self.to_string().ends_with(end));
        Some(match value {
            Value::BrokenText(_) => "valid Unicode, without half of a surrogate pair".to_owned(),
            _ if self.accepts(true) => "true or false".to_owned(),
            _ if self.accepts(1_000) => match number(value.text().trim()) {
                Some(number) if number.is_u64() => "a smaller number",
                Some(_) => "a number that is not negative",
                None if value.text().trim().parse().is_ok_and(|it: f64| it >= u64::MAX as f64) => {
                    "a smaller number"
                }
                None if is_time => "a whole number of milliseconds, such as 30000",
                None => "a whole number, without a unit or separators",
            }
            .to_owned(),
            Value::Literal(text) if self.accepts("") => format!("a string: write \"{}\"", shorten(text)),
            Value::Text(_) if self.accepts("") => "base64".to_owned(),
            _ if self.accepts("") => "a string".to_owned(),
            Value::Text(_) if self.accepts(json!([])) => format!("a JSON list, such as [{value}]"),
            _ if self.accepts(json!({})) => r#"a JSON object, in the form {"name":"value"}"#.to_owned(),
            _ => return None,
        })
    }

    fn accepts(&self, value: impl Into<Json>) -> bool {
        self.validate(value.into()).is_ok()
    }

    fn validate(&self, value: Json) -> serde_json::Result<()> {
        match *self {
            Field::Top { name, validate, .. } => validate(Json::from_iter([(name, value)])),
            Field::Member(parent, name) => parent.validate(Json::from_iter([(name, value)])),
            Field::Item(parent, _) => parent.validate(Json::Array(vec![value])),
        }
    }

    fn depth(&self) -> usize {
        match self {
            Field::Top { .. } => 0,
            Field::Member(parent, _) | Field::Item(parent, _) => parent.depth() + 1,
        }
    }
}

impl fmt::Display for Field<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Field::Top { spelling, .. } => out.write_str(spelling),
            Field::Member(parent, name) => write!(out, "{parent}.{}", shorten(name).escape_debug()),
            Field::Item(parent, index) => write!(out, "{parent}[{index}]"),
        }
    }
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
    parsed.ok().map(whole).filter(|number| !number.is_f64() && !is_ambiguous)
}

/// Makes an integer of a whole number such as `6e4`.
fn whole(value: Json) -> Json {
    match value.as_f64() {
        Some(number) if number.fract() == 0.0 && number.abs() < EXACT_MAX => (number as i64).into(),
        _ => value,
    }
}

/// Returns an error in the library's words.
pub fn malformed(place: impl fmt::Display, cause: &serde_json::Error) -> Error {
    // The generated enums repeat that word.
    let cause = cause.to_string().replace("expected expected", "expected");
    let cause = String::from_iter(cause.chars().filter(|c| !c.is_control()).take(CAUSE_CHARS_MAX));
    Error::Malformed(format!("{place}: {cause}"))
}
