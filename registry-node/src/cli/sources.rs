//! Remembers the text and the origin of each argument, so that a configuration file can be layered beneath them.

use std::ffi::OsString;

use clap::{ArgMatches, Command, FromArgMatches, parser::ValueSource};

/// The parser's result before it was converted to typed fields. It defines no argument of its own.
#[derive(Debug, Clone)]
pub struct Sources(ArgMatches);

impl Sources {
    /// Returns where the argument `id` got its value.
    pub fn origin(&self, id: &str) -> Option<ValueSource> {
        self.0.value_source(id)
    }

    /// Returns whether a flag or an environment variable sets the argument `id`.
    pub fn is_explicit(&self, id: &str) -> bool {
        self.origin(id).is_some_and(|origin| origin != ValueSource::DefaultValue)
    }

    /// Returns the values of the argument `id` as they were written, or its default.
    pub fn values(&self, id: &str) -> Vec<OsString> {
        self.0.get_raw(id).into_iter().flatten().map(ToOwned::to_owned).collect()
    }
}

impl FromArgMatches for Sources {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.clone_from(matches);
        Ok(())
    }
}

impl clap::Args for Sources {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
