//! The `errorPages` key, which a route and the balancer's file both have.

use std::fmt;
use std::path::PathBuf;

use flux_config::yaml;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// A value of `errorPages`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorPagesFile {
    /// Errors are plain text.
    Off,
    /// Browsers get pages.
    On(ErrorPagesKeys),
}

impl ErrorPagesFile {
    /// Returns the directory, if there is one.
    pub fn dir(&self) -> Option<&PathBuf> {
        match self {
            ErrorPagesFile::Off => None,
            ErrorPagesFile::On(keys) => keys.dir.as_ref(),
        }
    }
}

/// The block form of `errorPages`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ErrorPagesKeys {
    /// Directory with files such as `404.html` and `5xx.html`. Default: only the built-in page.
    pub dir: Option<PathBuf>,
    /// Statuses, from 400 to 599, for which a backend's own response is replaced too. Default: none.
    #[serde(default)]
    pub backend_statuses: Vec<u16>,
}

impl<'de> Deserialize<'de> for ErrorPagesFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ErrorPagesFile, D::Error> {
        struct PagesVisitor;

        impl<'de> Visitor<'de> for PagesVisitor {
            type Value = ErrorPagesFile;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a directory, true, false, or a block with dir or backendStatuses")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<ErrorPagesFile, E> {
                Ok(match yaml::boolean(text) {
                    Ok(false) => ErrorPagesFile::Off,
                    Ok(true) => ErrorPagesFile::On(ErrorPagesKeys::default()),
                    Err(_) => {
                        ErrorPagesFile::On(ErrorPagesKeys { dir: Some(text.into()), ..Default::default() })
                    }
                })
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<ErrorPagesFile, A::Error> {
                let keys = ErrorPagesKeys::deserialize(MapAccessDeserializer::new(map))?;
                match keys.backend_statuses.iter().find(|status| !(400..600).contains(*status)) {
                    Some(status) => Err(A::Error::custom(format!(
                        "backendStatuses must be from 400 to 599, not {status}"
                    ))),
                    None => Ok(ErrorPagesFile::On(keys)),
                }
            }
        }

        deserializer.deserialize_str(PagesVisitor)
    }
}
