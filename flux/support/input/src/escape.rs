//! Escapes users' text for terminals and logs.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Returns whether a character can move the cursor, change a terminal's state or reorder the text around it.
pub fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control and bidirectional characters, as `\n` or `\u{1b}`.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, |c, out| out.extend(c.escape_default()))
}

/// Like [`printable`], but keeps line feeds and tabs.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    escape(text, |c, out| match c {
        '\n' | '\t' => out.push(c),
        _ => out.extend(c.escape_default()),
    })
}

/// Escapes the same characters in JSON, which leaves its value unchanged.
pub fn printable_json(json: &str) -> Cow<'_, str> {
    escape(json, |c, out| match c {
        // Valid JSON has these only as white space between its values.
        '\n' | '\r' | '\t' => out.push(c),
        _ => write!(out, "\\u{:04x}", u32::from(c)).expect("writing to a String cannot fail"),
    })
}

fn escape(text: &str, replace: impl Fn(char, &mut String)) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unsafe(c) { replace(c, &mut out) } else { out.push(c) }
    }
    out.into()
}
