//! What a backup records of a service besides its files, and installing it again from those.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use flux_session::host::layout::{self, Layout, failed};
use flux_session::host::secret;
use flux_session::{CliError, Session};
use flux_supervisor::UnitStatus;
use nix::unistd::{Group, User};
use serde::{Deserialize, Serialize};

use super::Service;
use super::account::find_user;
use super::acl::Subject;
use super::sandbox::{SANDBOX_DROP_IN, VOLUME_GROUP};
use super::writable::Writable;
use crate::servers::{internal, start};
use crate::service::{routes, run_flags};
use crate::system::changes::Changes;
use crate::system::unit_syntax::{assignments, words};
use crate::system::{failpoint, journal, units};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SavedService {
    pub name: String,
    /// Those of `--grant`, which only the registry has.
    grants: Vec<String>,
    is_enabled: bool,
    /// The id of [`VOLUME_GROUP`], which differs between hosts.
    volume_group: Option<u32>,
    /// The name of the host's user that a container runs as, and the engine's flag with its ids.
    container_user: Option<(String, String)>,
}

/// Returns the services of this host, in the order of their installation. It adds those whose grants it cannot read to
/// `omissions`. With `outage`, which says why the registry does not respond, it does not ask for them.
pub(crate) async fn installed(
    session: &Session<'_>,
    layout: &Layout,
    mut outage: Option<String>,
    omissions: &mut Vec<String>,
) -> Result<Vec<SavedService>, CliError> {
    let (mut files, mut all) = (layout.file_names(layout::SERVICES)?, Vec::new());
    files.sort_by_cached_key(|file| {
        layout.path(layout::SERVICES).join(file).metadata().and_then(|it| it.modified()).ok()
    });
    for file in files {
        let Some(Ok(service)) = file.strip_suffix(".token").map(|name| Service::new(layout, name)) else {
            continue;
        };
        let grants = match &outage {
            Some(why) => Err(why.clone()),
            None => Box::pin(service.further_grants(session)).await.map_err(|error| {
                let is_outage = matches!(error, CliError::TimedOut { .. });
                let why = error.explain(&[]).1;
                outage = is_outage.then(|| why.clone());
                why
            }),
        };
        let grants = grants.unwrap_or_else(|why| {
            omissions.push(format!("any --grant of the service {}: {why}", service.name));
            Vec::new()
        });
        let is_enabled = !matches!(service.property("UnitFileState").await.as_str(), "disabled" | "masked");
        all.push(SavedService {
            name: service.name.to_owned(),
            grants,
            is_enabled,
            volume_group: volume_group(),
            container_user: container_user(&layout.read(&service.env).ok().flatten().unwrap_or_default()),
        });
    }
    Ok(all)
}

