//! Turns the command line of `install` into the files that the service's unit runs from.

use std::collections::BTreeMap;

use flux_plan::Waiver;
use flux_session::registry::digests::{self, Setup};
use flux_session::{CliError, Session};
use flux_supervisor::{KeptLaunch, Run, Variables, Words};

use super::definition::OtherFlags;
use super::install_flags::Install;
use super::run_flags::{RunFlags, words_of};
use super::sandbox::Sandbox;
use super::variables::{VariableChanges, read_variables};
use super::versions::Versions;
use super::{Service, hints};
use crate::config::service_files::{
    command_text, env_file, with_digests, with_kept_settings, with_other_flags,
};
use crate::installed::VersionSettings;
use crate::remote::protocol::VARIABLES_SOURCE;

/// What a service is to run from.
pub(super) struct Files<'a> {
    pub flags: RunFlags,
    /// The token's grants from `--grant`.
    pub grants: &'a [String],
    /// The text of `NAME.env`.
    pub env: String,
    /// The text of the copy of the variables.
    pub variables: Option<String>,
    /// The paths and the texts of the copies that earlier versions keep.
    pub kept_files: BTreeMap<String, String>,
    pub variable_changes: VariableChanges,
    pub versions: Versions,
    /// Whether the running copies have the settings that their version gets from these files.
    pub keeps_copies: bool,
    /// Whether the command is a step of `apply`.
    pub is_of_site: bool,
    /// Whether `apply` deploys another version next, so that the running one need not work.
    pub awaits_deploy: bool,
    pub sandbox: Sandbox<'a>,
    /// The name under which the supervisor will report.
    pub host: Option<String>,
    pub waivers: Vec<Waiver>,
    /// `--share-host`.
    pub shares_host: bool,
}

impl Files<'_> {
    /// Returns whether files outside the state directory must name the user's id.
    pub fn needs_account(&self) -> bool {
        self.variables.is_some()
            || !self.kept_files.is_empty()
            || !self.sandbox.writable.is_empty()
            || self.sandbox.own_user.is_some()
    }
}

/// What the command lines of all versions get from one `install`.
struct Common<'a> {
    given: &'a Install,
    sandbox: &'a Sandbox<'a>,
    own_lines: &'a str,
    digest_key: Option<String>,
}

impl Common<'_> {
    /// Makes `flags` those of the supervisor, with `copy` as the file of variables. Returns their digest, and the number of
    /// words that it has added for the container engine.
    fn complete(
        &self,
        flags: &mut RunFlags,
        copy: Option<String>,
    ) -> Result<(Option<Setup>, usize), CliError> {
        let Common { given, own_lines, .. } = *self;
        let words = [
            flags.common_words(),
            given.sandbox.common_words(),
            given.grant.clone(),
            vec![own_lines.to_owned()],
        ]
        .concat();
        let setup = self.digest_key.clone().map(|key| Setup {
            flags: digests::digest(&key, "flags", words.iter().map(String::as_str)),
            key,
        });
        let mut added = Vec::new();
        if flags.has("image") {
            let run = Box::new(flags.check()?);
            added = self.sandbox.engine_flags(&Words::of(&run, &run.instance.version)?)?;
        }
        let engine_words = added.len();
        flags.command.splice(..0, added);
        flags.take_variables_from(copy);
        Ok((setup, engine_words))
    }
}

