//! The variables of `--env` and `--env-file`. They reach only the program, never the supervisor or the container engine.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use flux_input::file::{is_dash, is_stream};
use flux_session::CliError;
use flux_session::files::dotenv::{
    self, ByName, COPY_VARIABLES, Reference, TOTAL_BYTES_MAX, USED_ENDINGS, Variable,
};
use futures_util::future::LocalBoxFuture;

use crate::settings::flags::{Run, variable_prefix};
use crate::settings::job::{RUN_VARIABLE, TIME_VARIABLE};
use crate::settings::launch::{Launch, VERSION_VARIABLE, with_version};

/// The unexpanded references of the stored values that have any, by name.
pub(crate) type References = BTreeMap<String, Vec<Range<usize>>>;

/// The variables from `--env` and `--env-file`.
#[derive(Clone, Default)]
pub struct Variables {
    /// The comment of each names the file that it has come from, or is empty.
    pub by_name: ByName,
    /// The comments of all files, also of the empty ones. A pipe has none, because its name does not identify it.
    pub sources: Vec<String>,
    /// The comment and the path of each file that has no variables.
    pub empty_files: Vec<(Option<String>, String)>,
}

impl Variables {
    /// Reads the variables of `flags` in the directory and the environment of this process.
    pub fn given(flags: &Run) -> LocalBoxFuture<'_, Result<Variables, CliError>> {
        Box::pin(async move {
            let read = Variables::read(&Launch::first(flags.clone()), "{version}").await;
            read.map_err(|what| CliError::Usage { what, hint: String::new() })
        })
    }

    /// Reads the files in their order, and then `--env`. The last value of a name counts.
    pub(crate) async fn read(launch: &Launch, version: &str) -> Result<Variables, String> {
        let mut all = Variables::default();
        for name in &launch.flags.env_file {
            let base = launch.started_in.clone().filter(|_| !is_dash(name)).unwrap_or_default();
            let path: PathBuf = base.join(with_version(name.as_os_str(), version)).components().collect();
            let (file, earlier) = (path.clone(), all.by_name.clone());
            // A slow disk or a pipe must not stop the heartbeats.
            let read = tokio::task::spawn_blocking(move || {
                dotenv::read(&file, &earlier).map(|found| (found, is_stream(&file)))
            });
            let (found, is_pipe) = (read.await.unwrap_or_else(|error| Err(error.into())))
                .map_err(|error| format!("cannot use --env-file {}: {error}", path.display()))?;
            let source = (!is_pipe).then(|| format!("from {path:?}"));
            // `install` writes a comment into its copy, so it can delete the last variable.
            let is_cleared = launch.is_installed() && path.metadata().is_ok_and(|file| file.len() > 0);
            if found.is_empty() && !is_cleared {
                all.empty_files.push((source.clone(), path.display().to_string()));
            }
            all.extend(
                found.into_values().map(|it| Variable { comment: source.clone().unwrap_or_default(), ..it }),
            );
            all.sources.extend(source);
        }
        for (word, number) in launch.flags.env.iter().zip(1..) {
            let exported = |name: &str| Some(launch.variable(name)?.to_str()?.to_owned());
            all.extend([Variable::of_flag(word, number, exported)?]);
        }
        if all.pairs().map(|(name, value)| name.len() + value.len()).sum::<usize>() > TOTAL_BYTES_MAX {
            return Err("the variables exceed the limit of 1 MiB; give the program a file instead".to_owned());
        }
        Ok(all)
    }

    /// Returns the variables that [`Variables::pairs`] and [`Variables::references`] have described.
    pub(crate) fn stored(pairs: BTreeMap<String, String>, references: &References) -> Variables {
        let mut all = Variables::default();
        all.extend(pairs.into_iter().map(|(name, value)| {
            let mut references = references.get(&name).cloned().unwrap_or_default();
            // The file may have been edited.
            let is_ordered = references.windows(2).all(|pair| pair[0].end <= pair[1].start);
            references.retain(|range| is_ordered && value.get(range.clone()).is_some());
            Variable { name, value, references, comment: String::new() }
        }));
        all
    }

    /// Adds `variables`, which replace those of the same name.
    pub fn extend(&mut self, variables: impl IntoIterator<Item = Variable>) {
        self.by_name.extend(variables.into_iter().map(|it| (it.name.clone(), it)));
    }

    /// Returns the names and values, sorted by name.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.by_name.values().map(|it| (it.name.as_str(), it.value.as_str()))
    }

    pub(crate) fn references(&self) -> References {
        let referring = self.by_name.values().filter(|variable| !variable.references.is_empty());
        referring.map(|variable| (variable.name.clone(), variable.references.clone())).collect()
    }

    /// Expands the references to flux's own variables. Those in `set` have that value. The others, such as the ones of
    /// `--uses`, have the value that the program gets.
    pub(crate) fn expanded(&self, flags: &Run, set: &[(&str, String)]) -> Result<Variables, String> {
        let set = ByName::from_iter(set.iter().map(|(name, value)| {
            ((*name).to_owned(), Variable { value: value.clone(), ..Variable::default() })
        }));
        let is_passed_on = |name: &str| {
            !is_overridden(flags, name) && (is_of_used_service(flags, name) || COPY_VARIABLES.contains(&name))
        };
        let find =
            |name: &str| set.get(name).or_else(|| self.by_name.get(name).filter(|_| is_passed_on(name)));
        let mut all = self.clone();
        for (name, variable) in &mut all.by_name {
            *variable = variable.expanded(find).map_err(|flaw| format!("the variable {name} {flaw}"))?;
        }
        Ok(all)
    }

    /// Fails if a reference remains that the start of a copy will not expand.
    pub(crate) fn require_expanded(&self, flags: &Run) -> Result<(), String> {
        self.require_known(|name| is_overridden(flags, name))
    }

    /// Fails if a reference names neither an earlier line nor a variable that flux may set.
    pub(crate) fn require_expandable(&self, flags: &Run) -> Result<(), String> {
        self.expanded(flags, &[])?
            .require_known(|name| is_overridden(flags, name) || is_of_used_service(flags, name))
    }

    fn require_known(&self, is_known: impl Fn(&str) -> bool) -> Result<(), String> {
        for (name, variable) in &self.by_name {
            for reference in variable.unexpanded() {
                let (flaw, remedy) = match reference {
                    Reference::Braced(other) if is_known(other) => continue,
                    Reference::Braced(other) => (
                        format!("refers to ${{{other}}}, which neither an earlier line nor flux sets"),
                        "define it first".to_owned(),
                    ),
                    Reference::Bare(other) => {
                        (format!("has ${other}, which may mean that variable"), format!("write ${{{other}}}"))
                    }
                    Reference::Unsupported => (
                        "has a `${` that is not of the form ${NAME}".to_owned(),
                        "write the value out".to_owned(),
                    ),
                };
                return Err(format!(
                    "the variable {name} {flaw}; {remedy}, or put the value in single quotes to keep its text; in the `env` of flux.yaml, `\\${{` keeps it"
                ));
            }
        }
        Ok(())
    }

    /// Fails if a file is empty, as after a failed export, and one of the `earlier` names is gone.
    pub(crate) fn require_not_emptied(&self, earlier: &[String]) -> Result<(), String> {
        let lost = Vec::from_iter(
            earlier.iter().map(String::as_str).filter(|name| !self.by_name.contains_key(*name)),
        );
        match self.empty_files.first() {
            Some((_, file)) if !lost.is_empty() => Err(format!(
                "--env-file {file} has no variables, which would delete {}; restore that file, or omit the flag",
                lost.join(", ")
            )),
            _ => Ok(()),
        }
    }

    /// Names the variables that do not reach the program.
    pub(crate) fn warnings(&self, flags: &Run) -> impl Iterator<Item = String> {
        let ignored = self.by_name.keys().filter(|name| is_overridden(flags, name));
        ignored.map(|name| format!("warning: the variable {name} is ignored, because registryctl sets it"))
    }
}

/// Returns whether the supervisor sets the variable `name`, whatever the user has given.
fn is_overridden(flags: &Run, name: &str) -> bool {
    let has_version = flags.follow || flags.image.is_some() && !flags.instance.version.is_empty();
    COPY_VARIABLES.contains(&name) && !flags.is_worker()
        || name == VERSION_VARIABLE && has_version
        || [RUN_VARIABLE, TIME_VARIABLE].contains(&name) && flags.is_job()
}

/// Returns whether `--uses` may set the variable `name`.
fn is_of_used_service(flags: &Run, name: &str) -> bool {
    name.rsplit_once('_').is_some_and(|(prefix, ending)| {
        USED_ENDINGS.contains(&ending) && flags.uses.iter().any(|service| variable_prefix(service) == prefix)
    })
}
