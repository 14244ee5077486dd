//! The `registryctl` command line, as a library function. Requires the `cli` feature.
//!
//! [`run`] takes the arguments and output streams as parameters, so that programs and tests can embed it. The commands
//! and the JSON output are described in `docs/registryctl.md`.

mod cluster;
mod error;
mod leases;
mod output;
mod read;
mod snapshot;
mod write;

use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Parser, Subcommand, ValueEnum};
use tokio_util::sync::CancellationToken;

use self::error::CliError;
use self::output::Output;
use crate::{Client, Error};

/// Inspect and manage a service registry: its services, instances and nodes.
#[derive(Debug, Parser)]
#[command(name = "registryctl", version, after_help = AFTER_HELP)]
struct Args {
    /// Registry node URLs, separated by commas. One is enough; more provide failover.
    #[arg(
        long,
        global = true,
        env = "REGISTRY_ENDPOINTS",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:8081"
    )]
    endpoints: Vec<String>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: Format,
    /// Timeout for each call, in seconds. Membership changes are allowed at least 35 seconds.
    #[arg(long, global = true, default_value = "5", value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout_s: u64,
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Aligned columns.
    Table,
    /// One JSON value per line.
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List services, with their total and up instance counts.
    Services,
    /// List all instances, or the instances of one service.
    #[command(visible_alias = "list")]
    Instances(read::Instances),
    /// Print the instances of a service, then print changes until interrupted.
    Watch {
        /// Service name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        service: String,
    },
    /// Show the recent changes to an instance, with their time, actor and reason.
    History(read::History),
    /// Register an instance. With --keep, renew its lease until interrupted.
    #[command(after_help = write::REGISTER_HELP)]
    Register(Box<write::Register>),
    /// Deregister an instance. Exits with 3 if it is not registered.
    Deregister(write::Deregister),
    /// Set the status of an instance to up, draining or maintenance.
    Status(write::SetStatus),
    /// Set an instance to draining: it finishes requests in flight and receives no new ones.
    Drain(write::Target),
    /// Set an instance to maintenance: it stays registered but receives no requests.
    ///
    /// The status is part of the registration. If the lease expires, for example while the machine is off, the instance
    /// registers again without it.
    Maintenance(write::Target),
    /// Set an instance to up, so that it receives requests.
    Up(write::Target),
    /// Manage leases.
    #[command(subcommand)]
    Leases(leases::Command),
    /// Inspect and change the cluster's membership.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Save, inspect and restore backups of the catalog.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
}

const AFTER_HELP: &str = "Exit codes: 0 success, 1 other error, 2 invalid usage, 3 not found, 4 unavailable or timed out, 6 conflict or refused, 130 interrupted.";

/// The client, options and output streams shared by all commands.
struct Session<'a> {
    client: Client,
    endpoints: &'a [String],
    timeout: Duration,
    output: Output,
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
    /// Cancelled by the first signal.
    stop: CancellationToken,
}

/// Runs one `registryctl` command and returns its exit code.
///
/// `args` starts with the program name. Data is written to `out` and messages to `err`. Cancelling `stop` interrupts
/// the command. For `watch` and an established `register --keep`, that is the normal way to end, and the exit code is
/// 0.
///
/// | Exit code | Meaning |
/// |---|---|
/// | 0 | Success |
/// | 1 | Other error |
/// | 2 | Invalid arguments or endpoints |
/// | 3 | The service, instance, node, revision or file was not found |
/// | 4 | The registry is unavailable, or the command timed out |
/// | 6 | A conflict, or a refused operation such as restoring a corrupt backup |
/// | 130 | Interrupted |
pub async fn run<A>(
    args: impl IntoIterator<Item = A>,
    out: &mut dyn Write,
    err: &mut dyn Write,
    stop: CancellationToken,
) -> u8
where
    A: Into<OsString> + Clone,
{
    let args = match Args::try_parse_from(args) {
        Ok(args) => args,
        Err(error) => {
            let to: &mut dyn Write = if error.use_stderr() { err } else { out };
            let _ = write!(to, "{}", error.render()); // a failed write cannot be reported
            return u8::try_from(error.exit_code()).unwrap_or(2);
        }
    };
    match dispatch(&args, out, err, stop).await {
        Ok(()) | Err(CliError::OutputClosed) => 0,
        Err(failed) => {
            let (code, message, hint) = failed.explain(&args.endpoints);
            let hint = if hint.is_empty() { hint } else { format!("{hint}\n") };
            let _ = write!(err, "registryctl: {message}\n{hint}"); // a failed write cannot be reported
            code
        }
    }
}

