//! What else the engine has that a service's containers cannot work with.

use flux_session::CliError;

use super::engine::{CALL_TIMEOUT, Engine};
use super::inspect::Inspected;
use super::ledger::Ledger;
use super::volumes;
use crate::settings::flags::Run;
use crate::settings::mounts::{SharedVolume, normalised, shared_volumes};
use crate::settings::words::Words;

/// A reason not to start a service's containers.
pub enum Conflict {
    /// A running container of another tool or service can write to a volume or a directory of the service. Two database
    /// servers on one directory lose data.
    Writer {
        /// The container's name.
        container: String,
        /// The volume's name, or the directory.
        volume: String,
    },
    /// Docker publishes no port of a container on this network.
    InternalNetwork(String),
}

impl Conflict {
    /// Returns the error that refuses the start.
    pub fn into_error(self) -> CliError {
        match self {
            Conflict::Writer { container, volume } => CliError::Refused {
                what: format!("the container {container} is using the volume {volume}"),
                hint: "stop and remove that container first, or mount the volume with `:ro` on one side; if both may write to \
                       it at once, add --share-volumes"
                    .to_owned(),
            },
            Conflict::InternalNetwork(name) => CliError::Usage {
                what: format!("the network {name} is internal, so the engine publishes no port for the balancers"),
                hint: "give a network that was created without --internal".to_owned(),
            },
        }
    }
}

/// Returns `None` also if the engine does not answer, which the start of a container then reports.
pub(super) async fn find(engine: &Engine, words: &Words, ledger: &Ledger) -> Option<Conflict> {
    let is_foreign = |container: &Inspected, volume: &str| match container.label("flux.run") {
        None => true,
        // The service that came second has needed --share-volumes, which must not stop the first.
        label => !engine.owns(label) && !ledger.has_served_with(volume),
    };
    match Box::pin(internal_network(engine, words)).await {
        Some(name) => Some(Conflict::InternalNetwork(name)),
        None => Box::pin(writer(engine, is_foreign)).await,
    }
}

/// Returns a network of the service if all of them are internal.
async fn internal_network(engine: &Engine, words: &Words) -> Option<String> {
    if engine.launch.flags.is_worker() || words.has_host_network() {
        return None;
    }
    let mut found = None;
    for value in words.values(&["--network", "--net"]) {
        let name = value.trim_start_matches("name=").split([',', ':']).next().unwrap_or(value);
        let text = engine.call(["network", "inspect", name], CALL_TIMEOUT).await.ok()?;
        // Podman writes the key in lower case, and publishes the ports of such a network too.
        if serde_json::from_str::<serde_json::Value>(&text).ok()?[0]["Internal"] != true {
            return None;
        }
        found = Some(name.to_owned());
    }
    found
}

/// Returns the volumes and directories that no other container may write. `--volumes-from` is meant to share.
pub(super) fn exclusive_volumes(flags: &Run) -> Vec<String> {
    let name = |volume| match volume {
        SharedVolume::Named(name) => Some(name),
        SharedVolume::OfContainer(_) => None,
    };
    shared_volumes(flags).into_iter().filter_map(name).filter(|_| !flags.share_volumes).collect()
}

/// Returns a container of another `run` of this service that writes to one of its volumes. Call it while no own copy runs.
pub(super) async fn twin(engine: &Engine, words: &Words) -> Option<Conflict> {
    let is_twin = |container: &Inspected, _: &str| {
        engine.owns(container.label("flux.run")) && !volumes::is_command(container, words)
    };
    Box::pin(writer(engine, is_twin)).await
}

/// Returns a running container that `counts`, and can write to one of the service's volumes.
async fn writer(engine: &Engine, counts: impl Fn(&Inspected, &str) -> bool) -> Option<Conflict> {
    let own = exclusive_volumes(&engine.launch.flags);
    if own.is_empty() {
        return None;
    }
    let names = engine.call(["ps", "--format", "{{.Names}}"], CALL_TIMEOUT).await.ok()?;
    let running = Inspected::all(engine, &Vec::from_iter(names.split_whitespace())).await.ok()?;
    running.iter().find_map(|container| {
        let is_written = |volume: &&String| {
            let mut written = container.mounts.iter().filter(|mount| mount.is_writable);
            written.any(|mount| {
                mount.name == **volume || volume.starts_with('/') && mount.source == normalised(volume)
            })
        };
        let volume = own.iter().filter(|volume| counts(container, volume)).find(is_written)?.clone();
        Some(Conflict::Writer { container: container.name().to_owned(), volume })
    })
}
