//! The variables of `--env` and `--env-file`. They reach only the program, never the supervisor or the container engine.

use std::collections::BTreeMap;
use std::path::PathBuf;

use flux_client::internal::{ENDPOINTS_VARIABLE, LISTEN_VARIABLE, SERVICE_VARIABLE};
use flux_input::file::{is_dash, is_stream};
use flux_session::CliError;
use flux_session::files::dotenv::{self, Variable};
use futures_util::future::LocalBoxFuture;

use crate::settings::flags::Run;
use crate::settings::launch::{Launch, VERSION_VARIABLE, with_version};
use crate::settings::port::LISTEN_IP_VARIABLE;

/// The limit for all names and values together. By default, Linux allows 2 MiB for a program's arguments and environment.
const TOTAL_BYTES_MAX: usize = 1 << 20;

/// The variables from `--env` and `--env-file`.
#[derive(Clone, Default)]
pub struct Variables {
    /// The comment of each names the file that it has come from, or is empty.
    pub by_name: BTreeMap<String, Variable>,
    /// The comments of all files, also of the empty ones. A pipe has none, because its name does not identify it.
    pub sources: Vec<String>,
    /// The comment and the path of each file that has no variables.
    pub empty_files: Vec<(String, String)>,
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
            let file = path.clone();
            // A slow disk or a pipe must not stop the heartbeats.
            let read = tokio::task::spawn_blocking(move || {
                dotenv::read(&file).map(|found| (found, is_stream(&file)))
            });
            let (found, is_pipe) = (read.await.unwrap_or_else(|error| Err(error.into())))
                .map_err(|error| format!("cannot use --env-file {}: {error}", path.display()))?;
            let source = (!is_pipe).then(|| format!("from {path:?}"));
            if found.is_empty() {
                all.empty_files.extend(source.clone().map(|source| (source, path.display().to_string())));
            }
            all.extend(
                found.into_iter().map(|it| Variable { comment: source.clone().unwrap_or_default(), ..it }),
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

    /// Adds `variables`, which replace those of the same name.
    pub fn extend(&mut self, variables: impl IntoIterator<Item = Variable>) {
        self.by_name.extend(variables.into_iter().map(|it| (it.name.clone(), it)));
    }

    /// Returns the names and values, sorted by name.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.by_name.values().map(|it| (it.name.as_str(), it.value.as_str()))
    }

    /// Describes the variables whose value in the program may surprise.
    pub(crate) fn warnings(&self, flags: &Run) -> impl Iterator<Item = String> {
        let has_version = flags.follow || flags.image.is_some() && !flags.instance.version.is_empty();
        let is_own = move |name: &str| {
            ["PORT", LISTEN_VARIABLE, LISTEN_IP_VARIABLE, SERVICE_VARIABLE, ENDPOINTS_VARIABLE]
                .contains(&name)
                && !flags.is_worker()
                || name == VERSION_VARIABLE && has_version
        };
        self.by_name.iter().filter_map(move |(name, variable)| match is_own(name) {
            true => Some(format!("warning: the variable {name} is ignored, because registryctl sets it")),
            false => variable.has_reference.then(|| {
                format!("warning: `${{...}}` or `$NAME` in the variable {name} is not expanded; if that is intended, use single quotes")
            }),
        })
    }
}
