//! The words after `--` for a container: flags for the engine, and after a second `--`, the container's command.

use std::ffi::OsString;

use clap::ValueEnum;
use flux_session::CliError;

use crate::settings::flags::{Pull, Run};
use crate::settings::launch::with_version;

/// The flags with which `run` would lose track of the container.
const REFUSED: [&str; 4] = ["-d", "--detach", "--name", "--restart"];

/// The words after `--` in a command line with `--image`.
pub struct Words {
    /// The flags for the engine's `run`.
    pub flags: Vec<OsString>,
    /// The container's command, which follows a second `--`.
    pub command: Vec<OsString>,
    /// From either side of `--`. It is not among the flags, because a pull by the engine's `run` could change the image.
    pub(crate) pull: Option<Pull>,
}

impl Words {
    /// Splits and checks the words of `run`, with `version` in place of `{version}`.
    pub fn of(run: &Run, version: &str) -> Result<Words, CliError> {
        let mut words = run.command.iter().map(|word| with_version(word, version));
        let flags: Vec<_> = words.by_ref().take_while(|word| word != "--").collect();
        let mut may_be_value = false;
        for word in flags.iter().map(|word| word.to_string_lossy()) {
            let name = word.split('=').next().unwrap_or_default();
            if REFUSED.contains(&name) {
                return Err(CliError::Usage {
                    what: format!("the engine's flag {name} cannot be used with --image"),
                    hint: "remove it; registryctl names the container, and stays attached to it".to_owned(),
                });
            }
            // The engine would take the word for the image.
            if !word.starts_with('-') && !may_be_value {
                return Err(CliError::Usage {
                    what: format!("{word:?} is not a flag of the container engine"),
                    hint: "give a command after a second `--`: --image shop -- --env MODE=live -- ./server"
                        .to_owned(),
                });
            }
            may_be_value = word.starts_with('-') && !word.contains('=');
        }
        let words = Words { flags, command: words.collect(), pull: run.pull };
        let usage = |what: &str, hint: &str| Err(CliError::Usage { what: what.into(), hint: hint.into() });
        match words.value(&["--pull"]).map(|text| Pull::from_str(text, true)) {
            None => Ok(words),
            Some(Err(_)) => usage("the engine's --pull is invalid", "give always, missing or never"),
            Some(Ok(pull)) if run.pull.is_some_and(|own| own != pull) => {
                usage("--pull conflicts with the engine's --pull after `--`", "remove one")
            }
            Some(Ok(pull)) => {
                let flags = words.without(&["--pull"]).collect();
                Ok(Words { flags, pull: Some(pull), ..words })
            }
        }
    }

    /// Returns whether the container shares the host's network.
    pub fn has_host_network(&self) -> bool {
        self.network() == Some("host")
    }

    /// Returns the network that the flags name.
    pub fn network(&self) -> Option<&str> {
        self.value(&["--network", "--net"])
    }

    /// Returns the last value of the flag that has one of `names`.
    pub fn value<'a>(&'a self, names: &'a [&str]) -> Option<&'a str> {
        self.values(names).next_back()
    }

    /// Returns the values of the flags that have one of these `names`.
    pub fn values<'a>(&'a self, names: &'a [&str]) -> impl DoubleEndedIterator<Item = &'a str> {
        (0..self.flags.len()).filter_map(move |at| self.value_at(at, names))
    }

    /// Returns the flags without those that have one of `names`, and without their values.
    pub(crate) fn without<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = OsString> {
        self.without_matching(names, |_| true)
    }

    /// The same for those of the flags whose value `matches`.
    pub(crate) fn without_matching<'a>(
        &'a self,
        names: &'a [&str],
        matches: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = OsString> {
        let is_removed = move |at: usize| self.value_at(at, names).is_some_and(&matches);
        let is_value = move |at: usize| at > 0 && names.iter().any(|name| self.flags[at - 1] == *name);
        let kept =
            (0..self.flags.len()).filter(move |at| !is_removed(if is_value(*at) { at - 1 } else { *at }));
        kept.map(|at| self.flags[at].clone())
    }

    /// Reads `--name VALUE`, `--name=VALUE` and `-nVALUE`.
    fn value_at(&self, at: usize, names: &[&str]) -> Option<&str> {
        let word = self.flags[at].to_str()?;
        names.iter().find_map(|name| match word.strip_prefix(name)? {
            "" => self.flags.get(at + 1)?.to_str(),
            rest => rest.strip_prefix('=').or((name.len() == 2).then_some(rest)),
        })
    }
}
