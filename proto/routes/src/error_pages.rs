//! The `errorPages` key, which a route and the balancer's file both have.

use std::path::PathBuf;

use flux_config::yaml::{self, List, TextOrBlock};
use serde::de::Error;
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
    pub backend_statuses: List<u16>,
}

impl<'de> Deserialize<'de> for ErrorPagesFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ErrorPagesFile, D::Error> {
        let expected = "a directory, true, false, or a block with dir or backendStatuses";
        let keys = match TextOrBlock::read(deserializer, expected)? {
            TextOrBlock::Text(text) => match yaml::boolean(&text) {
                Ok(false) => return Ok(ErrorPagesFile::Off),
                Ok(true) => ErrorPagesKeys::default(),
                Err(_) => ErrorPagesKeys { dir: Some(text.into()), ..ErrorPagesKeys::default() },
            },
            TextOrBlock::Block(keys) => keys,
        };
        match keys.backend_statuses.iter().find(|status| !(400..600).contains(*status)) {
            Some(status) => {
                Err(Error::custom(format!("backendStatuses must be from 400 to 599, not {status}")))
            }
            None => Ok(ErrorPagesFile::On(keys)),
        }
    }
}
