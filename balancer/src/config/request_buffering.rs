//! The key `requestBuffering`: the limits that all buffered request bodies share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use flux_config::yaml::ByteSize;
use serde::Deserialize;

use super::error::{Error, positive, within};
use super::paths;
use super::values::GoDuration;

/// The keys of `requestBuffering`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct RequestBufferingFile {
    /// Existing directory for the files of large bodies. Default: `stateDir` if it is set, or else `/var/tmp`.
    pub dir: Option<PathBuf>,
    /// Size of all buffered bodies together. Default: `1GiB`.
    pub max_total_bytes: Option<ByteSize>,
    /// Longest time for which one body is buffered. Default: `10m`.
    pub timeout: Option<GoDuration>,
}

/// The validated settings of request buffering.
#[derive(Clone, Debug)]
pub struct RequestBuffering {
    /// The directory for the files.
    pub dir: PathBuf,
    /// The size of all bodies together, in memory and in files.
    pub total_bytes_max: u64,
    /// The longest time to receive one body.
    pub timeout: Duration,
}

impl Default for RequestBuffering {
    fn default() -> RequestBuffering {
        RequestBuffering {
            // Many systems keep `/tmp` in memory.
            dir: "/var/tmp".into(),
            // A small server shares its disk with a registry node and a database.
            total_bytes_max: 1 << 30,
            // Enough for 100 MiB at 1.5 Mbit/s.
            timeout: Duration::from_secs(600),
        }
    }
}

/// Validates `keys`, which are from the file `origin`.
pub(super) fn resolve(
    keys: RequestBufferingFile,
    state_dir: Option<&Path>,
    origin: &str,
) -> Result<RequestBuffering, Error> {
    let mut settings = RequestBuffering::default();
    if let Some(dir) = keys.dir {
        settings.dir = paths::existing(dir, origin);
        if !settings.dir.is_dir() {
            let message = format!("requestBuffering.dir: {:?} is not a directory; create it", settings.dir);
            return Err(Error::Value(message));
        }
    } else if let Some(dir) = state_dir {
        settings.dir = dir.to_owned();
    }
    if let Some(ByteSize(bytes)) = keys.max_total_bytes {
        settings.total_bytes_max = within("requestBuffering.maxTotalBytes", bytes as u64, 1, 1 << 50)?;
    }
    if let Some(timeout) = keys.timeout {
        settings.timeout = positive("requestBuffering.timeout", timeout.0)?;
    }
    Ok(settings)
}