impl Service<'_> {
    /// Checks the command line, and returns the files that it stands for.
    pub(super) async fn files<'a>(
        &self,
        session: &Session<'_>,
        given: &'a Install,
        mut flags: RunFlags,
        is_dry_run: bool,
    ) -> Result<Files<'a>, CliError> {
        let (run, has_image, layout) = (Box::new(flags.check()?), flags.has("image"), self.layout);
        let own_lines = self.own_lines()?;
        let versions = Box::pin(self.versions(session, given.site(), &flags)).await?;
        let present = match versions.kept_for_running() {
            Some(_) => self.variables_of(&versions.running),
            None => self.variables.clone(),
        };
        let (new, unset) = Box::pin(self.given_variables(given, &run, &present)).await?;
        let (all, variables, variable_changes) = self.next_variables(session, &present, new, &unset)?;
        self.check_variables(session, &flags, &all)?;
        // `apply` checks the used services itself, and has shown the other warnings with its dry run.
        if given.site().is_none() {
            Box::pin(flux_supervisor::preview_calls(session, &run.uses)).await;
        }
        if given.site().is_none() || is_dry_run {
            Box::pin(flux_supervisor::preview(session, &run, &all, &layout.endpoints()?)).await?;
            hints::before_start(layout, &flags)
                .iter()
                .for_each(|text| session.log(&format!("warning: {text}")));
        }
        if has_image {
            Box::pin(self.require_fitting_engine(&run)).await?;
        }
        let mut sandbox =
            Sandbox::new(&given.sandbox, &layout.path(&self.state), has_image, layout.is_system)?;
        sandbox.own_user = self.user_to_declare().await;
        let sent_key = given.sent.as_ref().and_then(|sent| sent.digest_key.clone());
        let digest_key = sent_key.or_else(|| Some(self.digest_key()?.key));
        let has_same_key = digest_key == self.digest_key().map(|own| own.key);
        let common = Common { given, sandbox: &sandbox, own_lines: &own_lines, digest_key };

        let of_user = flags.clone();
        let (setup, engine_words) =
            common.complete(&mut flags, variables.as_ref().map(|_| layout.shown(&self.variables)))?;
        Box::pin(self.require_data(session, &flags, is_dry_run)).await?;
        let copy = variables.as_deref().unwrap_or_default();
        let env_with = |options: &[String]| env_file(&flags.command, !has_image, options, &own_lines, copy);
        let (mut env, old) = (env_with(&flags.options()), layout.read(&self.env)?.unwrap_or_default());
        // A flag that applies by default may be given, missing or in another place, which must not count as a change.
        let effective = |text: &str| RunFlags::of_file(self.name, text).map(RunFlags::without_implied);
        if effective(&old) == effective(&env) {
            env = env_with(&words_of(&old, "OPTIONS"));
        }
        let grants = given.grant.iter().map(|grant| ("grant".to_owned(), Some(grant.clone())));
        let other =
            OtherFlags { flags: given.sandbox.pairs().into_iter().chain(grants).collect(), engine_words };
        if !other.flags.is_empty() {
            env = with_other_flags(&env, &serde_json::to_string(&other).expect("the flags are valid JSON"));
        }
        let env = setup.map(|setup| with_digests(&env, &setup)).unwrap_or(env);

        let (shared, latest) = self.definition_in(&env)?.split(all.by_name);
        let mut kept = versions.next(given.site().filter(|_| flags.has("follow")), &latest);
        let mut launches = BTreeMap::new();
        for (version, settings) in &kept {
            match of_user.with(settings) {
                Some(flags) => {
                    launches.insert(version.clone(), self.kept_launch(&common, flags, version, settings)?);
                }
                None if *version == versions.running => {
                    return Err(CliError::Refused {
                        what: format!("the running version {version} of {} cannot work with the new settings", self.name),
                        hint: "between an image and a program, or a worker and a server, change the settings without the version"
                            .to_owned(),
                    });
                }
                None => {}
            }
        }
        kept.retain(|version, _| launches.contains_key(version));
        let keeps_copies = versions.old.as_ref().is_some_and(|old| {
            old.shared == shared
                && old.settings_of(&versions.running) == kept.get(&versions.running).unwrap_or(&latest)
        });
        Ok(Files {
            env: with_kept_settings(&env, &kept, &launches),
            kept_files: self.kept_files(&kept),
            keeps_copies: keeps_copies
                && has_same_key
                && !layout.has(&self.marker)
                && !self.has_edited_variables(),
            is_of_site: given.site().is_some(),
            awaits_deploy: versions.old.is_some()
                && given.site().is_some_and(|site| site.kept.contains_key(&site.running)),
            shares_host: given.share_host,
            grants: &given.grant,
            waivers: given.waivers.given(),
            host: self.host_for(&run.instance).await,
            flags,
            variables,
            variable_changes,
            versions,
            sandbox,
        })
    }

    /// Returns the variables of the command, and the names that it deletes from the copy `present`.
    async fn given_variables(
        &self,
        given: &Install,
        run: &Run,
        present: &str,
    ) -> Result<(Variables, Vec<String>), CliError> {
        let Some(sent) = &given.sent else {
            return Ok((Variables::given(run).await?, given.unset_env.clone()));
        };
        let (mut all, mut unset, mut has_files) =
            (Variables::default(), given.unset_env.clone(), sent.has_files);
        all.extend(sent.variables.iter().cloned());
        if sent.site.is_some() {
            // Those from `--on` are deleted by the rule for files, which refuses an empty one.
            let stored = read_variables(self.layout, present)?;
            let others = stored
                .values()
                .filter(|old| old.comment != VARIABLES_SOURCE && !all.by_name.contains_key(&old.name));
            unset.extend(others.map(|old| old.name.clone()));
            has_files = !stored.is_empty();
        }
        all.sources.extend(has_files.then(|| VARIABLES_SOURCE.to_owned()));
        all.empty_files.extend(sent.empty_file.clone().map(|path| (Some(VARIABLES_SOURCE.to_owned()), path)));
        Ok((all, unset))
    }

    /// Returns the command line that the unit would have with the `flags` of an earlier version.
    fn kept_launch(
        &self,
        common: &Common<'_>,
        mut flags: RunFlags,
        version: &str,
        settings: &VersionSettings,
    ) -> Result<KeptLaunch, CliError> {
        let copy = (!settings.variables.is_empty()).then(|| self.layout.shown(&self.variables_of(version)));
        let (setup, _) = common.complete(&mut flags, copy)?;
        let command = match flags.has("image") {
            true => flags.command.clone(),
            false => vec![
                "/bin/sh".to_owned(),
                "-c".to_owned(),
                format!("exec {}", command_text(&flags.command, true)),
            ],
        };
        let arguments =
            [vec![self.name.to_owned()], flags.options(), vec!["--".to_owned()], command].concat();
        Ok(KeptLaunch { arguments, digests: setup.map(|setup| setup.text()) })
    }
}
