//! The settings that a service keeps for earlier versions, so that a rollback restores them.
//!
//! A comment in `NAME.env` has their flags and commands. From that, `install` derives the variable by which the supervisor
//! gets each version's whole command line. Their variables are in files beside those of the latest settings.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use flux_input::file::{self, Streams};
use flux_session::files::dotenv::ByName;
use flux_session::host::layout::{self, Layout};
use flux_session::host::secret;
use flux_session::{CliError, Session};

use super::Service;
use super::definition::Definition;
use super::run_flags::RunFlags;
use super::variables::{read_variables, variables_text};
use crate::config::service_files::{checksum_line, follows, installed, kept_settings, user_part};
use crate::installed::{Flag, Installed, KeptSettings, VersionSettings, is_of_version};
use crate::remote::protocol::FromSite;

/// What an `install` knows of the service's versions.
#[derive(Default)]
pub(super) struct Versions {
    /// The version that the service runs. It is empty if no version has settings of its own.
    pub running: String,
    /// The service before the command, in that case.
    pub old: Option<Installed>,
}

/// Returns the services of this host.
pub(crate) async fn list(
    session: &Session<'_>,
    layout: &Layout,
) -> Result<BTreeMap<String, Installed>, CliError> {
    let mut all = BTreeMap::new();
    for name in installed(layout)? {
        let found = Box::pin(Service::new(layout, &name)?.installed(session)).await?;
        all.extend(found.map(|service| (name, service)));
    }
    Ok(all)
}

impl Versions {
    /// Returns the settings of the running version, if they are not the latest ones.
    pub fn kept_for_running(&self) -> Option<&VersionSettings> {
        self.old.as_ref()?.kept.get(&self.running)
    }

    /// Returns the settings to keep beside the `latest` ones. Without a site file, the running version gets those.
    pub fn next(&self, site: Option<&FromSite>, latest: &VersionSettings) -> KeptSettings {
        let mut kept = match (site, &self.old) {
            (Some(site), _) => site.kept.clone(),
            (None, None) => KeptSettings::new(),
            (None, Some(old)) => {
                let (mut kept, before) = (old.kept.clone(), old.settings_of(&self.running));
                kept.retain(|_, settings| settings != before);
                kept.values_mut()
                    .for_each(|earlier| earlier.follow_change(&before.variables, &latest.variables));
                kept
            }
        };
        kept.retain(|_, settings| settings != latest);
        kept
    }
}

impl Definition {
    /// Separates the flags that all versions share from the rest, which gets `variables`.
    pub(super) fn split(self, variables: ByName) -> (Vec<Flag>, VersionSettings) {
        let (flags, shared) = self.flags.into_iter().partition(is_of_version);
        (shared, VersionSettings { flags, command: self.command, variables })
    }

    /// Returns the definition of a version that has `settings`.
    pub(super) fn with(mut self, settings: &VersionSettings) -> Definition {
        self.flags.retain(|flag| !is_of_version(flag));
        self.flags.extend(settings.flags.iter().cloned());
        Definition { command: settings.command.clone(), ..self }
    }
}

impl Service<'_> {
    /// Returns what the host's files say, or `None` if `install` has not set up the service.
    pub(super) async fn installed(&self, session: &Session<'_>) -> Result<Option<Installed>, CliError> {
        let Some(definition) = Box::pin(self.definition(session)).await? else { return Ok(None) };
        let text = self.layout.read(&self.env)?.unwrap_or_default();
        let (shared, latest) = definition.split(read_variables(self.layout, &self.variables)?);
        let mut kept = kept_settings(&text);
        for (version, settings) in &mut kept {
            settings.variables = read_variables(self.layout, &self.variables_of(version))?;
        }
        let changed = self.layout.path(&self.env).metadata().and_then(|file| file.modified()).ok();
        let changed = changed.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        Ok(Some(Installed {
            shared,
            latest,
            kept,
            follows: follows(&text),
            changed_at_ms: changed.as_millis() as u64,
        }))
    }

    /// Reads the present settings, if a version has its own or is about to get them.
    pub(super) async fn versions(
        &self,
        session: &Session<'_>,
        site: Option<&FromSite>,
        flags: &RunFlags,
    ) -> Result<Versions, CliError> {
        let running = match site {
            Some(site) => site.running.clone(),
            None if kept_settings(&self.layout.read(&self.env)?.unwrap_or_default()).is_empty() => {
                return Ok(Versions::default());
            }
            None => {
                let given = flags.values("version").last().unwrap_or_default().to_owned();
                Box::pin(self.other_version(session, flags)).await.unwrap_or(given)
            }
        };
        Ok(Versions { running, old: Box::pin(self.installed(session)).await? })
    }

    /// Returns the last version that has served on this host. The service's user owns that file.
    pub(super) fn last_version(&self) -> Option<String> {
        let path = self.layout.path(&format!("{}/{}.version", self.state, self.name));
        let text = file::read(&path, 1, Streams::Refuse).and_then(|bytes| file::text(&bytes)).ok()?;
        Some(text.trim().to_owned())
    }

    /// Returns the file with the variables that are kept for `version`. The label itself could make the name too long.
    pub(super) fn variables_of(&self, version: &str) -> String {
        format!("{}/{}@{}.env", layout::VARIABLES, self.name, &secret::hash(version)[..16])
    }

    /// Returns the paths and the texts of the files for the variables in `kept`.
    pub(super) fn kept_files(&self, kept: &KeptSettings) -> BTreeMap<String, String> {
        let with_variables = kept.iter().filter(|(_, settings)| !settings.variables.is_empty());
        let file = |(version, settings): (&String, &VersionSettings)| {
            (self.variables_of(version), variables_text(&settings.variables))
        };
        with_variables.map(file).collect()
    }

    /// Returns those files as they are on the disk.
    pub(super) fn stored_kept_files(&self) -> Result<BTreeMap<String, String>, CliError> {
        let (start, mut files) = (format!("{}@", self.name), BTreeMap::new());
        for name in self.layout.file_names(layout::VARIABLES)? {
            if name.starts_with(&start) && name.ends_with(".env") {
                let path = format!("{}/{name}", layout::VARIABLES);
                files.extend(self.layout.read(&path)?.map(|text| (path, text)));
            }
        }
        Ok(files)
    }

    /// Returns whether the variables were edited by hand since the last `install`. The copies may then have older ones.
    pub(super) fn has_edited_variables(&self) -> bool {
        let read = |path: &str| self.layout.read(path).ok().flatten().unwrap_or_default();
        let env = read(&self.env);
        !env.contains(&checksum_line(&user_part(&env).unwrap_or_default(), &read(&self.variables)))
    }
}
