//! A service's containers and volumes, for the commands that work beside its supervisor.

use std::ffi::OsString;
use std::rc::Rc;

use flux_plan::Cause;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

use super::conflicts::{self, Conflict};
use super::data::Storage;
use super::engine::Engine;
use super::host_names;
use super::image::Image;
use super::inspect::Inspected;
use super::ledger::Ledger;
use super::volumes::{self, COMMAND, USER_LABEL};
use crate::process::family::Family;
use crate::settings::flags::Run;
use crate::settings::launch::Launch;
use crate::settings::words::Words;

/// Access to a service's containers and volumes from outside its supervisor.
pub struct Containers(Engine);

impl Containers {
    /// The arguments are those of the supervisor.
    pub fn new(flags: &Run, environment: Vec<(OsString, OsString)>) -> Result<Containers, CliError> {
        let launch = Launch { environment, ..Launch::first(flags.clone()) };
        let family =
            Family::new(None).map_err(|error| CliError::Other(format!("cannot handle signals: {error}")))?;
        Ok(Containers(Engine::new(&Rc::new(family), &Rc::new(launch))))
    }

    /// Records the host names of the containers. A supervisor of 0.1.6 lets the engine choose them, and would lose them at a stop.
    pub fn adopt_host_names(&self) -> LocalBoxFuture<'_, Result<(), CliError>> {
        Box::pin(async move {
            let names = self.0.containers().await?;
            let containers = Vec::from_iter(names.split_whitespace().map(|name| (name, None)));
            Box::pin(host_names::adopt(&self.0, &containers)).await
        })
    }

    /// Returns a reason not to start the service's containers.
    pub fn conflict(&self) -> LocalBoxFuture<'_, Option<Conflict>> {
        Box::pin(async move {
            let flags = &self.0.launch.flags;
            let words = Words::of(flags, &flags.instance.version).ok()?;
            conflicts::find(&self.0, &words, &Ledger::read(&self.0.launch).await).await
        })
    }

    /// Fails if a supervisor with the flags `next` would start without the data of the last release. It pulls a missing
    /// image. `recorded` is the service's version in the registry. The supervisor reports an engine that does not answer.
    pub fn require_data<'a>(
        &'a self,
        session: &'a Session<'_>,
        next: &'a Run,
        recorded: Option<String>,
    ) -> LocalBoxFuture<'a, Result<(), CliError>> {
        Box::pin(async move {
            let last = Ledger::last_storage(&self.0).await.unwrap_or_default();
            if last.is_empty() {
                return Ok(());
            }
            let unused = if next.image.is_some() {
                let launch = Rc::new(Launch { flags: next.clone(), ..Launch::clone(&self.0.launch) });
                let version = recorded.filter(|_| next.follow).map_or_else(|| launch.next_version(), Ok)?;
                let mut image = Image::new(&self.0.family, &launch, &version)?;
                Box::pin(image.obtain(session, Cause::Start, None)).await?;
                Box::pin(image.unused_data()).await?
            } else {
                last.unused_by(&self.0, &Storage::default(), next).await
            };
            unused.map_or(Ok(()), |unused| unused.require_consent())
        })
    }

    /// Fails if the service looks like a database, and its containers would have no volume. It passes if the image is missing
    /// and it `may_pull` none, or if no version is known yet. The supervisor then checks the image at the first deploy.
    pub fn require_volume<'a>(
        &'a self,
        session: &'a Session<'_>,
        recorded: Option<String>,
        may_pull: bool,
    ) -> LocalBoxFuture<'a, Result<(), CliError>> {
        Box::pin(async move {
            let Engine { family, launch, .. } = &self.0;
            let version = recorded.filter(|_| launch.flags.follow).or_else(|| launch.next_version().ok());
            let Ok(mut image) = Image::new(family, launch, &version.unwrap_or_default()) else {
                return Ok(());
            };
            // The flags may have a volume, and only otherwise does the image matter.
            if image.require_volume().is_ok() || !may_pull && !image.is_present().await {
                return Ok(());
            }
            Box::pin(image.obtain(session, Cause::Start, None)).await?;
            image.require_volume()
        })
    }

    /// Returns the names of the volumes that the service keeps for its image's paths.
    pub fn volumes(&self) -> LocalBoxFuture<'_, Result<Vec<String>, CliError>> {
        Box::pin(async move { Box::pin(volumes::list(&self.0)).await })
    }

    /// Deletes those volumes, and returns their names.
    pub fn delete_volumes(&self) -> LocalBoxFuture<'_, Result<Vec<String>, CliError>> {
        Box::pin(async move { Box::pin(volumes::delete(&self.0)).await })
    }

    /// Returns whether a container mounts those volumes.
    pub fn use_volumes(&self) -> LocalBoxFuture<'_, Result<bool, CliError>> {
        Box::pin(async move {
            Ok(self
                .inspect()
                .await?
                .iter()
                .any(|it| it.label(USER_LABEL).is_some_and(|user| user != COMMAND)))
        })
    }

    /// Returns whether each container has a mount to which it can write.
    pub fn can_keep_data(&self) -> LocalBoxFuture<'_, Result<bool, CliError>> {
        let can_write = |container: &Inspected| container.mounts.iter().any(|mount| mount.is_writable);
        Box::pin(async move { Ok(self.inspect().await?.iter().all(can_write)) })
    }

    async fn inspect(&self) -> Result<Vec<Inspected>, CliError> {
        let names = self.0.containers().await?;
        Box::pin(Inspected::all(&self.0, &names.split_whitespace().collect::<Vec<_>>())).await
    }
}
