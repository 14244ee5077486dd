//! Limits the length of a message that quotes a file.

use std::cmp::Ordering;

/// The number of characters of a value that a message quotes.
const QUOTE_CHARS_MAX: usize = 80;

/// The same limit for a word outside quotes, such as a file path.
const WORD_CHARS_MAX: usize = 200;

/// Maximum length of a message. The longest ordinary message lists all top-level keys.
const MESSAGE_CHARS_MAX: usize = 2000;

/// Keeps a message to one short line, whatever the values in it.
pub fn shorten(message: &str) -> String {
    let (mut short, mut length) = (String::new(), 0);
    let (mut in_quotes, mut is_escaped) = (false, false);
    for c in message.chars() {
        let is_quote = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        in_quotes ^= is_quote;
        length = if is_quote || c == ' ' && !in_quotes { 0 } else { length + 1 };
        match length.cmp(&if in_quotes { QUOTE_CHARS_MAX } else { WORD_CHARS_MAX }) {
            Ordering::Less if flux_input::escape::is_unsafe(c) => short.extend(c.escape_default()),
            Ordering::Less => short.push(c),
            Ordering::Equal => short += "...",
            Ordering::Greater => {}
        }
    }
    short.chars().take(MESSAGE_CHARS_MAX).collect()
}
