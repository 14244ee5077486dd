//! The files from which the cluster's Prometheus reads the addresses of the nodes and balancers.

use std::{fs, io, path::Path};

use serde_json::json;

use crate::launcher::{
    spec::Kind,
    state::{self, State},
};

/// The name of the program, and of its directory and log in the cluster's directory.
pub(crate) const NAME: &str = "prometheus";
/// The jobs whose targets are in files.
pub(crate) const JOBS: [&str; 2] = ["registry", "balancer"];

/// Brings the target files up to date with the processes of the cluster in `dir`, if it has a Prometheus.
pub(crate) fn write_targets(dir: &Path, state: &State) -> io::Result<()> {
    if state.prometheus.is_none() {
        return Ok(());
    }
    let mut targets: [Vec<&str>; 2] = Default::default();
    for process in &state.processes {
        let (job, url) = match &process.spec.kind {
            Kind::Node { rest, .. } => (0, rest),
            Kind::Balancer { admin, .. } => (1, admin),
            Kind::Backend { .. } => continue,
        };
        targets[job].extend(url.split_once("://").map(|(_, address)| address));
    }
    for (job, targets) in JOBS.into_iter().zip(targets) {
        let (file, text) =
            (dir.join(NAME).join(format!("{job}.json")), json!([{"targets": targets}]).to_string());
        if fs::read_to_string(&file).ok().as_ref() != Some(&text) {
            state::replace(&file, text.as_bytes())?;
        }
    }
    Ok(())
}
