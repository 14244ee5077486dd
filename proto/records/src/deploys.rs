//! The part of the table `deploys` that clients read. The catalog defines its rows.

use serde::Deserialize;

/// The first byte of a row that continues in JSON.
pub const DEPLOYS_JSON: u8 = 2;

/// Reads the recorded version from a service's row in the table `deploys`. In format 1, the row starts with the format,
/// the version's length (u64, little-endian) and the version.
pub fn recorded_version(row: &[u8]) -> Option<&str> {
    #[derive(Deserialize)]
    struct Versions<'a> {
        current: &'a str,
    }
    if let Some(json) = row.strip_prefix(&[DEPLOYS_JSON]) {
        return serde_json::from_slice::<Versions<'_>>(json).ok().map(|it| it.current);
    }
    let (length, rest) = row.strip_prefix(&[1])?.split_first_chunk()?;
    str::from_utf8(rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?).ok()
}
