//! `install --dry-run`, which prints what the command would change on this host, and what would stay although it lacks that.

use flux_input::shell;
use flux_routes::StoredRoute;
use flux_session::host::layout::failed;
use flux_session::output::console::printable;
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;

use super::Service;
use super::definition::Definition;
use super::files::Files;
use super::routes::{self, REMOVAL};
use crate::installed::{Flag, flag_words};
use crate::remote::releases::Releases;
use crate::system::units;

#[derive(Clone, Copy)]
enum Action {
    Install,
    Start,
    Reload,
    Restart,
    /// The files change, but not for the running version.
    Record,
    None,
}

#[derive(Default)]
struct Differences {
    changes: Vec<String>,
    stays: Vec<String>,
}

impl Service<'_> {
    /// Returns whether the command would change this host, and how that would differ from what runs.
    pub(super) async fn changes(
        &self,
        session: &Session<'_>,
        files: &Files<'_>,
    ) -> Result<(bool, Vec<String>), CliError> {
        let (action, Differences { mut changes, .. }) = Box::pin(self.compare_files(session, files)).await?;
        match action {
            Action::Install => changes = vec!["install".to_owned()],
            Action::Start => changes.push("start its unit".to_owned()),
            Action::Restart => changes.push("restart its unit".to_owned()),
            Action::Record if changes.is_empty() => {
                changes.push("record the settings of other versions".to_owned())
            }
            Action::Reload | Action::Record | Action::None => {}
        }
        Ok((!matches!(action, Action::None), changes))
    }

    async fn compare_files(
        &self,
        session: &Session<'_>,
        files: &Files<'_>,
    ) -> Result<(Action, Differences), CliError> {
        let (mut old, new) = (Box::pin(self.definition(session)).await?, self.definition_in(&files.env)?);
        if let Some(kept) = files.versions.kept_for_running() {
            old = old.map(|latest| latest.with(kept));
        }
        let mut found = Differences::default();
        found.compare_definitions(old.as_ref(), &new);
        found.compare_variables(files);
        let action = match &old {
            Some(old) => Box::pin(self.action(files, old, &new)).await?,
            None => Action::Install,
        };
        if matches!(action, Action::Reload | Action::Restart) && found.changes.is_empty() {
            found
                .changes
                .push("apply files that were edited, have failed, or are of an earlier release".to_owned());
        }
        Ok((action, found))
    }

    pub(super) async fn dry_run(
        &self,
        session: &mut Session<'_>,
        files: &Files<'_>,
        wanted: &[StoredRoute],
        releases: Option<Releases<'_>>,
    ) -> Result<(), CliError> {
        let (action, mut found) = Box::pin(self.compare_files(session, files)).await?;
        if self.seed()?.is_none() {
            Box::pin(self.compare_registry(session, files, wanted, &mut found)).await?;
        }
        let deployed = Box::pin(self.other_version(session, &files.flags)).await;
        found.stays.extend(
            deployed.iter().map(|version| format!("the version {version}, which is that of the last deploy")),
        );
        if let Some((releases, version)) =
            releases.zip(deployed.as_deref().or(files.flags.values("version").last()))
            && !releases.directory(version)?.is_dir()
        {
            found
                .changes
                .push(format!("need the release {version}, which this host lacks; --upload brings it"));
        }
        let (name, summary) = match action {
            Action::Install => ("install", "would be installed"),
            Action::Start => ("start", "would be started"),
            Action::Reload => ("reload", "would get new copies in place of the running ones"),
            Action::Restart => ("restart", "would restart its unit"),
            Action::None if found.changes.is_empty() => ("none", "would not change"),
            Action::None | Action::Record => ("none", "would keep its copies"),
        };
        let Differences { changes, stays } = found;
        if session.output.json {
            return session.print(&line(
                &json!({"service": self.name, "action": name, "changes": changes, "stays": stays}),
            ));
        }
        let lines = changes.into_iter().chain(stays.iter().map(|text| format!("keep {text}")));
        let lines: String = lines.map(|text| format!("  {}\n", printable(&text))).collect();
        session.print(&format!("{} {summary}\n{lines}", self.name))
    }

    async fn action(
        &self,
        files: &Files<'_>,
        old: &Definition,
        new: &Definition,
    ) -> Result<Action, CliError> {
        if self.layout.is_system && !units::is_active(&self.unit).await {
            return Ok(Action::Start);
        }
        // The supervisor reads its token and takes its address only at its start.
        let needs_restart = |flag: &&Flag| ["grant", "nat"].contains(&flag.0.as_str());
        let has_new_token = old.lacked_by(new).chain(new.lacked_by(old)).any(|flag| needs_restart(&flag));
        if has_new_token || files.host.is_some() && self.host().await != files.host {
            return Ok(Action::Restart);
        }
        let needs_retry = Box::pin(self.needs_retry(files)).await;
        Ok(match self.verb_for(files, self.supervisor().await.as_ref())? {
            None if !needs_retry => Action::None,
            Some("reload") if files.keeps_copies && !needs_retry && files.flags.is_replaceable() => {
                Action::Record
            }
            None | Some("reload") if files.flags.is_replaceable() => Action::Reload,
            _ => Action::Restart,
        })
    }

    /// Compares the command with the service's routes and settings.
    async fn compare_registry(
        &self,
        session: &Session<'_>,
        files: &Files<'_>,
        wanted: &[StoredRoute],
        found: &mut Differences,
    ) -> Result<(), CliError> {
        let (name, flags) = (self.name, &files.flags);
        let stored = routes::stored(&session.client, name).await?;
        routes::require_same_options(name, &stored, wanted)?;
        found
            .changes
            .extend(routes::missing_from(&stored, wanted).map(|route| format!("add the route {route}")));
        found.stays.extend(
            routes::missing_from(wanted, &stored).map(|route| format!("the route {route}, {REMOVAL}")),
        );

        let settings = Box::pin(session.client.service_settings(name)).await;
        let mut settings =
            settings.map_err(|error| failed("cannot read the service's settings", &error))?.value;
        let settings = settings.services.remove(name).unwrap_or_default();
        match (settings.internal, flags.has("internal")) {
            (true, false) => found.stays.push(format!(
                "the service internal, until `registryctl service set {name} --internal=false`"
            )),
            (false, true) => found.changes.push("make the service internal".to_owned()),
            _ => {}
        }
        if let (port @ 1.., false) = (settings.calls.tcp_port, flags.has("tcp-port")) {
            found
                .stays
                .push(format!("the TCP port {port}, until `registryctl service set {name} --tcp-port none`"));
        }
        Ok(())
    }
}

impl Definition {
    fn lacked_by<'a>(&'a self, other: &'a Definition) -> impl Iterator<Item = &'a Flag> {
        self.flags.iter().filter(|flag| !other.flags.contains(flag))
    }
}

impl Differences {
    fn compare_definitions(&mut self, old: Option<&Definition>, new: &Definition) {
        let Some(old) = old else { return };
        let text = |verb: &str, flag: &Flag| format!("{verb} {}", shell::line(&flag_words(flag)));
        self.changes.extend(old.lacked_by(new).map(|flag| text("remove", flag)));
        self.changes.extend(new.lacked_by(old).map(|flag| text("add", flag)));
        if old.command != new.command {
            self.changes.push(format!(
                "change the command from `{}` to `{}`",
                shell::line(&old.command),
                shell::line(&new.command)
            ));
        }
    }

    fn compare_variables(&mut self, files: &Files<'_>) {
        let names = &files.variable_changes;
        for (verb, names) in [("add", &names.added), ("change", &names.changed), ("delete", &names.deleted)] {
            self.changes.extend(names.iter().map(|name| format!("{verb} the variable {name}")));
        }
        self.stays
            .extend(names.kept.iter().map(|name| format!("the variable {name}, until --unset-env {name}")));
    }
}
