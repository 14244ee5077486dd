//! The `install` command that a service's files stand for.

use flux_session::{CliError, Session};
use serde::{Deserialize, Serialize};

use super::Service;
use super::run_flags::RunFlags;
use super::sandbox::{self, MEMORY_DROP_IN, SANDBOX_DROP_IN};
use crate::config::service_files::{other_flags, user_part};
use crate::installed::Flag;

/// A service's flags and command, without its variables and without what `install` adds by itself.
pub(super) struct Definition {
    pub flags: Vec<Flag>,
    pub command: Vec<String>,
    /// False if some flags are derived from their effects, and so may be spelt otherwise than they were given.
    pub is_exact: bool,
}

/// The part of a command that the supervisor's flags do not show.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OtherFlags {
    /// `--user`, `--writable`, `--memory` and `--grant`.
    pub flags: Vec<Flag>,
    /// The number of words for the container engine that these have put before the user's.
    pub engine_words: usize,
}

impl Service<'_> {
    /// Returns the definition in the host's files, or `None` if `install` has not set up the service.
    pub(super) async fn definition(&self, session: &Session<'_>) -> Result<Option<Definition>, CliError> {
        let text = self.layout.read(&self.env)?.unwrap_or_default();
        if user_part(&text).is_none() || !self.layout.has(&self.token) {
            return Ok(None);
        }
        if other_flags(&text).is_some() {
            return self.definition_in(&text).map(Some);
        }
        let mut drop_ins = String::new();
        for name in [SANDBOX_DROP_IN, MEMORY_DROP_IN] {
            drop_ins += &self.layout.read(&format!("{}/{name}", self.drop_ins))?.unwrap_or_default();
        }
        let mut derived = sandbox::flags_in(&drop_ins);
        let mut definition = self.definition_in(&text)?;
        if definition.flags.iter().any(|(flag, _)| flag == "pass-credentials") {
            let grants = Box::pin(self.further_grants(session)).await?.into_iter();
            derived.extend(
                grants
                    .filter(|grant| !grant.starts_with("tcp-port"))
                    .map(|grant| ("grant".to_owned(), Some(grant))),
            );
        }
        let has_engine_flags = definition.command.first().is_some_and(|word| {
            ["--group-add=", "--user=", "--memory="].iter().any(|flag| word.starts_with(flag))
        });
        definition.is_exact = derived.is_empty() && !has_engine_flags;
        definition.flags.extend(derived);
        Ok(Some(definition))
    }

    /// Gives `definition` the version of the last deploy. The host's files keep the version with which the service began.
    pub(super) async fn show_deployed_version(
        &self,
        session: &mut Session<'_>,
        definition: &mut Definition,
    ) -> Result<(), CliError> {
        let Some(stored) = self.stored_flags() else { return Ok(()) };
        self.connect(session)?;
        if let Some(deployed) = Box::pin(self.other_version(session, &stored)).await {
            for (_, value) in definition.flags.iter_mut().filter(|(flag, _)| flag == "version") {
                *value = Some(deployed.clone());
            }
        }
        Ok(())
    }

    /// Puts the stored `--version` in place of that of the last deploy, which the service runs already. Naming it is no change.
    pub(super) async fn keep_first_version(&self, session: &Session<'_>, flags: &mut RunFlags) {
        let Some(stored) = self.stored_flags().filter(|_| flags.has("follow")) else { return };
        let Some(first) = stored.values("version").last() else { return };
        let given = flags.values("version").last().filter(|given| *given != first);
        if given.is_some() && Box::pin(self.other_version(session, &stored)).await.as_deref() == given {
            flags.replace("version", first);
        }
    }

    fn stored_flags(&self) -> Option<RunFlags> {
        RunFlags::of_file(self.name, &self.layout.read(&self.env).ok()??)
    }

    /// Returns the definition in a text of `NAME.env`.
    pub(super) fn definition_in(&self, text: &str) -> Result<Definition, CliError> {
        let mut run = RunFlags::of_file(self.name, text)
            .ok_or_else(|| CliError::Refused {
                what: format!("OPTIONS or COMMAND is invalid in {}", self.layout.shown(&self.env)),
                hint: format!("correct it, or repeat `registryctl install {}`", self.name),
            })?
            .without_implied();
        let other: OtherFlags =
            other_flags(text).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        run.take_variables_from(None);
        run.remove_defaults();
        if other.flags.iter().any(|(flag, _)| flag == "grant") {
            run.unset("pass-credentials");
        }
        Ok(Definition {
            flags: run.pairs().cloned().chain(other.flags).collect(),
            command: run.command.into_iter().skip(other.engine_words).collect(),
            is_exact: true,
        })
    }
}
