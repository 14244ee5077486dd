//! Writes one tree of elements as Eureka's JSON or XML.

use std::{fmt::Display, io::Write};

/// The encoding of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// JSON, for clients that ask for it.
    Json,
    /// XML, the default.
    Xml,
}

impl Format {
    /// Chooses the format from the values of the `Accept` header. Like Eureka, it looks only for the word `json`.
    pub fn accepted<'a>(mut accept: impl Iterator<Item = &'a [u8]>) -> Format {
        let has_json = |value: &[u8]| value.windows(4).any(|word| word.eq_ignore_ascii_case(b"json"));
        if accept.any(has_json) { Format::Json } else { Format::Xml }
    }

    /// Returns the `Content-Type` of a response.
    pub fn content_type(self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Xml => "application/xml; charset=utf-8",
        }
    }
}

/// A document in progress. Names must be valid XML names, except in [`Writer::pair`].
pub struct Writer {
    pub format: Format,
    out: Vec<u8>,
}

impl Writer {
    /// Returns a document whose root element has the content that `content` writes.
    pub fn document(format: Format, root: &str, content: impl FnOnce(&mut Writer)) -> Vec<u8> {
        let mut writer = Writer { format, out: Vec::new() };
        match format {
            Format::Json => writer.braces(|writer| writer.object(root, content)),
            Format::Xml => writer.object(root, content),
        }
        writer.out
    }

    pub fn object(&mut self, name: &str, content: impl FnOnce(&mut Writer)) {
        self.field(name, |writer| match writer.format {
            Format::Json => writer.braces(content),
            Format::Xml => content(writer),
        });
    }

    /// Writes an object with one attribute, whose value must need no escaping.
    pub fn object_with(&mut self, name: &str, [key, value]: [&str; 2], content: impl FnOnce(&mut Writer)) {
        match self.format {
            Format::Json => self.object(name, |writer| {
                writer.raw(format_args!(r#""@{key}":"{value}""#));
                content(writer);
            }),
            Format::Xml => {
                self.raw(format_args!(r#"<{name} {key}="{value}">"#));
                content(self);
                self.raw(format_args!("</{name}>"));
            }
        }
    }

    /// Writes an array of objects in JSON, also for one item or none, and repeated elements in XML.
    pub fn list<T>(&mut self, name: &str, items: impl IntoIterator<Item = T>, item: impl Fn(&mut Writer, T)) {
        match self.format {
            Format::Json => self.field(name, |writer| {
                writer.out.push(b'[');
                for value in items {
                    writer.comma();
                    writer.braces(|writer| item(writer, value));
                }
                writer.out.push(b']');
            }),
            Format::Xml => items.into_iter().for_each(|value| self.field(name, |writer| item(writer, value))),
        }
    }

    pub fn text(&mut self, name: &str, value: &str) {
        self.field(name, |writer| writer.string(value));
    }

    pub fn number(&mut self, name: &str, value: u64) {
        self.field(name, |writer| writer.raw(value));
    }

    /// Writes a port. The number comes first in JSON, as it does in Eureka's.
    pub fn port(&mut self, name: &str, number: u64, enabled: bool) {
        match self.format {
            Format::Json => {
                self.field(name, |writer| {
                    writer.raw(format_args!(r#"{{"$":{number},"@enabled":"{enabled}"}}"#))
                });
            }
            Format::Xml => self.raw(format_args!(r#"<{name} enabled="{enabled}">{number}</{name}>"#)),
        }
    }

    /// Writes a metadata pair, unless its key would make the whole document unreadable.
    pub fn pair(&mut self, key: &str, value: &str) {
        let is_safe = match self.format {
            Format::Json => key != "@class",
            // A colon would be an undeclared namespace, and parsers disagree about other alphabets.
            Format::Xml => {
                key.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
                    && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
            }
        };
        if is_safe {
            self.text(key, value);
        }
    }

    fn field(&mut self, name: &str, value: impl FnOnce(&mut Writer)) {
        match self.format {
            Format::Json => {
                self.comma();
                self.string(name);
                self.out.push(b':');
                value(self);
            }
            Format::Xml => {
                self.raw(format_args!("<{name}>"));
                value(self);
                self.raw(format_args!("</{name}>"));
            }
        }
    }

    fn braces(&mut self, content: impl FnOnce(&mut Writer)) {
        self.out.push(b'{');
        content(self);
        self.out.push(b'}');
    }

    /// No JSON value ends with an opening bracket, so the last byte shows whether this is the first item.
    fn comma(&mut self) {
        if !matches!(self.out.last(), Some(b'{' | b'[')) {
            self.out.push(b',');
        }
    }

    fn string(&mut self, text: &str) {
        if self.format == Format::Json {
            return serde_json::to_writer(&mut self.out, text).expect("writing to memory cannot fail");
        }
        for character in text.chars() {
            let mut buffer = [0; 4];
            let escaped = match character {
                '<' => "&lt;",
                '>' => "&gt;",
                '&' => "&amp;",
                '\r' => "&#13;",
                // XML 1.0 cannot represent these, even as references.
                '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}' => "\u{fffd}",
                _ => character.encode_utf8(&mut buffer),
            };
            self.out.extend_from_slice(escaped.as_bytes());
        }
    }

    fn raw(&mut self, value: impl Display) {
        write!(self.out, "{value}").expect("writing to memory cannot fail");
    }
}
