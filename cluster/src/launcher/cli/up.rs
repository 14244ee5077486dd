//! `up`: starts a cluster, prints its addresses, runs until interrupted, and cleans up.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::OnceLock,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use flux_input::shell;

use super::{Up, welcome::welcome};
use crate::launcher::{
    launch::{Features, launch},
    output::{note, print_line},
    prometheus,
    signals::Signals,
    state::Recent,
};
use crate::{Cluster, Lifetime, Options, Pid, Ports, program};

/// Interval between checks for processes that have exited or restarted.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn up(up: Up, dir: Option<PathBuf>) -> Result<()> {
    let prometheus = up.prometheus.then(prometheus::find).transpose()?;
    if cfg!(debug_assertions) && program::is_run_by_cargo() {
        note(
            "note: this is an unoptimised development build; for a release build, use `cargo run --release -p cluster -- up`",
        );
    } else if cfg!(debug_assertions) {
        note("note: this is an unoptimised development build");
    }
    let mut signals = Signals::new()?;
    let recent = Recent::of_user().context("cannot open the list of running clusters")?;
    recent.sweep();
    let options = options(&up, dir.clone());
    warn_about_unused_flags(&up, &options);
    let started = *STARTED.get_or_init(Instant::now);
    let launch =
        launch(options.clone(), Features { secure: up.secure, adapters: up.adapters, internal: true });
    let mut cluster = tokio::select! {
        // Dropping this future kills the processes that it started.
        launched = Box::pin(launch) => launched?,
        () = signals.recv() => {
            note("interrupted during startup; all processes were stopped");
            return Ok(());
        }
    };
    if let Some(program) = prometheus {
        progress("starting Prometheus");
        if let Err(error) = Box::pin(prometheus::start(&cluster, &program, &options)).await {
            cluster.abandon();
            return Err(error);
        }
    }
    if let Err(error) = recent.push(cluster.dir()) {
        let dir = shell::word(&cluster.dir().to_string_lossy());
        note(&format!(
            "warning: cannot record the cluster as the most recent one ({error}); select it with --dir {dir}"
        ));
    }
    note(&format!("{:5.1} s  cluster is ready", started.elapsed().as_secs_f32()));
    print_line(&welcome(&cluster, dir.is_some(), up.detach).await?);
    if up.detach {
        return Ok(());
    }
    let dir = cluster.dir().to_owned();
    tokio::select! {
        () = signals.recv() => note("\nstopping balancers, then backends, then nodes (press Ctrl-C again to kill them)"),
        watched = watch(&cluster) => watched?,
    }
    tokio::select! {
        done = cluster.shutdown() => done?,
        () = signals.recv() => note("killed the remaining processes"),
    }
    drop(recent.remove(&dir)); // readers of the list skip stopped clusters anyway
    note("all processes stopped");
    Ok(())
}

/// The start time of `up`. It is static because `progress` is passed as a function pointer and cannot capture it.
static STARTED: OnceLock<Instant> = OnceLock::new();

fn progress(line: &str) {
    note(&format!("{:5.1} s  {line}", STARTED.get_or_init(Instant::now).elapsed().as_secs_f32()));
}

fn warn_about_unused_flags(up: &Up, options: &Options) {
    if up.strategy.is_some() && options.balancers == 0 {
        note("warning: --strategy has no effect with --balancers 0");
    }
    if (up.free_ports || up.strict_ports) && options.dir.as_deref().and_then(Cluster::layout).is_some() {
        let flag = if up.free_ports { "--free-ports" } else { "--strict-ports" };
        note(&format!(
            "warning: the cluster in --dir keeps its ports, so {flag} applies only to new listeners"
        ));
    }
}

fn options(up: &Up, dir: Option<PathBuf>) -> Options {
    let defaults = Options::default();
    // An existing cluster directory supplies the defaults for the process counts and the address.
    let stored = dir.as_deref().and_then(Cluster::layout);
    let usual = ((defaults.nodes, defaults.balancers, defaults.backends), defaults.host);
    let ((nodes, balancers, backends), host) = stored.unwrap_or(usual);
    let ports = match (up.strict_ports, up.free_ports) {
        (true, _) => Ports::Strict,
        (_, true) => Ports::Free,
        _ => Ports::Default,
    };
    Options {
        nodes: up.nodes.unwrap_or(nodes),
        balancers: up.balancers.unwrap_or(balancers),
        backends: up.backends.unwrap_or(backends),
        host: up.host.unwrap_or(host),
        strategy: up.strategy.clone(),
        node_args: up.log_store.iter().flat_map(|store| ["--log-store".into(), store.clone()]).collect(),
        lifetime: if up.detach { Lifetime::Detached } else { Lifetime::Owned },
        dir,
        ports,
        wires: true,
        progress,
        ..defaults
    }
}

/// Reports processes that start or exit. Fails when the cluster's directory is removed.
async fn watch(cluster: &Cluster) -> Result<()> {
    let mut known: BTreeMap<String, Option<Pid>> = cluster.running()?.into_iter().collect();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        for (name, now) in cluster.running()? {
            let before = known.insert(name.clone(), now).flatten();
            match (before, now) {
                (before, Some(pid)) if before != now => note(&format!("{name} is up, pid {}", pid.pid)),
                (Some(_), None) => {
                    note(&format!("{name} is down; to restart it: {} start {name}", program::command()))
                }
                _ => (),
            }
        }
    }
}
