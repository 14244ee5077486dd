//! Finding and reading the files of a run.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use crate::history::Error;

/// Returns the files in `dir` with the given prefix and suffix, sorted, each with the rest of its name. A missing
/// directory has no files.
pub(crate) fn named(dir: &Path, begins: &str, ends: &str) -> Result<Vec<(String, PathBuf)>, Error> {
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    if !dir.is_dir() {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for entry in dir.read_dir()? {
        let path = entry?.path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if let Some(between) = name.strip_prefix(begins).and_then(|rest| rest.strip_suffix(ends)) {
            found.push((between.to_owned(), path));
        }
    }
    found.sort();
    Ok(found)
}

/// Opens a file for buffered reading.
pub(crate) fn open(path: &Path) -> Result<BufReader<File>, Error> {
    Ok(BufReader::new(File::open(path)?))
}

/// Parses each line as JSON. An error names `source` and the line.
pub(crate) fn json_lines<T: DeserializeOwned>(source: &str, from: impl BufRead) -> Result<Vec<T>, Error> {
    from.lines().enumerate().map(|(at, line)| json(source, at, &line?)).collect()
}

/// Parses the line with zero-based number `at` as JSON.
pub(crate) fn json<T: DeserializeOwned>(source: &str, at: usize, line: &str) -> Result<T, Error> {
    serde_json::from_str(line)
        .map_err(|error| Error::Line { line: at + 1, why: format!("{source}: {error}") })
}