/// Gives a service whose files are in place its token, user and paths, and starts it. It can be repeated.
pub(crate) async fn reinstall(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    saved: &SavedService,
) -> Result<(), CliError> {
    let service = Service::new(layout, &saved.name)?;
    service.connect(session)?;
    let env = layout.read(&service.env)?.unwrap_or_default();
    let variables: BTreeMap<String, String> =
        assignments(&env).into_iter().map(|it| (it.name, it.value)).collect();
    // It may have been uninstalled since an earlier attempt.
    let Some(command) = variables.get("COMMAND") else {
        session.log(&format!(
            "skipped {}, because {} has no COMMAND",
            service.name,
            layout.shown(&service.env)
        ));
        return Ok(());
    };
    let run = Box::new(run_flags::of_unit(service.name, &variables)?);
    if !layout.has(&service.token) {
        let hosts = routes::hosts(&run.routes.parse(service.name)?);
        let token = secret::token()?;
        service.add_token(session, changes, &token, &hosts, &saved.grants).await??;
        failpoint::reach("restore-service");
        service.revoke_tokens(session, changes, &secret::hash(&token)).await?;
        changes.write(&service.token, &format!("{token}\n"), 0o600, None)?;
    }
    let options = variables.get("OPTIONS").map(|it| words(it)).unwrap_or_default();
    let has = |flag: &str| options.iter().any(|word| word.split('=').next() == Some(flag));
    let mut version = run.instance.version.clone();
    if has("--follow") {
        let list = Box::pin(session.client.deploys(Some(service.name))).await;
        let list =
            list.map_err(|error| failed(&format!("cannot read the version of {}", service.name), &error))?;
        version = list
            .value
            .iter()
            .map(|it| &it.current_version)
            .find(|it| !it.is_empty())
            .cloned()
            .unwrap_or(version);
    }
    let at = if version.is_empty() { "" } else { " at version " };
    session.log(&format!("restoring the service {}{at}{version}", service.name));
    if !layout.is_system {
        return Ok(());
    }
    start::reload_units().await?;
    Box::pin(service.restore_access(session, changes, saved, &words(command))).await?;
    Box::pin(service.record_nat(session)).await?;
    if !saved.is_enabled {
        session.log(&format!("{} is not started, because it was disabled", service.unit));
        return Ok(());
    }
    if has("--uses") {
        // The containers' network may have another address here.
        Box::pin(internal::provide(session, layout, changes, &run, has("--image"))).await?;
    }
    let since = SystemTime::now();
    if service.status().await.has_failed() {
        units::control(session, "stop", &service.unit).await?;
    }
    start::enable(session, changes, &service.unit).await?;
    let (UnitStatus::Failed(reason) | UnitStatus::NotReady(reason)) = service.status().await else {
        return Ok(());
    };
    journal::show(session, &service.unit, since).await;
    Err(CliError::Other(format!("{} is not ready: {reason}", service.unit)))
}

impl Service<'_> {
    /// Creates the unit's user, and gives it the variables and the paths of `--writable`.
    async fn restore_access(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        saved: &SavedService,
        command: &[String],
    ) -> Result<(), CliError> {
        let (layout, user) = (self.layout, self.account(&self.user_name().await?).await?);
        self.restrict_variables(changes, &user)?;
        let drop_in = layout.read(&format!("{}/{SANDBOX_DROP_IN}", self.drop_ins))?.unwrap_or_default();
        let (mut paths, mut subject) = (Writable::all_in(&drop_in), Subject::user(user.uid.as_raw()));
        // The ids follow the name, as those of files do with tar and rsync.
        if let Some((name, old)) = &saved.container_user
            && let Some(new) = find_user(name).filter(|_| command.contains(old))
        {
            let env = layout.read(&self.env)?.unwrap_or_default();
            changes.edit(&self.env, &env.replacen(old.as_str(), &user_flag(&new), 1))?;
        }
        let flag = |id: u32| format!("--group-add={id}");
        // `install` puts its flags for the engine first.
        if let Some((old, new)) = saved.volume_group.zip(volume_group())
            && let [first, rest @ ..] = command
            && [flag(old), flag(new)].contains(first)
        {
            let env = layout.read(&self.env)?.unwrap_or_default();
            changes.edit(&self.env, &env.replacen(first.as_str(), &flag(new), 1))?;
            let volumes =
                rest.iter().skip_while(|word| word.starts_with("--user=") || word.starts_with("--memory"));
            let volumes = volumes.map_while(|word| {
                word.strip_prefix("--volume=")?.split_once(':').filter(|(from, to)| from == to)
            });
            (paths, subject) = (volumes.map(|(path, _)| path.to_owned()).collect(), Subject::group(new));
        }
        for path in paths {
            for warning in
                Writable::new(Path::new(&path), &layout.path(&self.state))?.grant(&user, subject, None)?
            {
                session.log(&format!("warning: {warning}"));
            }
        }
        Ok(())
    }
}

fn container_user(env: &str) -> Option<(String, String)> {
    let command = assignments(env).into_iter().find(|it| it.name == "COMMAND")?;
    let flag = words(&command.value).into_iter().find(|word| !word.starts_with("--group-add="))?;
    let user = find_user(flag.strip_prefix("--user=")?.split_once(':')?.0)?;
    (user_flag(&user) == flag).then_some((user.name, flag))
}

fn user_flag(user: &User) -> String {
    format!("--user={}:{}", user.uid, user.gid)
}

fn volume_group() -> Option<u32> {
    Group::from_name(VOLUME_GROUP).ok().flatten().map(|group| group.gid.as_raw())
}
