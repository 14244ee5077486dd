//! Reads text as a size or a boolean, and recognises a reference to a variable.

use serde::de::{Deserialize, Deserializer, Error};

/// A number of bytes: an integer, or a size with a unit, such as `64KiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByteSize(pub usize);

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = serde_saphyr::from_str(&text)
            .or_else(|_| flux_input::size::parse(&text))
            .map_err(Error::custom)?;
        usize::try_from(bytes).map(ByteSize).map_err(Error::custom)
    }
}

/// Parses a boolean, in any of the spellings of YAML 1.1.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => Err(format!("expected true or false, not {text:?}")),
    }
}

/// Whether `text` contains a reference to an environment variable, such as `${NAME}`.
pub fn has_variable(text: &str) -> bool {
    text.split("${")
        .skip(1)
        .any(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic()) && rest.contains('}'))
}
