//! `cluster bench train`: the workload from which `cluster/deploy/package --pgo` collects its profile.
//!
//! The compiler optimises code for size if the training never runs it, so every busy path belongs here. Requests are
//! counted, not timed, so that the mix is the same on any machine. This process is the client and the backend, which keeps
//! both out of the profile. Each server must be stopped gracefully, because it writes its profile when it exits.

use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::{balancer, registry};

const TIMEOUT: Duration = Duration::from_secs(900);

/// Runs the workload, and fails if any request fails. `note` receives progress messages.
pub(crate) async fn run(note: fn(&str)) -> Result<()> {
    let dir = tempfile::tempdir().context("cannot create a temporary directory")?;
    let both = async {
        Box::pin(balancer::training::run(dir.path(), note)).await?;
        Box::pin(registry::training::run(dir.path(), note)).await
    };
    tokio::time::timeout(TIMEOUT, both)
        .await
        .with_context(|| format!("the training did not finish within {TIMEOUT:?}"))?
}
