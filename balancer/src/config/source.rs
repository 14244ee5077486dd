//! Loads the configuration from its source: the command line and an optional file.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::Config;
use super::args::{Args, Command, Flags};
use super::error::Error;
use super::file::{load, parse};
use super::resolve::resolve;

/// The file that is read, if it exists, when `--config` is not given.
const FILE_DEFAULT: &str = "config.yaml";

/// A file's modification time, size and inode. A different stamp means that the file has changed.
pub type FileStamp = (SystemTime, u64, u64);

/// The action that the command line requests.
pub enum Task {
    /// Run the balancer with this configuration.
    Run(Box<Loaded>),
    /// Report that the file is valid, and print the effective configuration.
    Checked(PathBuf, Box<Config>),
}

/// A validated configuration, with the information needed to reload it.
#[derive(Debug)]
pub struct Loaded {
    /// The effective configuration.
    pub config: Config,
    pub(crate) source: Source,
    pub(crate) text: String,
    pub(crate) stamp: Option<FileStamp>,
}

/// The flags and the file that a configuration is read from.
#[derive(Clone, Debug)]
pub struct Source {
    flags: Flags,
    file: Option<PathBuf>,
}

impl Args {
    /// Reads and validates the configuration that the arguments refer to.
    pub fn task(self) -> Result<Task, Error> {
        match self.command {
            Some(Command::Check { file }) => {
                let config = resolve(Flags::default(), load(&file)?)?;
                Ok(Task::Checked(file, Box::new(config)))
            }
            None => {
                let default = || Path::new(FILE_DEFAULT).exists().then(|| PathBuf::from(FILE_DEFAULT));
                let file = self.flags.config.clone().or_else(default);
                Source { flags: self.flags, file }.load().map(|loaded| Task::Run(Box::new(loaded)))
            }
        }
    }
}

impl Source {
    /// Reads and validates the configuration.
    pub fn load(self) -> Result<Loaded, Error> {
        // Take the stamp first, so that a change during the read triggers a reload.
        let stamp = self.stamp();
        let text = self.read()?;
        Ok(Loaded { config: self.resolve(&text)?, source: self, text, stamp })
    }

    /// Returns the contents of the file, or an empty string if no file is configured.
    pub(crate) fn read(&self) -> Result<String, Error> {
        let Some(path) = &self.file else { return Ok(String::new()) };
        let name = path.display().to_string();
        std::fs::read_to_string(path).map_err(|e| Error::Read { path: name, reason: e.to_string() })
    }

    /// Parses `text` as the contents of the file, and combines it with the flags.
    pub(crate) fn resolve(&self, text: &str) -> Result<Config, Error> {
        let name = self.file.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        resolve(self.flags.clone(), parse(&name, text)?)
    }

    /// Returns the file's current stamp, or `None` if there is no file.
    pub(crate) fn stamp(&self) -> Option<FileStamp> {
        let meta = std::fs::metadata(self.file.as_ref()?).ok()?;
        Some((meta.modified().ok()?, meta.len(), meta.ino()))
    }
}