async fn dispatch(
    args: &Args,
    out: &mut dyn Write,
    err: &mut dyn Write,
    stop: CancellationToken,
) -> Result<(), CliError> {
    let timeout = Duration::from_secs(args.timeout_s);
    let client =
        client(&args.endpoints, timeout).map_err(|error| CliError::call("invalid --endpoints", error))?;
    let output = Output { json: matches!(args.output, Format::Json) };
    let mut session =
        Session { client, endpoints: &args.endpoints, timeout, output, out, err, stop: stop.clone() };
    let session = &mut session;
    match &args.command {
        // These two commands handle cancellation themselves.
        Command::Watch { service } => read::watch(session, service).await,
        Command::Register(register) if register.keeps() => write::keep(session, register).await,
        command => stop
            .run_until_cancelled(run_command(session, command))
            .await
            .unwrap_or(Err(CliError::Interrupted)),
    }
}

/// Runs a command that terminates without a signal.
async fn run_command(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    use crate::Status;
    match command {
        Command::Services => read::services(session).await,
        Command::Instances(what) => read::instances(session, what).await,
        Command::Watch { service } => read::watch(session, service).await,
        Command::History(what) => read::history(session, what).await,
        Command::Register(register) => write::register(session, register).await,
        Command::Deregister(what) => write::deregister(session, what).await,
        Command::Status(what) => write::set_status(session, &what.target, what.status.into()).await,
        Command::Drain(target) => write::set_status(session, target, Status::Draining).await,
        Command::Maintenance(target) => write::set_status(session, target, Status::Maintenance).await,
        Command::Up(target) => write::set_status(session, target, Status::Up).await,
        Command::Leases(command) => leases::run(session, command).await,
        Command::Cluster(command) => cluster::run(session, command).await,
        Command::Snapshot(command) => snapshot::run(session, command).await,
    }
}

fn client(endpoints: &[String], timeout: Duration) -> Result<Client, Error> {
    Client::builder(endpoints).name(operator()).call_timeout(timeout).build()
}

/// Returns the actor recorded for writes: the program, user and host names.
fn operator() -> String {
    /// The maximum number of characters kept from the user name and from the host name.
    const PART_MAX: usize = 64;
    let part =
        |text: String| text.trim().chars().filter(|c| !c.is_control()).take(PART_MAX).collect::<String>();
    let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME")).map(part).unwrap_or_default();
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").map(part).unwrap_or_default();
    match (user.as_str(), machine.as_str()) {
        ("", "") => "registryctl".to_owned(),
        ("", machine) => format!("registryctl on {machine}"),
        (user, machine) => format!("registryctl {user}@{machine}"),
    }
}

impl Session<'_> {
    /// Writes data to standard output.
    fn print(&mut self, text: &str) -> Result<(), CliError> {
        match self.out.write_all(text.as_bytes()).and_then(|()| self.out.flush()) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(CliError::OutputClosed),
            Err(error) => Err(CliError::Other(format!("cannot write to stdout: {error}"))),
        }
    }

    /// Writes a message to standard error.
    fn log(&mut self, text: &str) {
        let _ = writeln!(self.err, "registryctl: {text}"); // a failed write cannot be reported
    }
}
