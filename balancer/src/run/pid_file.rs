//! The pid file, which tells a supervisor which process is the balancer.

use std::path::PathBuf;
use std::{fs, io};

use anyhow::Context;

/// The file of `--pid-file`. Dropping it removes the file, unless that names another process.
pub struct PidFile(pub PathBuf);

impl PidFile {
    /// Replaces the contents atomically, so that a reader always finds a pid.
    pub fn write(&self, pid: u32) -> anyhow::Result<()> {
        let temporary = self.0.with_added_extension(format!("{}.new", std::process::id()));
        let written = match fs::metadata(&self.0) {
            // A rename would replace a device such as /dev/null.
            Ok(metadata) if !metadata.is_file() => Err(io::Error::other("it is not a regular file")),
            _ => fs::write(&temporary, format!("{pid}\n")).and_then(|()| fs::rename(&temporary, &self.0)),
        };
        written.inspect_err(|_| drop(fs::remove_file(&temporary))).with_context(|| {
            format!("cannot write --pid-file {:?}; choose a file in a writable directory", self.0)
        })
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if fs::read_to_string(&self.0).is_ok_and(|text| text.trim().parse() == Ok(std::process::id())) {
            let _ = fs::remove_file(&self.0);
        }
    }
}
