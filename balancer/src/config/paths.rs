//! Resolves relative paths in the configuration file: in the working directory first, then beside the file.

use std::path::{Path, PathBuf};

/// Returns `path` if it exists in the working directory, or else the path beside `config_file` if that exists.
pub fn existing(path: PathBuf, config_file: &str) -> PathBuf {
    choose(path, config_file, Path::exists)
}

/// Like [`existing`], for a file that is created if necessary. Its directory decides, so that rotating a log does not
/// move it.
pub fn output(path: PathBuf, config_file: &str) -> PathBuf {
    choose(path, config_file, |path| {
        path.parent().is_none_or(|dir| dir.as_os_str().is_empty() || dir.exists())
    })
}

fn choose(path: PathBuf, config_file: &str, is_usable: fn(&Path) -> bool) -> PathBuf {
    let beside = Path::new(config_file).parent().map(|directory| directory.join(&path));
    beside.filter(|beside| !is_usable(&path) && is_usable(beside)).unwrap_or(path)
}
