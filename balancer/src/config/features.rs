//! The top-level keys for the optional features of routes.

use flux_routes::compression::Compression;

use super::error::Error;
use super::file::File;
use super::policies;
use crate::route::Features;

/// Validates the keys, and reads the files that they name.
pub(super) fn resolve(file: &mut File, warnings: &mut Vec<String>) -> Result<Features, Error> {
    Ok(Features {
        policies: policies::resolve(file.policies.take().unwrap_or_default(), &file.origin, warnings)?,
        body_bytes_max: file.max_body_bytes.map(|limit| limit.0),
        compression: file.compress.take().and_then(Compression::enabled),
    })
}
