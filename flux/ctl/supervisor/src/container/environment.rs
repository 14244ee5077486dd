//! Hands variables to a container. Every user can read the engine's arguments, and its environment configures it, so they
//! go into a private file. Only what the engine's file format cannot hold goes through the environment.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;

use flux_input::file::{self, Streams};
use tempfile::NamedTempFile;

use crate::settings::launch::Launch;
use crate::settings::variables::Variables;
use crate::settings::words::Words;

/// The engines fail on a line of 64 KiB.
const LINE_BYTES_MAX: usize = 60_000;

const ENV_FLAG: [&str; 2] = ["--env", "-e"];

#[derive(Default)]
pub(super) struct Environment {
    pub file: Option<NamedTempFile>,
    /// For the environment of the engine's command.
    pub exported: Vec<(String, String)>,
}

impl Environment {
    pub fn new(words: &Words, launch: &Launch, variables: &Variables) -> io::Result<Environment> {
        let (mut environment, mut text) = (Environment::default(), String::new());
        for (name, value) in variables.pairs() {
            // The engine's `--env NAME` would unset a variable that only the file has.
            let is_requested = words.values(&ENV_FLAG).any(|word| word == name);
            if is_requested || value.contains(['\n', '\r']) || name.len() + value.len() > LINE_BYTES_MAX {
                environment.exported.push((name.to_owned(), value.to_owned()));
            } else {
                text.extend([name, "=", value, "\n"]);
            }
        }
        if !text.is_empty() {
            // These are in memory, and systemd empties them also after a kill.
            let places =
                ["RUNTIME_DIRECTORY", "XDG_RUNTIME_DIR"].into_iter().filter_map(|it| launch.variable(it));
            let file = places
                .map(PathBuf::from)
                .filter(|it| it.is_absolute())
                .find_map(|it| NamedTempFile::new_in(it).ok());
            environment.file.insert(file.map_or_else(NamedTempFile::new, Ok)?).write_all(text.as_bytes())?;
        }
        Ok(environment)
    }

    pub fn flags(&self) -> impl Iterator<Item = OsString> {
        let file = self.file.iter().flat_map(|file| ["--env-file".into(), file.path().into()]);
        file.chain(self.exported.iter().flat_map(|(name, _)| ["--env".into(), name.into()]))
    }
}

/// Returns the variables that the engine's flags set. Fails if one has another value in `own`.
pub(crate) fn engine_variables(
    words: &Words,
    launch: &Launch,
    own: &Variables,
) -> Result<Vec<(String, String)>, String> {
    // The engine reports a file that cannot be read.
    let read = |name| file::read(&launch.directory().unwrap_or_default().join(name), 1, Streams::Refuse).ok();
    let files: Vec<_> =
        words.values(&["--env-file"]).filter_map(read).map(|it| file::text_lossy(&it)).collect();
    let lines = files.iter().flat_map(|text| text.lines()).map(str::trim_start);
    let set: BTreeMap<&str, &str> = (lines
        .filter(|line| !line.starts_with('#'))
        .chain(words.values(&ENV_FLAG)))
    .filter_map(|line| line.split_once('=').or_else(|| Some((line, launch.variable(line)?.to_str()?))))
    .collect();
    match own.pairs().find(|(name, value)| set.get(name).is_some_and(|other| other != value)) {
        Some((name, _)) => {
            Err(format!("the variable {name} has another value in the engine's flags after `--`; remove one"))
        }
        None => Ok(set.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()),
    }
}
