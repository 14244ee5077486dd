//! Starts the management of hosts on a node that `registryctl init` or `join` has set up.

use std::{io::ErrorKind, path::Path, time::Duration};

use flux_input::command;
use flux_input::file::{self, Streams};
use proto::registry::v1::HostSeed;
use registry_core::registry::{Gate, HostFiles};
use tokio::{
    task::block_in_place,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::error;

use crate::cli::SecurityArgs;

/// The maximum size of the seed file.
const SEED_MEBIBYTES_MAX: u64 = 1;

/// How long the client ports wait for the seed. A node that is ready should accept the tokens and the invitation in it.
const SEED_WAIT: Duration = Duration::from_secs(20);

/// The pause between attempts to store the seed.
const SEED_PAUSE: Duration = Duration::from_millis(50);

/// Lets the node admit hosts, and stores the seed if the cluster is new. Does nothing without `--tls-ca-key`.
pub async fn start(gate: &Gate, security: &SecurityArgs, tracker: &TaskTracker, stop: &CancellationToken) {
    let Some(files) = files(security) else { return };
    tracker.spawn(stop.clone().run_until_cancelled_owned(gate.manage_hosts(files)));
    let Some(seed) = security.seed_file.as_deref().and_then(|path| block_in_place(|| read_seed(path))) else {
        return;
    };
    let stored = tracker.spawn(stop.clone().run_until_cancelled_owned(Box::pin(store(gate.clone(), seed))));
    let _ = timeout(SEED_WAIT, stored).await; // the task keeps trying
}

/// Returns whether the node has the settings that `registryctl init` and `join` write.
pub fn is_host(security: &SecurityArgs) -> bool {
    files(security).is_some()
}

/// Follows an error whose own remedy is for a node that was set up by hand.
pub fn replacement_steps(name: &str) -> String {
    format!(
        "on a host from `registryctl init` or `join`, do this instead: run `{remove}` and `registryctl invite` on another \
         node, and then `registryctl join` here. If no other node has the data, see `registryctl recover --help` and \
         `registryctl init --restore`",
        remove = command!("registryctl hosts remove {}", name),
    )
}

fn files(security: &SecurityArgs) -> Option<HostFiles> {
    Some(HostFiles {
        ca: security.tls_ca.clone()?,
        ca_key: security.tls_ca_key.clone()?,
        certificate: security.tls_cert.clone()?,
        root_token: security.root_token_file.clone()?,
    })
}

fn read_seed(path: &Path) -> Option<HostSeed> {
    let why = match file::read(path, SEED_MEBIBYTES_MAX, Streams::Refuse) {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => error.to_string(),
        Ok(bytes) => match serde_json::from_slice(&bytes) {
            Ok(seed) => return Some(seed),
            // The parser's message could quote a secret.
            Err(error) => format!("it is damaged at line {}", error.line()),
        },
    };
    error!(file = %path.display(), "cannot read the seed file: {why}");
    None
}

async fn store(gate: Gate, seed: HostSeed) {
    loop {
        match gate.seed_hosts(&seed).await {
            Ok(()) => return,
            Err(error) if error.is_retryable() => sleep(SEED_PAUSE).await,
            Err(error) => return error!(%error, "cannot store the seed file"),
        }
    }
}
