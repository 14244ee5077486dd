//! The entry point of a cluster's child processes, and their exit when the owner dies.

use std::{ffi::OsString, io::Read as _, process::ExitCode, time::Duration};

use clap::Parser;
use nix::{sys::signal::Signal, unistd};

use crate::Cluster;
use crate::launcher::{
    backend, partition_proxy,
    process::{self, DETACHED_ENV, LIFELINE_ENV},
    spec::node_urls,
    state::Recent,
};

/// Time that an orphaned process has for a graceful shutdown.
const ORPHAN_GRACE: Duration = Duration::from_secs(5);

/// Runs the role named by the first argument (`node`, `balancer`, `backend`, `release` or `registryctl`) and returns its exit code. Returns
/// `None` if the argument is not a role. Call it first in `main`, before any runtime or other thread is started.
pub fn role_main() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    match args.next()?.to_str()? {
        "node" => Some(match partition_proxy::start(args.collect()) {
            Ok(args) => run("registry-node", args.into_iter(), registry_node::main),
            Err(error) => {
                eprintln!("error: cannot start the partition proxy: {error}");
                ExitCode::FAILURE
            }
        }),
        "balancer" => Some(run("balancer", args, balancer::main)),
        "backend" => Some(backend_main()),
        "release" => Some(run("release", args, backend::release::main)),
        "registryctl" => {
            Some(flux::cli::main_with_local_nodes(std::env::args_os().skip(1).collect(), local_nodes))
        }
        _ => None,
    }
}

/// Returns the URLs of the nodes of the user's most recent cluster that is running.
fn local_nodes() -> Vec<String> {
    let dir = Recent::of_user().ok().and_then(|recent| recent.running());
    let specs = dir.and_then(|dir| Cluster::open(&dir).ok()?.specs().ok());
    specs.map_or_else(Vec::new, |specs| node_urls(&specs))
}

/// Runs the role `backend`. Unlike [`role_main`], it does not link the servers into the caller.
pub fn backend_main() -> ExitCode {
    run("backend", std::env::args_os().skip(2), backend::main)
}

/// Returns whether a cluster started this process.
pub fn is_cluster_process() -> bool {
    [LIFELINE_ENV, DETACHED_ENV].iter().any(|name| std::env::var_os(name).is_some())
}

fn run<A: Parser>(name: &str, args: impl Iterator<Item = OsString>, main: fn(A) -> ExitCode) -> ExitCode {
    let args = A::parse_from(std::iter::once(name.into()).chain(args));
    if std::env::var_os(LIFELINE_ENV).is_some() {
        std::thread::Builder::new()
            .name("lifeline".into())
            .spawn(exit_with_owner)
            .expect("cannot spawn the lifeline thread");
    }
    if std::env::var_os(DETACHED_ENV).is_some() {
        // This fails only for a process group leader, and a detached child is not started as one.
        let _ = unistd::setsid();
    }
    main(args)
}

/// Blocks until the owner exits, then sends SIGTERM to this process. Forces an exit after [`ORPHAN_GRACE`].
fn exit_with_owner() {
    let _resumes = process::resume_with_lifeline();
    let mut buffer = [0; 64];
    let mut lifeline = std::io::stdin().lock();
    while lifeline.read(&mut buffer).is_ok_and(|bytes| bytes > 0) {}
    let _ = nix::sys::signal::kill(unistd::Pid::this(), Signal::SIGTERM);
    let deadline = std::time::Instant::now() + ORPHAN_GRACE;
    while let Some(rest) = deadline.checked_duration_since(std::time::Instant::now()) {
        std::thread::park_timeout(rest);
    }
    std::process::exit(1);
}
