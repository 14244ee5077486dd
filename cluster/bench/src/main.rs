//! `cluster-bench`: the benchmarks, usually started as `cargo cluster bench`. See `docs/internals/benchmarks.md`.
//!
//! A benchmark stops every process that it started, even if it fails or is interrupted.
//!
//! | Module | Job |
//! |---|---|
//! | `registry` | Measures the registry, using `load` as the load generator and `etcd` and `consul` as the baselines |
//! | `balancer` | Measures the balancer against HAProxy and nginx, also with sick instances, and the cost of stored routes |
//! | `deploys` | Counts failed requests while a whole cluster is restarted and reconfigured |
//! | `certificates` | Measures a balancer with many automatic certificates, against HAProxy |
//! | `idle` | Measures hosts whose services get no requests |
//! | `training` | Runs the workload for a profile-guided build |
//! | `drains` | Times drain barriers, for `registry` and `deploys` |
//! | `machine` | Reads CPU and memory usage from the kernel |
//! | `servers` | Finds and runs `registry-node` and `balancer` |
//! | `external`, `net`, `relay` | Start programs; find ports and open connections; delay a connection |
//! | `report` | Compares results with their bounds and formats them |

mod balancer;
mod certificates;
mod consul;
mod deploys;
mod drains;
mod etcd;
mod external;
mod idle;
mod load;
mod machine;
mod net;
mod registry;
mod relay;
mod report;
mod servers;
mod training;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context as _, Result, bail};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use cluster::internal::{Format, Signals, is_cluster_process, is_run_by_cargo, note, print_line};

use crate::report::Report;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Run a benchmark on a cluster of its own.
#[derive(Debug, Parser)]
#[command(name = "cluster-bench", version = flux_runtime::version(), max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    task: Task,
    /// Run the servers of this `cluster` executable, such as /usr/bin/flux-cluster [default: the one built with this program].
    #[arg(long, global = true, value_name = "FILE", value_parser = servers::parse_executable)]
    executable: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t, global = true)]
    output: Format,
    /// Accepted because it is a global flag of `cluster`. Benchmarks always use a temporary directory.
    #[arg(long, global = true, hide = true, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Task {
    #[command(flatten)]
    Bench(Bench),
    /// Send the fixed mix of requests that trains a profile-guided build. Needs h2load, from Debian's nghttp2-client.
    Train,
}

#[derive(Debug, Subcommand)]
enum Bench {
    /// Measure the registry's speed, memory, failover and scale, against etcd if it is installed.
    Registry(registry::Args),
    /// Measure the balancer's CPU time, throughput, latency and memory, against HAProxy and nginx if they are installed.
    Balancer(balancer::Args),
    /// Count failed requests while backends and balancers are killed, restarted and reconfigured. None should fail.
    Deploys(deploys::Args),
    /// Measure the start and the handshakes of a balancer with many automatic certificates, against HAProxy if it is installed.
    Certificates(certificates::Args),
    /// Measure changes, memory and startup with many stored routes, against nginx if it is installed.
    Routes(balancer::routes::Args),
    /// Measure what one slow, failing or hanging instance costs callers, against HAProxy and nginx if they are installed.
    Sick(balancer::sick::Args),
    /// Measure the CPU time of three hosts whose services get no requests.
    Idle(idle::Args),
}

impl Bench {
    /// Runs the benchmark and prints its progress on stderr.
    async fn run(&self) -> Result<Report> {
        match self {
            Self::Registry(args) => registry::run(args, note).await,
            Self::Balancer(args) => balancer::run(args, note).await,
            Self::Deploys(args) => deploys::run(args, note).await,
            Self::Certificates(args) => Box::pin(certificates::run(args, note)).await,
            Self::Routes(args) => Box::pin(balancer::routes::run(args, note)).await,
            Self::Sick(args) => Box::pin(balancer::sick::run(args, note)).await,
            Self::Idle(args) => Box::pin(idle::run(args, note)).await,
        }
    }

    /// Returns whether a result that misses its required bound makes the command fail.
    fn checks(&self) -> bool {
        match self {
            Self::Registry(args) => args.check,
            Self::Balancer(args) => args.check,
            Self::Deploys(args) => args.check,
            Self::Certificates(args) => args.check,
            Self::Routes(args) => args.check,
            Self::Sick(args) => args.check,
            Self::Idle(args) => args.check,
        }
    }
}

fn main() -> ExitCode {
    flux_runtime::set_commit(flux_commit::commit!());
    // Otherwise `balancer` is the benchmark, not the server.
    if is_cluster_process()
        && let Some(code) = servers::role_main()
    {
        return code;
    }
    let command =
        if is_run_by_cargo() { Cli::command().bin_name("cargo cluster bench") } else { Cli::command() };
    let cli = Cli::from_arg_matches(&command.get_matches()).unwrap_or_else(|error| error.exit());
    // Several threads, so that the load generator is not the bottleneck.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    match runtime.context("cannot create the async runtime").and_then(|runtime| runtime.block_on(run(&cli))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(cli: &Cli) -> Result<()> {
    if let Some(executable) = &cli.executable {
        servers::select(executable)?;
    }
    if cli.dir.is_some() {
        note("warning: --dir has no effect with `bench`, which uses a temporary directory");
    }
    servers::prepare()?;
    let mut signals = Signals::new()?;
    let task = async {
        match &cli.task {
            Task::Bench(bench) => Box::pin(measure(bench, cli)).await,
            Task::Train => training::run(note).await,
        }
    };
    tokio::select! {
        // Dropping this future kills the processes that it started.
        result = task => result,
        () = signals.recv() => bail!("interrupted; all processes were stopped"),
    }
}

async fn measure(bench: &Bench, cli: &Cli) -> Result<()> {
    let mut report = Box::pin(bench.run()).await?;
    report.method.push(format!("executable: {}", servers::command("balancer")?.get_program().display()));
    match cli.output {
        Format::Json => print_line(&serde_json::to_string_pretty(&report)?),
        Format::Table => print_line(&report.table()),
    }
    if !report.failed.is_empty() {
        bail!("some measurements failed: {}", report.failed.join("; "));
    }
    match report.missed() {
        missed if missed > 0 && bench.checks() => bail!("{missed} results miss their required bounds"),
        _ => Ok(()),
    }
}
