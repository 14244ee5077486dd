//! Writes a service's files, and starts, reloads or restarts its unit.

use std::time::SystemTime;

use flux_commands::balancers;
use flux_plan::Waiver;
use flux_session::host::layout;
use flux_session::{CliError, Session};
use flux_supervisor::{UnitStatus, waive};
use nix::unistd::User;

use super::account::{Supervisor, find_user};
use super::files::Files;
use super::sandbox::{DROP_INS, MEMORY_DROP_IN, SANDBOX_DROP_IN};
use super::{Service, hints, interruptible};
use crate::config::service_files::{follows, normalised};
use crate::servers::running;
use crate::servers::start;
use crate::service::run_flags::RunFlags;
use crate::system::changes::Changes;
use crate::system::{journal, units};

impl Service<'_> {
    /// Makes the unit run from `files` and `token`. Returns false if it already did.
    pub(super) async fn apply(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        files: &Files<'_>,
        token: &str,
        has_new_host: bool,
    ) -> Result<bool, CliError> {
        let state = match self.layout.is_system {
            true => interruptible(session, units::settled_state(session, &self.unit)).await?,
            false => String::new(),
        };
        let is_running = state == "active";
        let supervisor = self.supervisor().await.filter(|_| is_running);
        let has_new_token = self.layout.read(&self.token)?.is_none_or(|old| old.trim() != token);
        let needs_token = match self.running_token().filter(|_| is_running) {
            Some(running) => !self.is_current(session, &running, files.grants).await?,
            None => has_new_token,
        };
        let needs_retry = Box::pin(self.needs_retry(files)).await;
        let verb = match self.verb_for(files, supervisor.as_ref())? {
            _ if needs_token || has_new_host => Some("restart"),
            None if has_new_token || needs_retry => Some("reload"),
            verb => verb,
        };
        let can_reload = match verb {
            Some(_) => Box::pin(self.can_reload(&files.flags)).await,
            None => true,
        };
        let verb = verb.map(|verb| if can_reload { verb } else { "restart" });
        let (was_installed, restarts) = (self.layout.has(&self.token), verb == Some("restart"));
        let keeps_copies = verb == Some("reload") && files.keeps_copies && !has_new_token && !needs_retry;
        let replaces = verb.is_some() && is_running && !keeps_copies && !files.flags.check()?.is_worker();
        if replaces && !files.waivers.contains(&Waiver::LostBalancers) {
            Box::pin(self.require_balancer(session)).await?;
        }
        let waivers = match (keeps_copies, replaces && !restarts) {
            (true, _) => &[Waiver::OldCopies][..],
            (false, true) => &files.waivers,
            (false, false) => &[],
        };
        let pid = supervisor.as_ref().map(|supervisor| supervisor.pid.as_raw().cast_unsigned());
        let needs_trial = is_running && restarts;
        let old_responses = match needs_trial {
            true => Box::pin(self.measure(session, self.host().await.as_deref())).await,
            false => None,
        };
        if let Some(verb) = verb {
            if is_running && restarts {
                changes.systemctl_on_failure(&["restart", &self.unit]);
            } else if state == "activating" {
                // A start would join the one in progress, which has the old files.
                changes.systemctl_on_failure(&["start", "--no-block", &self.unit]);
                units::control(session, "stop", &self.unit).await?;
            }
            self.write(changes, files, token, verb)?;
        }
        if !self.layout.is_system {
            return Ok(true);
        }
        let has_dynamic_user = supervisor.is_some_and(|it| it.has_dynamic_user());
        if has_dynamic_user && restarts {
            // That frees its name.
            units::control(session, "stop", &self.unit).await?;
        }
        if files.sandbox.own_user.is_some() && (restarts || !is_running) && self.has_mapped_state() {
            units::control(session, "stop", &self.unit).await?;
            // At the next start, systemd gives a directory that has another owner to the unit's user, with all its files.
            std::os::unix::fs::chown(self.layout.path(&self.state), Some(0), Some(0)).map_err(|error| {
                CliError::Other(format!(
                    "cannot change the owner of {}: {error}",
                    self.layout.shown(&self.state)
                ))
            })?;
        }
        start::reload_units().await?;
        if !has_dynamic_user || restarts {
            self.give_access(session, changes, files).await?;
        }
        let (since, starts_anew) = (SystemTime::now(), restarts || !is_running);
        let start = Box::pin(async {
            if let Some(pid) = pid {
                waive(pid, waivers).await;
            }
            self.start(session, changes, verb.filter(|_| is_running), starts_anew).await?;
            if needs_trial {
                self.try_copies(session, files, old_responses.as_ref()).await?;
            }
            Ok(())
        });
        let result = interruptible(session, start).await;
        let Err(error) = result else {
            if replaces && let Some(lost) = Box::pin(balancers::silent(session)).await {
                session.log(&format!("warning: {} has not confirmed the change", lost.names));
            }
            return Ok(verb.is_some() || !is_running);
        };
        // The earlier variables return, so no edit is left on trial.
        let _ = std::fs::remove_file(self.layout.path(&self.trial_variables()));
        let is_interrupted = matches!(error, CliError::Interrupted);
        if is_interrupted && starts_anew {
            units::control(session, "stop", &self.unit).await?;
        }
        if let Some(host) = files.host.as_ref().filter(|_| has_new_host || !was_installed) {
            self.end_placement(session, host).await?;
        }
        if is_interrupted {
            return Err(error);
        }
        // The hints come last, where the long log does not hide them.
        let (code, _) = session.log_error(error);
        let (state, log) =
            (self.layout.shown(&self.state), journal::read(&self.unit, since).await.join("\n"));
        for hint in hints::after_failure(&files.flags, &state, &log) {
            session.log(&format!("hint: {hint}"));
        }
        Err(CliError::Exit(code))
    }

    /// Returns whether the program has failed, and no deploy is about to replace it.
    pub(super) async fn needs_retry(&self, files: &Files<'_>) -> bool {
        !files.awaits_deploy && self.status().await.has_failed()
    }

    /// Fails if no balancer is connected that could use the new copies.
    async fn require_balancer(&self, session: &Session<'_>) -> Result<(), CliError> {
        let objection = async || balancers::silent(session).await.and_then(|lost| lost.objection());
        match balancers::outwait_silence(session, Option::<String>::is_some, objection).await {
            Some(why) => Err(CliError::TimedOut {
                what: format!("cannot change {}: {why}", self.name),
                hint: String::new(),
            }),
            None => Ok(()),
        }
    }

    /// Returns whether the running supervisor can change to `flags`.
    async fn can_reload(&self, flags: &RunFlags) -> bool {
        // Another program than the installed one may give the flags another meaning.
        let is_replaced = self.supervisor().await.is_some_and(|supervisor| {
            running::has_installed_file(&supervisor.pid.to_string(), "registryctl").is_ok_and(|has| !has)
        });
        // A supervisor that waits for its address takes no requests.
        let changes_nat = self.flags().is_some_and(|old| old.nat != flags.has("nat"));
        flags.is_replaceable() && !is_replaced && !changes_nat
    }

    /// Returns what applies `files` to the running unit, or `None` if it has them.
    pub(super) fn verb_for(
        &self,
        files: &Files<'_>,
        supervisor: Option<&Supervisor>,
    ) -> Result<Option<&'static str>, CliError> {
        let (old_env, interrupted) =
            (self.layout.read(&self.env)?.unwrap_or_default(), self.layout.read(&self.marker)?);
        let mut new_drop_ins = Vec::new();
        for (name, text) in DROP_INS.into_iter().zip(files.sandbox.drop_ins()) {
            new_drop_ins
                .extend((self.layout.read(&format!("{}/{name}", self.drop_ins))? != text).then_some(name));
        }
        let restarts = interrupted.as_deref() == Some("restart")
            || new_drop_ins.iter().any(|name| *name != MEMORY_DROP_IN)
            || files.flags.has("follow") != follows(&old_env)
            || supervisor.is_some_and(|it| files.needs_account() && it.has_dynamic_user());
        let is_changed = interrupted.is_some()
            || !new_drop_ins.is_empty()
            || normalised(&old_env) != normalised(&files.env)
            || self.layout.read(&self.variables)? != files.variables
            || self.stored_kept_files()? != files.kept_files;
        Ok(restarts.then_some("restart").or(is_changed.then_some("reload")))
    }

    fn write(
        &self,
        changes: &mut Changes<'_>,
        files: &Files<'_>,
        token: &str,
        verb: &str,
    ) -> Result<(), CliError> {
        changes.systemctl_on_failure(&["daemon-reload"]);
        changes.directory(layout::SERVICES, 0o700, None, None)?;
        changes.write(&self.marker, verb, 0o600, None)?;
        // The unit must start with these variables, even if they have failed before. Most services have no such file.
        let _ = std::fs::remove_file(self.layout.path(&self.trial_variables()));
        changes.write(&self.token, &format!("{token}\n"), 0o600, None)?;
        let latest = files.variables.as_ref().map(|text| (&self.variables, text));
        for (path, text) in files.kept_files.iter().chain(latest) {
            changes.directory(layout::VARIABLES, 0o711, None, None)?;
            // A deploy may read the file at any moment, so it keeps its owner.
            match self.layout.has(path) {
                true => changes.edit(path, text)?,
                false => changes.write(path, text, 0o600, None)?,
            };
        }
        changes.write(&self.env, &files.env, 0o600, None)?;
        let unused =
            self.stored_kept_files()?.into_keys().filter(|path| !files.kept_files.contains_key(path));
        for path in unused.chain(latest.is_none().then(|| self.variables.clone())) {
            changes.remove(&path)?;
        }
        self.write_drop_ins(changes, &files.sandbox.drop_ins())
    }

    pub(super) fn write_drop_ins(
        &self,
        changes: &mut Changes<'_>,
        texts: &[Option<String>; 3],
    ) -> Result<(), CliError> {
        for (name, text) in DROP_INS.into_iter().zip(texts) {
            let path = format!("{}/{name}", self.drop_ins);
            if let Some(text) = text {
                changes.directory(&self.drop_ins, 0o755, None, None)?;
                changes.write(&path, text, 0o644, None)?;
            } else {
                changes.remove(&path)?;
            }
        }
        Ok(())
    }

    /// Creates the unit's user, and gives it the variables and the writable paths.
    async fn give_access(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        files: &Files<'_>,
    ) -> Result<(), CliError> {
        let name = self.user_name().await?;
        let is_own = name.starts_with("flux-run-") || name.starts_with("flux-run_");
        // A dynamic user that the administrator has named stays one if it can.
        if !is_own && !files.needs_account() && find_user(&name).is_none() {
            return Ok(());
        }
        let user = self.account(&name).await?;
        self.restrict_variables(changes, &user)?;
        Box::pin(self.warn_of_sharing(session, files, &name)).await;
        files.sandbox.grant(session, &user)
    }

    /// Makes the variables of every version readable only by `user`.
    pub(super) fn restrict_variables(&self, changes: &mut Changes<'_>, user: &User) -> Result<(), CliError> {
        let latest = self.layout.has(&self.variables).then(|| self.variables.clone());
        self.stored_kept_files()?
            .into_keys()
            .chain(latest)
            .try_for_each(|path| changes.restrict(&path, Some(user)))
    }

    /// Warns of each service that has one of the writable paths, and another user than `user`.
    async fn warn_of_sharing(&self, session: &Session<'_>, files: &Files<'_>, user: &str) {
        for entry in std::fs::read_dir(self.layout.path(layout::SERVICES)).into_iter().flatten().flatten() {
            let file = entry.file_name().to_string_lossy().into_owned();
            let Some(Ok(other)) = file.strip_suffix(".token").map(|name| Service::new(self.layout, name))
            else {
                continue;
            };
            let Ok(Some(text)) = self.layout.read(&format!("{}/{SANDBOX_DROP_IN}", other.drop_ins)) else {
                continue;
            };
            if let Some(path) = files.sandbox.writable.iter().find(|path| text.contains(&path.setting()))
                && let Ok(theirs) = other.user_name().await
                && theirs != user
            {
                session.log(&format!(
                    "warning: {} also writes in {}, as another user; if both must change the same files, such as an \
                     SQLite database, add `--user {theirs}`",
                    other.name,
                    path.base.display()
                ));
            }
        }
    }

    /// Returns the unit to its restored files. systemd continues a reload whose caller was interrupted.
    pub(super) async fn undo_reload(&self, session: &Session<'_>) -> Result<(), CliError> {
        let mut changes = Changes::new(self.layout);
        changes.lock(session).await?;
        changes.write(&self.marker, "reload", 0o600, None)?;
        let state = units::settled_state(session, &self.unit).await?;
        if state == "active" && self.property("ReloadResult").await == "success" {
            units::control(session, "reload", &self.unit).await?;
        }
        changes.remove(&self.marker).map(drop)
    }

    /// Runs `verb`, and enables and starts the unit. If it `starts_anew` and its program fails, it is stopped.
    async fn start(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        verb: Option<&str>,
        starts_anew: bool,
    ) -> Result<(), CliError> {
        let since = SystemTime::now();
        if let Some(verb) = verb {
            units::control(session, verb, &self.unit).await?;
        }
        if verb == Some("reload") {
            // The status is now the result of the reload, with any requests that it has cut.
            session.log(&format!("{}: {}", self.unit, units::status_text(&self.unit).await));
        }
        start::enable(session, changes, &self.unit).await?;
        let (UnitStatus::Failed(reason), true) = (self.status().await, starts_anew) else { return Ok(()) };
        units::control(session, "stop", &self.unit).await?;
        journal::show(session, &self.unit, since).await;
        let unit = &self.unit;
        Err(CliError::Other(format!(
            "cannot start {unit}: {reason}; `journalctl -u {unit}` shows its whole log"
        )))
    }
}
