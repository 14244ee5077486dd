//! What the registry and the participants in barriers share.

/// The feature that a participant declares if it follows the feed, and reports typed causes and notices.
pub const FEED_FEATURE: &str = "feed";

/// Returns the id of a process. `process` and `directory` are random numbers, and the latter is stored in the state directory.
pub fn id(name: &str, process: u64, directory: Option<u32>) -> String {
    match directory {
        Some(directory) => format!("{name}-{process:012x}.{directory:08x}"),
        None => format!("{name}-{process:012x}"),
    }
}

/// Returns the `directory` from which [`id`] was made.
pub fn directory(id: &str) -> Option<u32> {
    let (_, suffix) = id.rsplit_once('-')?;
    let (_, digits) =
        suffix.split_once('.').filter(|(process, digits)| process.len() == 12 && digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok()
}
