//! The `compress` key, which a route and the balancer's file both have.

use std::fmt;
use std::sync::Arc;

use flux_config::yaml::{self, ByteSize, List, TextOrBlock};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// The media types that are compressed by default. WOFF fonts and most images are compressed already.
const TYPES: [&str; 15] = [
    "text/*",
    "application/json",
    "application/*+json",
    "application/x-ndjson",
    "application/javascript",
    "application/x-javascript",
    "application/xml",
    "application/*+xml",
    "application/yaml",
    "application/wasm",
    "image/svg+xml",
    "image/x-icon",
    "image/vnd.microsoft.icon",
    "font/otf",
    "font/ttf",
];

/// A content coding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(remote = "Self", rename_all = "lowercase")]
pub enum Encoding {
    /// RFC 8878.
    Zstd,
    /// RFC 1952.
    Gzip,
}

flux_config::any_case!(Encoding);

impl Encoding {
    /// Returns the name in headers and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Encoding::Zstd => "zstd",
            Encoding::Gzip => "gzip",
        }
    }
}

/// Which responses are compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compression {
    /// The codings in order of preference. Empty if compression is off.
    pub encodings: Vec<Encoding>,
    /// A response that is known to be shorter stays as it is.
    pub min_bytes: u64,
    /// Media types in lower case. The subtype may start with `*`.
    types: Vec<String>,
}

impl Default for Compression {
    /// Returns the settings of `compress: true`.
    fn default() -> Compression {
        let types = TYPES.map(str::to_owned).to_vec();
        Compression { encodings: vec![Encoding::Zstd, Encoding::Gzip], min_bytes: 1024, types }
    }
}

impl Compression {
    /// Returns the settings, or `None` if they turn compression off.
    pub fn enabled(self) -> Option<Arc<Compression>> {
        (!self.encodings.is_empty()).then(|| Arc::new(self))
    }

    /// Whether the media type in the `Content-Type` value `content_type` is listed.
    pub fn has_type(&self, content_type: &[u8]) -> bool {
        let essence = content_type.split(|&b| b == b';').next().unwrap_or_default().trim_ascii();
        self.types.iter().any(|listed| match listed.split_once('*') {
            None => essence.eq_ignore_ascii_case(listed.as_bytes()),
            Some((start, end)) => {
                essence.len() > start.len() + end.len()
                    && essence[..start.len()].eq_ignore_ascii_case(start.as_bytes())
                    && essence[essence.len() - end.len()..].eq_ignore_ascii_case(end.as_bytes())
            }
        })
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.encodings.iter().map(|encoding| encoding.name()).collect();
        write!(f, "{} from {} bytes", names.join(" or "), self.min_bytes)
    }
}

/// The block form of `compress`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct CompressKeys {
    /// Any of `zstd` and `gzip`. The first wins if the client likes both equally. Default: `[zstd, gzip]`.
    encodings: Option<List<Encoding>>,
    /// Responses that are known to be shorter are not compressed. Default: `1024`.
    min_bytes: Option<ByteSize>,
    /// Media types, such as `text/html`, `text/*` or `application/*+json`. Default: [text types](#what-is-compressed).
    types: Option<List<String>>,
}

impl CompressKeys {
    fn validate(self) -> Result<Compression, String> {
        let defaults = Compression::default();
        let encodings = self.encodings.map_or(defaults.encodings, Vec::from);
        let types = self.types.map_or(defaults.types, Vec::from);
        if encodings.is_empty() || types.is_empty() {
            return Err(
                "encodings and types cannot be empty; to compress nothing, write compress: false".into()
            );
        }
        Ok(Compression {
            encodings,
            min_bytes: self.min_bytes.map_or(defaults.min_bytes, |size| size.0 as u64),
            types: types.iter().map(|text| media_type(text)).collect::<Result<_, _>>()?,
        })
    }
}

fn media_type(text: &str) -> Result<String, String> {
    let is_name = |name: &str| name.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&b));
    let lower = text.trim().to_ascii_lowercase();
    match lower.split_once('/') {
        Some(("text", "event-stream")) => {
            Err("text/event-stream is never compressed; remove it from types".into())
        }
        Some((kind, sub))
            if !kind.is_empty()
                && !sub.is_empty()
                && is_name(kind)
                && is_name(sub.strip_prefix('*').unwrap_or(sub)) =>
        {
            Ok(lower)
        }
        _ => Err(format!("{text:?} is not a media type; write one like text/html or text/*")),
    }
}

impl<'de> Deserialize<'de> for Compression {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Compression, D::Error> {
        match TextOrBlock::read(deserializer, "true, false, or a block with encodings, minBytes or types")? {
            TextOrBlock::Text(text) => match yaml::boolean(&text) {
                Ok(true) => Ok(Compression::default()),
                Ok(false) => Ok(Compression { encodings: Vec::new(), ..Compression::default() }),
                Err(why) => {
                    Err(Error::custom(format!("{why}; to choose codings, write {{ encodings: [gzip] }}")))
                }
            },
            TextOrBlock::Block(keys) => CompressKeys::validate(keys).map_err(Error::custom),
        }
    }
}
