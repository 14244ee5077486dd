//! Encodes an access log line as a JSON object into a reused buffer.
//!
//! Client input cannot break out of its string or affect a terminal. Quotes, backslashes, U+2028, U+2029, bidirectional
//! controls and all control characters, including the C1 range from U+0080, are escaped. Invalid UTF-8 becomes U+FFFD.
//!
//! # Why not serde_json
//! It leaves DEL, the C1 controls, U+2028 and U+2029 unescaped, and does not write durations with three fixed decimals. It also takes about twice as long per line.

use std::fmt::Display;
use std::io::Write;
use std::time::{Duration, SystemTime};

/// Appends the fields of a JSON object to a buffer.
pub struct JsonObject<'a> {
    out: &'a mut Vec<u8>,
    first: bool,
}

impl<'a> JsonObject<'a> {
    /// Begins an object at the end of `out`.
    pub fn begin(out: &'a mut Vec<u8>) -> JsonObject<'a> {
        out.push(b'{');
        JsonObject { out, first: true }
    }

    /// Continues an unfinished object that already has a field.
    pub fn resume(out: &'a mut Vec<u8>) -> JsonObject<'a> {
        JsonObject { out, first: false }
    }

    /// Adds an untrusted string, escaped and truncated to `bytes_max` at a character boundary.
    pub fn text(&mut self, name: &str, text: &[u8], bytes_max: usize) -> &mut Self {
        self.name(name);
        self.out.push(b'"');
        escape(truncate(text, bytes_max), self.out);
        self.out.push(b'"');
        self
    }

    /// Adds a string like [`JsonObject::text`], or null.
    pub fn optional_text(&mut self, name: &str, text: Option<&[u8]>, bytes_max: usize) -> &mut Self {
        match text {
            Some(text) => self.text(name, text, bytes_max),
            None => self.null(name),
        }
    }

    /// Adds an integer.
    pub fn number(&mut self, name: &str, number: impl Into<u64>) -> &mut Self {
        self.json(name, itoa::Buffer::new().format(number.into()))
    }

    /// Adds an integer, or null.
    pub fn optional_number(&mut self, name: &str, number: Option<impl Into<u64>>) -> &mut Self {
        match number {
            Some(number) => self.number(name, number),
            None => self.null(name),
        }
    }

    /// Adds null.
    pub fn null(&mut self, name: &str) -> &mut Self {
        self.json(name, "null")
    }

    /// Adds a value that is already encoded as JSON.
    pub fn json(&mut self, name: &str, json: &str) -> &mut Self {
        self.name(name);
        self.out.extend_from_slice(json.as_bytes());
        self
    }

    /// Adds a duration in milliseconds with three decimals, or null.
    pub fn millis(&mut self, name: &str, duration: Option<Duration>) -> &mut Self {
        let Some(duration) = duration else { return self.null(name) };
        self.number(name, duration.as_millis() as u64);
        let digit = |place: u32| b'0' + (duration.subsec_micros() / place % 10) as u8;
        self.out.extend_from_slice(&[b'.', digit(100), digit(10), digit(1)]);
        self
    }

    /// Adds an array. `members` holds its JSON-encoded, comma-separated elements.
    pub fn array(&mut self, name: &str, members: &[u8]) -> &mut Self {
        self.name(name);
        self.out.push(b'[');
        self.out.extend_from_slice(members);
        self.out.push(b']');
        self
    }

    /// Ends the object.
    pub fn end(&mut self) {
        self.out.push(b'}');
    }

    fn name(&mut self, name: &str) {
        if !std::mem::replace(&mut self.first, false) {
            self.out.push(b',');
        }
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
    }
}

/// Caches the formatted timestamp, because under load dozens of lines share a millisecond.
#[derive(Default)]
pub struct TimestampCache {
    unix_ms: Option<u128>,
    json: String,
}

impl TimestampCache {
    /// Returns `now` as a quoted RFC 3339 timestamp with milliseconds. Times before 1970 are clamped to the epoch.
    pub fn at(&mut self, now: SystemTime) -> &str {
        let unix = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        if self.unix_ms.replace(unix.as_millis()) != Some(unix.as_millis()) {
            self.json = format!("\"{}\"", humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + unix));
        }
        &self.json
    }
}

/// Writes `value` at the end of `out`.
pub fn write(out: &mut Vec<u8>, value: impl Display) {
    write!(out, "{value}").expect("writing to a Vec cannot fail");
}

/// Truncates `text` to at most `max` bytes without splitting a UTF-8 character.
pub fn truncate(text: &[u8], max: usize) -> &[u8] {
    if text.len() <= max {
        return text;
    }
    // A character has at most four bytes, and continuation bytes begin with the bits 10.
    let is_continuation = |at: usize| text[at] & 0b1100_0000 == 0b1000_0000;
    let end = (max.saturating_sub(3)..=max).rev().find(|&at| !is_continuation(at)).unwrap_or(max);
    &text[..end]
}

/// Appends `text` as the escaped contents of a JSON string.
fn escape(text: &[u8], out: &mut Vec<u8>) {
    if text.iter().all(|&b| is_plain(b)) {
        return out.extend_from_slice(text);
    }
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' => out.extend_from_slice(&[b'\\', c as u8]),
                c if flux_input::escape::is_unsafe(c) => {
                    write(out, format_args!("\\u{:04x}", c as u32));
                }
                c => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        if !chunk.invalid().is_empty() {
            out.extend_from_slice("\u{fffd}".as_bytes());
        }
    }
}

/// Whether a byte needs no escaping.
fn is_plain(byte: u8) -> bool {
    matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\'
}

#[cfg(test)]
mod tests;
