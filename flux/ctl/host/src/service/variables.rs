//! The copy that `install` keeps of a service's variables, and the user's own lines in `NAME.env`.

use std::io;
use std::path::Path;

use flux_session::files::dotenv::{self, ByName, Variable};
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use flux_supervisor::Variables;

use super::Service;
use crate::config::service_files::{is_own_variable, user_part};
use crate::service::run_flags::RunFlags;
use crate::system::unit_syntax::{assignments, is_variable};

const HEADER: &str = "# The variables of `registryctl install --env` and `--env-file`. Each deploy, restart and reload reads them.\n";

/// The names of the variables that a command affects, and of those that stay although it lacks them.
#[derive(Default)]
pub(super) struct VariableChanges {
    pub added: Vec<String>,
    pub changed: Vec<String>,
    pub deleted: Vec<String>,
    pub kept: Vec<String>,
    /// Whether the command has a flag for variables.
    are_given: bool,
}

impl VariableChanges {
    pub fn log(&self, session: &Session<'_>) {
        for (names, what) in [
            (&self.changed, "changing variables"),
            (&self.deleted, "deleting variables"),
            (&self.kept, "keeping earlier variables, which --unset-env deletes"),
        ] {
            if self.are_given && !names.is_empty() {
                session.log(&format!("{what}: {}", names.join(", ")));
            }
        }
    }
}

/// Reads a copy of variables, which may be missing.
pub(super) fn read_variables(layout: &Layout, file: &str) -> Result<ByName, CliError> {
    let path = layout.path(file);
    match dotenv::read(&path, &ByName::new()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ByName::new()),
        read => read.map_err(|error| CliError::Usage {
            what: format!("cannot use {}: {error}", path.display()),
            hint: "correct or delete that file".to_owned(),
        }),
    }
}

pub(super) fn variables_text(variables: &ByName) -> String {
    variables.values().fold(HEADER.to_owned(), |text, variable| text + &variable.line())
}

