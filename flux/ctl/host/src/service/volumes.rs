//! The volumes of a service with `--image`: who may share them, and keeping them through a stop.

use flux_session::host::layout;
use flux_session::{CliError, Session};
use flux_supervisor::{Containers, Run, SharedVolume, shared_volumes, volume_prefix};

use super::Service;
use crate::servers::running::{self, State};
use crate::service::run_flags::{RunFlags, of_unit};
use crate::system::units;

pub(super) const CONFLICT_REMEDY: &str =
    "mount it with `:ro` in one of them, or add --share-volumes if both may write to it at once";

impl Service<'_> {
    /// Fails if the flags `run` would let two copies or two services write to one volume, unless the `old` flags already do.
    pub(super) fn require_own_volumes(&self, run: &Run, old: Option<&Run>) -> Result<(), CliError> {
        run.require_separate_volumes(old)?;
        let already = old.and_then(|old| self.volume_conflict(old));
        match self.volume_conflict(run).filter(|conflict| Some(conflict) != already.as_ref()) {
            Some(what) => Err(CliError::Refused { what, hint: CONFLICT_REMEDY.to_owned() }),
            None => Ok(()),
        }
    }

    /// Returns the service's containers. `run` has the flags of its unit.
    pub(super) async fn containers(&self, run: &Run) -> Result<Containers, CliError> {
        let mut environment = Box::pin(self.environment()).await?;
        environment.insert("STATE_DIRECTORY".to_owned(), self.layout.shown(&self.state));
        Containers::new(
            run,
            environment.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        )
    }

    /// Fails if the service's containers could not start beside what else the engine runs. The unit reports an engine that
    /// does not answer.
    pub(super) async fn require_fitting_engine(&self, run: &Run) -> Result<(), CliError> {
        let Ok(containers) = self.containers(run).await else { return Ok(()) };
        containers.conflict().await.map_or(Ok(()), |conflict| Err(conflict.into_error()))
    }

    /// Fails if the service would start without its data, or without a place for it. The supervisor of a unit that starts anew
    /// only warns, as it must at a boot.
    pub(super) async fn require_data(
        &self,
        session: &Session<'_>,
        flags: &RunFlags,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        let (next, old) = (Box::new(flags.check()?), self.flags());
        let Some(run) = old.iter().chain([&next]).find(|run| run.image.is_some()) else { return Ok(()) };
        let mut recorded = None;
        if self.layout.is_system {
            let Ok(containers) = self.containers(run).await else { return Ok(()) };
            let deploys = Box::pin(session.client.deploys(Some(self.name))).await.map(|answer| answer.value);
            recorded = deploys
                .into_iter()
                .flatten()
                .map(|own| own.current_version)
                .find(|version| !version.is_empty());
            containers.require_data(session, &next, recorded.clone()).await?;
        }
        if next.image.is_some() && next.expects_data() {
            let may_pull = self.layout.is_system && !is_dry_run;
            self.containers(&next).await?.require_volume(session, recorded, may_pull).await?;
        }
        Ok(())
    }

    /// Describes a volume in which both this service and another of this host can write, unless one of them allows that.
    pub(super) fn volume_conflict(&self, run: &Run) -> Option<String> {
        let own = shared_volumes(run);
        let files = self.layout.file_names(layout::SERVICES).ok()?;
        let mut others =
            files.iter().filter_map(|file| file.strip_suffix(".env")).filter(|name| *name != self.name);
        others.find_map(|name| {
            let other = Service::new(self.layout, name)
                .ok()?
                .flags()
                .filter(|other| !other.overlap && !other.share_volumes && !run.share_volumes)?;
            let theirs = shared_volumes(&other);
            let prefix = volume_prefix(name);
            let volume = own.iter().find(|it| {
                theirs.contains(it)
                    || matches!(it, SharedVolume::Named(volume) if volume.starts_with(&prefix))
            })?;
            Some(format!("{} and {name} both write to {volume}", self.name))
        })
    }

    /// Records the host names of the containers, which an outdated supervisor may lose at a stop.
    pub(super) async fn keep_host_names(&self) -> Result<(), CliError> {
        let Some(run) = self.flags().filter(|run| run.image.is_some() && self.layout.is_system) else {
            return Ok(());
        };
        if matches!(running::look(&self.unit, "registryctl").await, Ok(State::Current | State::Stopped)) {
            return Ok(());
        }
        let adopt = async { self.containers(&run).await?.adopt_host_names().await };
        Box::pin(adopt).await.map_err(|error| CliError::Refused {
            what: format!("cannot record the host names of the containers of {}: {}", self.name, error.explain(&[]).1),
            hint: format!(
                "check the container engine, and repeat the command; if the service has no data to keep, first run `systemctl stop {}`",
                self.unit
            ),
        })
    }

    /// Says so if the service has volumes for the paths that its image declares.
    pub(super) async fn mention_volumes(&self, session: &Session<'_>) {
        let Some(run) = self.flags().filter(|run| run.image.is_some()) else { return };
        let Ok(containers) = self.containers(&run).await else { return };
        if let Ok(true) = containers.use_volumes().await
            && let Ok(names) = containers.volumes().await
        {
            let order = match run.overlaps() && !run.overlap {
                true => "; that implies --stop-first",
                false => "",
            };
            session.log(&format!("{} keeps its data in the volumes {}{order}", self.name, names.join(", ")));
            if run.copies > 1 {
                session.log(
                    "warning: each copy has its own volumes, so the copies do not see each other's data",
                );
            }
        }
    }

    /// Says which volumes stay after the service is removed.
    pub(super) async fn mention_kept_volumes(&self, session: &Session<'_>) {
        let Some(run) = self.flags().filter(|run| run.image.is_some() && self.layout.is_system) else {
            return;
        };
        let Ok(containers) = self.containers(&run).await else { return };
        if let Some(names) = containers.volumes().await.ok().filter(|names| !names.is_empty()) {
            session.log(&format!(
                "the volumes {} stay, and a later `install` uses them; to delete them, run `uninstall` with --delete-volumes",
                names.join(", ")
            ));
        }
    }

    /// Deletes the volumes of a service that has stopped.
    pub(super) async fn delete_volumes(&self, session: &Session<'_>) -> Result<(), CliError> {
        let mut all = Vec::from_iter(self.flags().filter(|run| run.image.is_some()));
        // An earlier `uninstall` may have removed the flags, which name the engine.
        if all.is_empty() {
            for engine in ["docker", "podman"] {
                if !units::query(engine, &["--version"]).await.is_empty() {
                    let options = ("OPTIONS".to_owned(), format!("--image none --engine {engine}"));
                    all.push(Box::new(of_unit(self.name, &[options].into())?));
                }
            }
        }
        let mut deleted = Vec::new();
        for run in all {
            deleted.extend(self.containers(&run).await?.delete_volumes().await?);
        }
        session.log(&match deleted.is_empty() {
            true => format!("found no volume of {} to delete", self.name),
            false => format!("deleted the volumes {}", deleted.join(", ")),
        });
        Ok(())
    }
}
