//! Calls the library with flux's limits, so that neither quotes nor their absence change the meaning of a value.

use std::cell::RefCell;

use serde::de::DeserializeOwned;
use serde_saphyr::granit_parser::Parser;
use serde_saphyr::{Error, NonFiniteFloatPolicy, Options, Span};

/// Maximum number of keys and values once aliases are expanded. A few nested aliases could otherwise describe billions.
pub const VALUES_MAX: usize = 500_000;

/// Maximum nesting depth. It bounds the recursion, whose frames are large.
pub const DEPTH_MAX: usize = 16;

thread_local! {
    /// The text that is being read. serde has no other way to pass it to a `Deserialize` implementation.
    static TEXT: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Reads the documents of `text` that are not empty.
pub fn all<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, Error> {
    with_text(text, || serde_saphyr::from_multiple_with_options(text, options()))
}

/// Reads the only document of `text`.
pub fn one<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    with_text(text, || serde_saphyr::from_str_with_options(text, options()))
}

/// Removes the quotes around each value that may be a number or a boolean, which the library would otherwise refuse as
/// such. The files that `join` writes and stored routes have them. Every position stays the same.
pub fn without_needless_quotes(text: &str) -> String {
    let may_be_typed = |value: &str| {
        let is_number = value.trim_start_matches(['+', '-', '.']).starts_with(|c: char| c.is_ascii_digit());
        value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte))
            && (is_number || super::boolean(value).is_ok())
    };
    let mut result = text.to_owned();
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        if let (Some((value, _)), Some(range)) = (event.scalar(), span.byte_range())
            && text[range.clone()].starts_with(['"', '\''])
            && range.len() == value.len() + 2
            && may_be_typed(value)
            // A key must keep its quotes.
            && !text[range.end..].trim_start_matches(' ').starts_with(':')
        {
            result.replace_range(range, &format!("{value}  "));
        }
    }
    result
}

/// Returns `json` as YAML, which allows some characters only as escapes.
pub fn of_json(json: &str) -> String {
    let mut yaml = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'..='\u{9f}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                yaml += &format!("\\u{:04x}", u32::from(c))
            }
            _ => yaml.push(c),
        }
    }
    yaml
}

/// Returns a part of the text that is being read.
pub fn spelling(span: Span) -> Option<String> {
    let start = usize::try_from(span.byte_offset()?).ok()?;
    let end = start + usize::try_from(span.byte_len()?).ok()?;
    TEXT.with_borrow(|text| text.get(start..end).map(str::to_owned))
}

fn with_text<R>(text: &str, read: impl FnOnce() -> R) -> R {
    TEXT.set(text.to_owned());
    let result = read();
    TEXT.take();
    result
}

fn options() -> Options {
    serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_depth: DEPTH_MAX,
            max_nodes: VALUES_MAX,
            max_aliases: VALUES_MAX,
            max_merge_keys: VALUES_MAX,
            enforce_alias_anchor_ratio: false,
        },
        // Ignoring a tag such as `!env` or `!include` would turn its argument into the value.
        reject_unsupported_tags: true,
        // Other YAML readers take 010 for an octal number.
        leading_zero_numbers_as_strings: true,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        with_snippet: false,
    }
}
