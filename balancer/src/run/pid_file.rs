//! The pid file, which tells a supervisor which process is the balancer.

use std::path::PathBuf;
use std::{fs, io};

use anyhow::Context;
use flux_input::output::{Destination, Replacement};

/// The file of `--pid-file`. Dropping it removes the file, unless that names another process.
pub struct PidFile(pub PathBuf);

impl PidFile {
    /// Replaces the contents atomically, so that a reader always finds a pid.
    pub fn write(&self, pid: u32) -> anyhow::Result<()> {
        let written = self
            .target()
            .and_then(|file| Replacement::prepare(&file, 0o666)?.commit(format!("{pid}\n").as_bytes()));
        written.with_context(|| {
            format!("cannot write --pid-file {:?}; choose a file in a writable directory", self.0)
        })
    }

    fn target(&self) -> io::Result<PathBuf> {
        match Destination::of(&self.0)? {
            Destination::File(file) => Ok(file),
            _ => Err(io::Error::other("it is not a regular file")),
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Ok(file) = self.target()
            && fs::read_to_string(&file).is_ok_and(|text| text.trim().parse() == Ok(std::process::id()))
        {
            let _ = fs::remove_file(file);
        }
    }
}
