//! Loads the configuration from its source: the command line and an optional file.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use flux_input::watch::Files;

use super::Config;
use super::args::{Args, Command, Flags};
use super::error::Error;
use super::file::{File, Sections, parse};
use super::resolve::resolve;
use crate::input_file::{self, Streams};

/// The file that is read, if it exists, when `--config` is not given.
const FILE_DEFAULT: &str = "config.yaml";

/// Maximum size of the file. A thousand routes take about 100 KB.
const FILE_MEBIBYTES_MAX: u64 = 16;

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
    pub(crate) sections: Sections,
    /// The state of the file before it was read.
    pub(crate) files: Files,
    pub(crate) inode: Option<u64>,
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
            Some(Command::Check { file, flags }) => {
                let unread = flags.config.clone().filter(|other| *other != file);
                let mut loaded = Source { flags, file: Some(file.clone()) }.load()?;
                loaded.config.warnings.extend(unread.map(|other| {
    format!("--config (BALANCER_CONFIG) {other:?} is not checked, because the argument names {file:?}")
}));
                Ok(Task::Checked(file, Box::new(loaded.config)))
            }
            None => {
                // A dangling symbolic link is an error, not an absent file.
                let default = || Path::new(FILE_DEFAULT).symlink_metadata().ok().map(|_| FILE_DEFAULT.into());
                let file = self.flags.config.clone().or_else(default);
                let is_misnamed = file.is_none() && Path::new("config.yml").exists();
                let mut loaded = Source { flags: self.flags, file }.load()?;
                if is_misnamed {
                    let warning = "config.yml is not read; rename it to config.yaml, or use --config";
                    loaded.config.warnings.push(warning.to_owned());
                }
                Ok(Task::Run(Box::new(loaded)))
            }
        }
    }
}

impl Source {
    /// Reads and validates the configuration.
    pub fn load(self) -> Result<Loaded, Error> {
        // Record the state first, so that a change during the read triggers a reload.
        let (files, inode) = (Files::new(self.file.clone()), self.inode());
        let text = self.read(Streams::Allow)?;
        let (config, sections) = self.resolve(&text)?;
        Ok(Loaded { config, source: self, text, sections, files, inode })
    }

    /// Returns the path of the file for messages, or an empty string if no file is configured.
    pub(crate) fn name(&self) -> String {
        self.file.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
    }

    /// Returns the contents of the file, or an empty string if no file is configured.
    pub(crate) fn read(&self, streams: Streams) -> Result<String, Error> {
        let Some(path) = &self.file else { return Ok(String::new()) };
        let text =
            input_file::read(path, FILE_MEBIBYTES_MAX, streams).and_then(|bytes| input_file::text(&bytes));
        text.map_err(|e| Error::Read { path: self.name(), reason: e.to_string() })
    }

    /// Parses `text` as the contents of the file, and combines it with the flags.
    pub(crate) fn resolve(&self, text: &str) -> Result<(Config, Sections), Error> {
        let file = if self.file.is_some() { parse(&self.name(), text)? } else { File::default() };
        let sections = file.sections;
        Ok((
            Config { digests: super::digests::of_file(text), ..resolve(self.flags.clone(), file)? },
            sections,
        ))
    }

    /// Returns the file's inode, or `None` if there is no regular file.
    pub(crate) fn inode(&self) -> Option<u64> {
        std::fs::metadata(self.file.as_ref()?).ok().filter(std::fs::Metadata::is_file).map(|file| file.ino())
    }
}