impl Service<'_> {
    /// Returns the variables after this command, and the text of the copy if there is to be one. A variable is deleted
    /// only if `unset` names it, or if the file that it came from is given again without it. `present` is the copy that
    /// the running version has.
    pub(super) fn next_variables(
        &self,
        session: &Session<'_>,
        present: &str,
        given: Variables,
        unset: &[String],
    ) -> Result<(Variables, Option<String>, VariableChanges), CliError> {
        let (path, mut all) = (self.layout.path(present), Variables::default());
        all.by_name = read_variables(self.layout, present)?;
        let mut changes = VariableChanges::default();
        if given.by_name.is_empty() && given.sources.is_empty() && unset.is_empty() {
            changes.kept = all.by_name.keys().cloned().collect();
            return Ok((all, self.layout.read(present)?, changes));
        }
        for new in given.by_name.values().filter(|new| !unset.contains(&new.name)) {
            match all.by_name.get(&new.name) {
                None => changes.added.push(new.name.clone()),
                Some(old) if old.value != new.value => changes.changed.push(new.name.clone()),
                Some(_) => {}
            }
        }
        let is_overruled =
            |name: &&String| given.by_name.contains_key(*name) && all.by_name.contains_key(*name);
        changes.deleted = unset.iter().filter(is_overruled).cloned().collect();
        let is_deleted = |it: &Variable| unset.contains(&it.name) || given.sources.contains(&it.comment);
        let (deleted, kept): (Vec<_>, Vec<_>) = all
            .by_name
            .into_values()
            .filter(|it| !given.by_name.contains_key(&it.name))
            .partition(is_deleted);
        // A failed export leaves an empty file.
        for (source, file) in &given.empty_files {
            let lost = deleted.iter().filter(|variable| {
                source.as_ref() == Some(&variable.comment) && !unset.contains(&variable.name)
            });
            let names = Vec::from_iter(lost.map(|variable| variable.name.as_str()));
            if !names.is_empty() {
                return Err(CliError::Usage {
                    what: format!(
                        "--env-file {file} has no variables, which would delete {}",
                        names.join(", ")
                    ),
                    hint: "restore that file, or name each variable to delete with --unset-env".to_owned(),
                });
            }
        }
        changes.deleted.extend(deleted.iter().map(|variable| variable.name.clone()));
        changes.kept = kept.iter().map(|variable| variable.name.clone()).collect();
        changes.are_given = true;
        let mut all = given;
        for name in unset {
            if all.by_name.remove(name).is_none() && deleted.iter().all(|it| it.name != *name) {
                session.log(&format!(
                    "warning: --unset-env has no effect, because {} lacks {name}",
                    path.display()
                ));
            }
        }
        all.extend(kept);
        let text = variables_text(&all.by_name);
        Ok((all, Some(text), changes))
    }

    /// Returns the file that the supervisor has while edited variables have not served.
    pub(super) fn trial_variables(&self) -> String {
        format!("{}/{}.variables", self.state, self.name)
    }

    /// Returns the user's lines in `NAME.env`. Fails if the user has set up the whole service.
    pub(super) fn own_lines(&self) -> Result<String, CliError> {
        let Some(text) = self.layout.read(&self.env)? else { return Ok(String::new()) };
        let text = text.replace("\r\n", "\n");
        let has_own_token = self.layout.has(&self.token) && !self.layout.has(&self.marker);
        match user_part(&text) {
            Some(lines) => Ok(lines),
            None if !has_own_token && !assignments(&text).iter().any(|it| is_own_variable(&it.name)) => {
                Ok(text)
            }
            None => Err(CliError::Refused {
                what: format!("{} was not written by `registryctl install`", self.layout.shown(&self.env)),
                hint: format!(
                    "run `systemctl disable --now {}`, and move that file and the token beside it away",
                    self.unit
                ),
            }),
        }
    }

    /// Fails if systemd would drop a line of `NAME.env`, and log its value. Warns of what else will not arrive as written.
    pub(super) fn check_variables(
        &self,
        session: &Session<'_>,
        flags: &RunFlags,
        all: &Variables,
    ) -> Result<(), CliError> {
        let (file, text) = (self.layout.shown(&self.env), self.layout.read(&self.env)?.unwrap_or_default());
        let real = |path: &str| Path::new(path).canonicalize().ok();
        if flags.values("env-file").any(|path| real(path).is_some_and(|path| Some(path) == real(&file))) {
            let hint = "move your variables to a file in another directory".to_owned();
            return Err(CliError::Usage {
                what: format!("--env-file names the unit's own file {file}"),
                hint,
            });
        }
        for found in assignments(&text).iter().filter(|it| !is_own_variable(&it.name)) {
            let (place, name) = (format!("{file}, line {}", found.line), &found.name);
            if !is_variable(name) {
                return Err(CliError::Usage {
                    what: format!(
                        "{place}: systemd would drop this line, because it has `export` or an invalid name"
                    ),
                    hint: "write NAME=VALUE, or move your variables to another file and give --env-file"
                        .to_owned(),
                });
            }
            if let Some(surprise) = found.surprise {
                session
                    .log(&format!("warning: {place}: systemd {surprise}; --env-file reads dotenv's syntax"));
            }
            let is_for_engine =
                ["DOCKER_", "CONTAINER", "REGISTRY_", "FLUX_"].iter().any(|it| name.starts_with(it));
            if all.by_name.get(name).is_some_and(|it| it.value != found.value) {
                session.log(&format!(
                    "warning: {place}: the program gets {name} from --env or --env-file instead"
                ));
            } else if flags.has("image")
                && !is_for_engine
                && !flags.command.iter().any(|word| word.ends_with(name.as_str()))
            {
                session.log(&format!(
                    "warning: {place}: {name} reaches the engine, but not the container; use --env-file"
                ));
            }
        }
        for (name, _) in all.pairs().filter(|(name, _)| !is_variable(name) && !flags.has("image")) {
            session.log(&format!("warning: the shell that starts the program may drop the variable {name}; use `_` for `.` and `-`"));
        }
        Ok(())
    }
}
