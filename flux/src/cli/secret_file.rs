//! Writes a secret to a file that only its owner can read, and that appears only when it is complete.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use super::CliError;

/// A temporary file beside the destination. It is deleted on drop.
pub(super) struct SecretFile {
    file: File,
    temporary: PathBuf,
    destination: PathBuf,
}

impl SecretFile {
    /// Checks that `path` can be written, before the secret exists. `replace` allows an existing file.
    pub(super) fn prepare(path: &Path, replace: bool) -> Result<SecretFile, CliError> {
        let refused = |why: &str, hint: &str| CliError::Refused {
            what: format!("{} {why}", path.display()),
            hint: hint.to_owned(),
        };
        let existing = path.symlink_metadata().ok();
        if path.to_string_lossy().ends_with('/') || existing.as_ref().is_some_and(|found| !found.is_file()) {
            return Err(refused("is not a regular file", "give the path of a file, such as web.token"));
        }
        if existing.is_some() && !replace {
            return Err(refused("already exists", "choose another name, or replace the file with --force"));
        }
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".partial-{}", std::process::id()));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary);
        let file =
            file.map_err(|error| CliError::Other(format!("cannot write {}: {error}", path.display())))?;
        if let Some(old) = existing {
            // When root rotates a token, the service must still be able to read it. Other users cannot change owners.
            let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
        }
        Ok(SecretFile { file, temporary: temporary.into(), destination: path.to_owned() })
    }

    /// Writes `secret` as one line, and moves the file into place.
    pub(super) fn write(mut self, secret: &str) -> io::Result<()> {
        writeln!(self.file, "{secret}")?;
        self.file.sync_all()?;
        fs::rename(&self.temporary, &self.destination)?;
        let dir = self.destination.parent().filter(|dir| !dir.as_os_str().is_empty());
        File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for SecretFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.temporary); // fails harmlessly if the file was renamed
    }
}
