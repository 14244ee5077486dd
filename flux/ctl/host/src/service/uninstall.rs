//! The `uninstall` command.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_session::host::layout::Layout;
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;

use super::Service;
use crate::config::service_files::user_part;
use crate::system::changes::Changes;
use crate::system::units;

/// The exit code of a supervisor that has ended a copy with SIGKILL.
const KILLED: &str = "137";

#[derive(Debug, Args)]
pub struct Uninstall {
    /// Service name.
    service: String,
    /// Also delete the service's variables, which a later `install` would use.
    #[arg(long, conflicts_with = "host")]
    delete_variables: bool,
    /// Also delete the volumes that hold the data of the image's VOLUME paths. Volumes that you have named stay.
    #[arg(long, conflicts_with = "host")]
    delete_volumes: bool,
    /// Only tell the registry that this other host no longer runs the service. Use it for a host that is lost or has
    /// a new address.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) host: Option<String>,
    #[command(flatten)]
    _on: crate::remote::On,
    /// Whether it is a step of `apply`, which decides the routes and settings itself.
    #[arg(skip)]
    pub(crate) is_of_site: bool,
}

pub(crate) async fn run(
    session: &mut Session<'_>,
    layout: &Layout,
    flags: &Uninstall,
) -> Result<(), CliError> {
    if let Some(host) = &flags.host {
        return forget(session, &flags.service, host).await;
    }
    let (service, mut changes) = (Service::new(layout, &flags.service)?, Changes::new(layout));
    service.connect(session)?;
    let result = Box::pin(service.uninstall(session, &mut changes, flags)).await;
    let state = changes.end(session, result).await?;
    service.print(session, state)
}

async fn forget(session: &mut Session<'_>, service: &str, host: &str) -> Result<(), CliError> {
    let answer = Box::pin(session.client.remove_placement(service, host)).await;
    if !answer.map_err(|error| CliError::call("cannot end the placement", error))?.value {
        let hint = "give the host as `registryctl services` names it".to_owned();
        return Err(CliError::NotFound { what: format!("{service} has no placement on {host}"), hint });
    }
    let text = match session.output.json {
        true => line(&json!({ "service": service, "host": host, "state": "removed" })),
        false => format!("{service} is no longer expected on {host}, unless it still runs there\n"),
    };
    session.print(&text)
}

impl Service<'_> {
    async fn uninstall(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        flags: &Uninstall,
    ) -> Result<&'static str, CliError> {
        changes.lock(session).await?;
        let own_lines = self.own_lines()?;
        let is_installed = self.layout.read(&self.env)?.is_some_and(|text| user_part(&text).is_some());
        if self.layout.is_system && is_installed {
            changes.are_kept = true;
            self.disable(session).await?;
        }
        if let Some(host) = self.host().await {
            self.end_placement(session, &host).await?;
        }
        let revoked = self.revoke_tokens(session, changes, "").await?;
        match flags.delete_volumes {
            true => Box::pin(self.delete_volumes(session)).await?,
            false => Box::pin(self.mention_kept_volumes(session)).await,
        }
        self.remove_files(session, changes, &own_lines, flags.delete_variables)?;
        if !is_installed && revoked == 0 {
            return Ok("not installed");
        }
        if flags.is_of_site {
            return Ok("removed");
        }
        session.log(&format!("{} keeps its user, its directory /{} and any routes", self.name, self.state));
        if self.seed()?.is_none()
            && let Ok(answer) = Box::pin(session.client.service_settings(self.name)).await
            && answer.value.services.get(self.name).is_some_and(|settings| settings.internal)
        {
            session.log(&format!(
                "it stays internal; once no host runs it, run `registryctl service set {} --internal=false`",
                self.name
            ));
        }
        Ok("removed")
    }

    /// Drains and stops the unit, also for later boots.
    pub(super) async fn disable(&self, session: &Session<'_>) -> Result<(), CliError> {
        Box::pin(self.keep_host_names()).await?;
        let was_active = units::is_active(&self.unit).await;
        units::control(session, "stop", &self.unit).await?;
        if was_active && self.property("ExecMainStatus").await == KILLED {
            let unit = &self.unit;
            session.log(&format!(
                "warning: killed a copy that outlasted --grace; `journalctl -u {unit}` names it"
            ));
        }
        units::control(session, "disable", &self.unit).await?;
        let _ = units::systemctl(&["reset-failed", &self.unit]).await; // fails if the unit had not failed
        Ok(())
    }

    /// Removes what `install` has written. `own_lines` is the user's part of the environment file.
    pub(super) fn remove_files(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        own_lines: &str,
        deletes_variables: bool,
    ) -> Result<(), CliError> {
        self.write_drop_ins(changes, &[None, None, None])?;
        // A later installation must not inherit a drain, an image or earlier variables. The files may be missing.
        for ending in ["slots", "images", "variables"] {
            let _ = std::fs::remove_file(self.layout.path(&format!("{}/{}.{ending}", self.state, self.name)));
        }
        for path in
            [&self.marker, &self.token].into_iter().chain(deletes_variables.then_some(&self.variables))
        {
            changes.remove(path)?;
        }
        for path in self.stored_kept_files()?.keys() {
            changes.remove(path)?;
        }
        // The environment file goes last, because it is what a repetition looks for.
        match deletes_variables || own_lines.trim().is_empty() {
            true => changes.remove(&self.env)?,
            false => changes.write(&self.env, own_lines, 0o600, None)?,
        };
        for path in [&self.variables, &self.env].into_iter().filter(|path| self.layout.has(path)) {
            changes.restrict(path, None)?;
            session.log(&format!(
                "the variables in {} stay; to delete them, remove that file",
                self.layout.shown(path)
            ));
        }
        Ok(())
    }

    /// Tells the registry that the service no longer runs as `host`. A refusal is only logged, so that it blocks no clean-up.
    pub(super) async fn end_placement(&self, session: &Session<'_>, host: &str) -> Result<(), CliError> {
        let (Some(token), None) = (self.layout.read(&self.token)?, self.seed()?) else { return Ok(()) };
        let client = self.layout.client(session, token.trim())?;
        if let Err(error) = Box::pin(client.remove_placement(self.name, host)).await {
            session.log(&format!(
                "warning: the registry may still expect {0} here: {error}; run `registryctl uninstall {0} --host {host}` on a node",
                self.name
            ));
        }
        Ok(())
    }
}
