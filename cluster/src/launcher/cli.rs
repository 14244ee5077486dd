//! The command line. Commands other than `up` and `bench` act on the cluster in `--dir`, or on the most recent one.
//!
//! Exit codes: 0 success, 1 failure (the reason is on stderr), 2 invalid arguments.

mod bench;
mod deploy;
mod load;
mod logs;
mod manuals;
mod site;
mod table;
mod up;
mod welcome;

use std::{ffi::OsString, net::Ipv4Addr, path::PathBuf, process::ExitCode};

use anyhow::{Context as _, Result, bail};
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};

use crate::launcher::{
    backend::fault::Fault,
    http,
    output::{Format, note, print_line},
    prometheus, prometheus_targets,
    state::Recent,
};
use crate::{Cluster, Kind, program};

/// Run a local cluster: registry nodes, balancers and sample backends, each in its own process.
#[derive(Debug, Parser)]
#[command(
    name = "cluster",
    version = flux_runtime::version(),
    max_term_width = 100,
    after_help = "This program also contains the other programs. Run them as the commands `registryctl`, `node`, \
                  `balancer` and `backend`.\n\nExit codes: 0 success, 1 failure (the reason is on stderr), 2 invalid arguments."
)]
struct Cli {
    /// The cluster's directory. By default, `up` creates a temporary directory and the other commands use the most
    /// recently started cluster that is still running.
    #[arg(long, global = true, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a cluster and run it until Ctrl-C.
    Up(Up),
    /// Show the state of each process.
    Status {
        /// Output format.
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Stop processes gracefully (SIGTERM) and wait for them to exit.
    Stop(Names),
    /// Start processes that were stopped or killed, and wait until they are ready.
    Start(Names),
    /// Kill processes (SIGKILL).
    Kill(Names),
    /// Pause processes (SIGSTOP). They keep their connections open but do not respond.
    Pause(Names),
    /// Resume paused processes (SIGCONT).
    Resume(Names),
    /// Partition the named nodes from the other nodes. Clients can still reach them.
    Partition(Names),
    /// Remove the partition.
    Heal,
    /// Make a sample backend slow, failing or silent while its health check passes.
    Degrade {
        /// A sample backend, such as backend-2.
        name: String,
        /// The fault. It lasts until the next one, or until the backend restarts.
        #[arg(value_enum)]
        fault: Fault,
    },
    /// Send requests to the balancers and writes to the registry, and print the results every second.
    Load(load::Load),
    /// Replace every sample backend under load, and print each step with its duration and failed requests.
    Deploy {
        /// Instead, ship a release that fails every request, and show it being rolled back.
        #[arg(long)]
        broken: bool,
    },
    /// Print the log of a process.
    Logs {
        /// A process name such as node-1, lb-1 or backend-1, or `leader` for the current leader.
        name: String,
        /// Keep printing new lines as they are written.
        #[arg(short, long)]
        follow: bool,
        /// Number of lines to print from the end of the log.
        #[arg(short = 'n', long, default_value_t = 200, value_name = "N")]
        lines: usize,
    },
    /// Add a process.
    Add {
        /// The kind of process to add.
        #[arg(value_enum)]
        role: Role,
    },
    /// Stop all processes.
    Down,
    /// Run a benchmark on a cluster of its own. See `bench --help`.
    #[command(disable_help_flag = true)]
    Bench {
        /// Arguments for `cluster-bench`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Write the man pages and shell completions of all programs.
    #[command(hide = true)]
    Manuals {
        /// The directory that receives man/, bash/, zsh/ and fish/.
        #[arg(value_name = "DIR")]
        output: PathBuf,
    },
    /// Run another program that exits with the cluster's owner.
    #[command(hide = true)]
    Exec {
        /// The pid of the parent process. Without it, the program is detached.
        #[arg(long, value_name = "PID")]
        owner: Option<i32>,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        argv: Vec<OsString>,
    },
}

#[derive(Debug, Args)]
struct Up {
    /// Number of registry nodes [default: 3].
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
    /// Number of balancers [default: 2].
    #[arg(long, value_name = "N")]
    balancers: Option<usize>,
    /// Number of sample backends [default: 3].
    #[arg(long, value_name = "N")]
    backends: Option<usize>,
    /// Load-balancing strategy, such as round_robin, least_request or sticky_sessions. An existing cluster keeps its
    /// strategy [default: adaptive].
    #[arg(long)]
    strategy: Option<String>,
    /// Where the nodes of a new cluster keep the Raft log. An existing cluster keeps its store [default: sled].
    #[arg(long, value_name = "STORE", value_parser = ["sled", "journal"])]
    log_store: Option<String>,
    /// Local IPv4 address that all processes listen on and advertise [default: 127.0.0.1].
    #[arg(long, value_name = "ADDRESS")]
    host: Option<Ipv4Addr>,
    /// Fail if a default port is in use, instead of taking the next free port.
    #[arg(long, conflicts_with = "free_ports")]
    strict_ports: bool,
    /// Use random free ports.
    #[arg(long)]
    free_ports: bool,
    /// Return once the cluster is ready and leave it running. Stop it with `down`.
    #[arg(long)]
    detach: bool,
    /// Use TLS and tokens, and print how to call the cluster. An existing secure cluster stays secure.
    #[arg(long)]
    secure: bool,
    /// Also serve Consul's and Eureka's APIs and DNS on every node, and run health checks. An existing cluster keeps them.
    #[arg(long)]
    adapters: bool,
    /// Also start the installed Prometheus on a loopback address, with the cluster's targets and the alert rules.
    #[arg(long)]
    prometheus: bool,
}

#[derive(Debug, Args)]
struct Names {
    /// Process names such as node-1, lb-1 or backend-1, or `leader` for the current leader.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    /// A sample backend.
    Backend,
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let cli = parse(std::env::args_os().collect());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.context("cannot create the async runtime").and_then(|runtime| runtime.block_on(run(cli))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn parse(mut args: Vec<OsString>) -> Cli {
    // Only `cluster-bench` has the help for the benchmarks, so `help bench ...` becomes `bench help ...`.
    if args.get(1..3).is_some_and(|words| words == ["help", "bench"]) {
        args.swap(1, 2);
    }
    let mut command = Cli::command();
    if program::is_run_by_cargo() {
        command = command.bin_name("cargo cluster");
    }
    Cli::from_arg_matches(&command.get_matches_from(args)).unwrap_or_else(|error| error.exit())
}

async fn run(cli: Cli) -> Result<()> {
    let dir = cli.dir.clone();
    let open = || open(cli.dir.clone());
    match cli.command {
        Command::Up(up) => Box::pin(up::up(up, dir)).await,
        Command::Status { output } => status(&open()?, output).await,
        Command::Stop(names) => each(&open()?, names, Action::Stop).await,
        Command::Start(names) => start(&open()?, names).await,
        Command::Kill(names) => each(&open()?, names, Action::Kill).await,
        Command::Pause(names) => each(&open()?, names, Action::Pause).await,
        Command::Resume(names) => each(&open()?, names, Action::Resume).await,
        Command::Partition(names) => partition(&open()?, names).await,
        Command::Heal => {
            open()?.partition(&[])?;
            print_line("partition removed; all nodes are connected");
            Ok(())
        }
        Command::Degrade { name, fault } => degrade(&open()?, &name, fault).await,
        Command::Load(load) => load::load(&open()?, &load).await,
        Command::Deploy { broken } => Box::pin(deploy::deploy(&open()?, broken)).await,
        Command::Logs { name, follow, lines } => {
            let cluster = open()?;
            let name = resolve(&cluster, &name).await?;
            if name != prometheus_targets::NAME {
                cluster.spec(&name)?;
            }
            logs::print(&cluster, &name, lines, follow).await
        }
        Command::Add { role: Role::Backend } => add_backend(&open()?).await,
        Command::Down => down(open()?).await,
        Command::Bench { args } => {
            if dir.is_some() {
                note("warning: --dir has no effect with `bench`, which uses a temporary directory");
            }
            Err(bench::exec(&args))
        }
        Command::Manuals { output } => manuals::write(&output),
        Command::Exec { owner, argv } => Err(prometheus::exec(owner, &argv)),
    }
}

fn open(dir: Option<PathBuf>) -> Result<Cluster> {
    let Some(dir) =
        dir.map_or_else(|| Recent::of_user().map(|recent| recent.running()), |dir| Ok(Some(dir)))?
    else {
        bail!("no running cluster found; start one with `up`, or select one with --dir");
    };
    Ok(Cluster::open(&dir)?)
}

async fn status(cluster: &Cluster, output: Format) -> Result<()> {
    let (status, specs) = (cluster.status().await?, cluster.specs()?);
    match output {
        Format::Json => print_line(&table::json(&status, &specs)?),
        Format::Table => {
            print_line((table::status(&status) + &table::adapters(&specs)).trim_end());
            if let Some(url) = cluster.prometheus_url()? {
                print_line(&format!("\nPrometheus: {url}/"));
            }
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Action {
    Stop,
    Kill,
    Pause,
    Resume,
}

/// Acts on all processes concurrently, so that `stop node-1 node-2 node-3` stops the nodes together.
async fn each(cluster: &Cluster, Names { names }: Names, action: Action) -> Result<()> {
    let names = resolve_all(cluster, names).await?;
    let act = async |name: &String| {
        match action {
            Action::Stop => cluster.stop(name).await.map(|()| "stopped"),
            Action::Kill => cluster.kill(name).await.map(|()| "killed"),
            Action::Pause => cluster.pause(name).await.map(|()| "paused"),
            Action::Resume => cluster.resume(name).await.map(|()| "resumed"),
        }
        .map(|done| print_line(&format!("{name} {done}")))
    };
    for done in futures_util::future::join_all(names.iter().map(act)).await {
        done?;
    }
    Ok(())
}

async fn start(cluster: &Cluster, Names { names }: Names) -> Result<()> {
    for name in &names {
        cluster.start(name).await?;
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    cluster.wait_ready_of(&names).await?;
    print_line(&format!("{} ready", names.join(", ")));
    Ok(())
}

async fn partition(cluster: &Cluster, Names { names }: Names) -> Result<()> {
    let names = resolve_all(cluster, names).await?;
    cluster.partition(&names)?;
    print_line(&format!("{} partitioned from the other nodes; run `heal` to reconnect", names.join(", ")));
    Ok(())
}

async fn degrade(cluster: &Cluster, name: &str, fault: Fault) -> Result<()> {
    let Kind::Backend { metrics, .. } = cluster.spec(name)?.kind else {
        bail!("{name} is not a sample backend; name one such as backend-1, or use `pause` or `kill`");
    };
    let (fault, effect) = fault.describe();
    match http::post(&format!("{metrics}/degrade/{fault}"), site::CALL_TIMEOUT).await {
        Ok(response) if response.is_ok() => print_line(&format!("{name} {effect}")),
        Ok(response) => {
            bail!("{name} responded with {}", response.status)
        }
        Err(error) => bail!("cannot reach {name}: {error}; `start` or `resume` it"),
    }
    Ok(())
}

async fn add_backend(cluster: &Cluster) -> Result<()> {
    let name = cluster.add_backend().await?;
    cluster.wait_ready_of(&[&name]).await?;
    let url = cluster.spec(&name)?.kind.ready_url().replace("/health", "");
    print_line(&format!("{name} ready at {url}"));
    Ok(())
}

async fn down(cluster: Cluster) -> Result<()> {
    let dir = cluster.dir().to_owned();
    cluster.down().await?;
    drop(Recent::of_user().map(|recent| recent.remove(&dir)));
    print_line("all processes stopped");
    Ok(())
}

async fn resolve_all(cluster: &Cluster, names: Vec<String>) -> Result<Vec<String>> {
    let mut resolved = Vec::with_capacity(names.len());
    for name in names {
        let name = resolve(cluster, &name).await?;
        if !resolved.contains(&name) {
            resolved.push(name);
        }
    }
    Ok(resolved)
}

/// Resolves the name `leader` to the current leader. Returns other names unchanged.
async fn resolve(cluster: &Cluster, name: &str) -> Result<String> {
    if name != "leader" {
        return Ok(name.to_owned());
    }
    Ok(cluster.leader().await?.ok_or(crate::Error::NoLeader)?)
}
