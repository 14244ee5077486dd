//! Private directories, and the ends of logs.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

/// Lines of a log shown with an error.
const TAIL_LINES: usize = 12;
/// Bytes read from the end of a log to find those lines.
const TAIL_BYTES: u64 = 16 << 10;

/// Creates a directory that only the current user can access.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))
}

/// Returns the last lines of a log, indented.
pub(crate) fn log_tail(log: &Path) -> String {
    let read = || {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(io::SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        io::Result::Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let text = read().unwrap_or_else(|error| format!("(unreadable: {error})"));
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(TAIL_LINES)..];
    if last.is_empty() { "    (empty)".into() } else { format!("    {}", last.join("\n    ")) }
}
