//! The `registryctl` command line, as a library function. The feature `cli` of `flux` exports it as `flux::cli`.
//!
//! [`run`] takes the arguments and output streams as parameters, so that programs and tests can embed it. The commands
//! and the JSON output are described in `docs/reference/registryctl.md`.

// Helpers that only the Linux commands use stay in their modules.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

// `commands` call the registry, `supervisor` runs a program as an instance, `install` sets up hosts and their
// services, and `remote` reaches the hosts over SSH. The other modules hold the flags and the output that those share.

mod call_flags;
mod commands;
mod console;
mod contexts;
mod credential_flags;
mod digests;
mod dotenv;
mod error;
mod health_flags;
mod help;
mod host_list;
#[cfg_attr(not(target_os = "linux"), path = "install/portable.rs")]
mod install;
mod instance_flags;
mod internal_listener;
mod mix_up;
mod out_file;
mod output;
mod process;
mod remote;
mod repeat;
mod seal_keys;
#[cfg(target_os = "linux")]
mod supervisor;
mod user_files;
mod values;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use flux_client::internal::{self, Call, Sources};
use flux_client::{Answer, Client, Error};
use futures_util::future::LocalBoxFuture;
use tokio_util::sync::CancellationToken;

use self::commands::{
    balancers, barriers, certs, cluster, deploys, doctor, kv, leases, logs, prometheus, read, routes,
    service, snapshot, tls, tokens, write,
};
use self::console::{Console, printable};
use self::contexts::{Choice, Target};
use self::credential_flags::CredentialFlags;
use self::error::CliError;
use self::output::Output;
#[doc(hidden)]
pub use self::process::main;

/// The endpoint without `--endpoints`, and its form for a client that has TLS files.
const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:8081";
const ENDPOINT_DEFAULT_TLS: &str = "https://127.0.0.1:8081";

/// The command line of flux. It sets up hosts, runs services behind load balancers, and deploys new versions without
/// dropping a request.
#[derive(Debug, Parser)]
#[command(name = "registryctl", version = flux_runtime::VERSION, after_help = help::EXIT_CODES)]
struct Args {
    /// The URLs of the registry's nodes, separated by commas. One is enough, and more provide failover [default: the
    /// nodes that `login`, `init` or `join` has stored, otherwise http://127.0.0.1:8081].
    #[arg(long, global = true, env = "REGISTRY_ENDPOINTS", value_delimiter = ',')]
    #[arg(value_name = "URLS", help_heading = help::GLOBAL_FLAGS)]
    endpoints: Vec<String>,
    /// The output format. `json` prints one JSON value per line.
    #[arg(short, long, global = true, value_enum, ignore_case = true, default_value = "table")]
    #[arg(value_name = "FORMAT", help_heading = help::GLOBAL_FLAGS)]
    output: Format,
    /// How long each call to the registry may take, from 1s to 1h. The default grows up to 30s if a node is slow. A change
    /// of the cluster's members is allowed at least 35s.
    #[arg(long = "timeout", alias = "timeout-s", global = true, default_value = "5s")]
    #[arg(value_name = "DURATION", value_parser = values::seconds::<3_600>, help_heading = help::GLOBAL_FLAGS)]
    timeout_s: u64,
    #[command(flatten)]
    credentials: CredentialFlags,
    #[command(flatten)]
    place: contexts::Place,
    /// With `run`: only check that this program can take over from a supervisor.
    #[arg(long, hide = true)]
    check_handover: bool,
    /// The flags on the command line that choose a cluster or credentials.
    #[arg(skip)]
    given: Vec<&'static str>,
    /// Whether `--timeout` was given.
    #[arg(skip)]
    has_timeout: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Table,
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List services, with their instances, copies and problems.
    #[command(after_help = read::SERVICES_HELP)]
    Services,
    /// List all instances, or the instances of one service.
    #[command(visible_alias = "list")]
    Instances(read::Instances),
    /// Show every field of one instance. Exits with 3 if it is not registered.
    Get {
        /// Instance id.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        id: String,
    },
    /// Print the instances of a service, then print changes until interrupted.
    Watch {
        /// Service name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        service: String,
    },
    /// Show the recent changes to an instance, with their time, identity, actor and reason.
    ///
    /// The changes reach back only as far as the history that the node has in memory. IDENTITY is the name of the
    /// token, which the caller cannot choose. BY is the user and host name that the caller has given.
    History(read::History),
    /// Register an instance. With --keep, renew its lease until interrupted.
    #[command(after_help = write::REGISTER_HELP)]
    Register(Box<write::Register>),
    /// Run a program as an instance, and start, replace and stop it without dropping a request.
    #[command(after_help = supervisor::HELP)]
    #[cfg(target_os = "linux")]
    Run(Box<supervisor::Run>),
    /// Replace the program of one `registryctl run` on this host, and wait for the result. Exits with 1 if it fails.
    #[cfg(target_os = "linux")]
    Reload(supervisor::Reload),
    /// Deploy a version of a service step by step, and roll it back if it fails.
    #[command(after_help = deploys::DEPLOY_HELP)]
    Deploy(deploys::Start),
    /// List the running and recent deploys, or follow one.
    Deploys(deploys::List),
    /// Send all requests to the new version of a running deploy now, without waiting for its remaining steps.
    Promote(deploys::Promote),
    /// Undo the running deploy of a service, or return to the previous version if no deploy is running.
    #[command(after_help = deploys::ROLLBACK_HELP)]
    Rollback(deploys::RollBack),
    /// Replace the copies of a service host by host, with their current variables and image.
    #[command(after_help = deploys::RESTART_HELP)]
    Restart(deploys::Restart),
    /// Print the recent output of a service's copies on all hosts.
    #[command(after_help = logs::HELP)]
    Logs(logs::Logs),
    /// Wait until every balancer sends requests to an instance. Exits with 4 at the deadline.
    Wait(barriers::Wait),
    /// Deregister an instance. Exits with 3 if it is not registered.
    Deregister(write::Deregister),
    /// Set the status of an instance to up, draining or maintenance.
    #[command(alias = "status")]
    SetStatus(write::SetStatus),
    /// Set an instance to draining: it finishes requests in flight and receives no new ones.
    ///
    /// With --wait, exit with 0 once it is safe to stop the instance, or with 4 at the deadline.
    Drain(barriers::Drain),
    /// Set an instance to maintenance: it stays registered but receives no requests.
    ///
    /// Maintenance lasts through expired leases and new registrations, until `up` or a deregistration ends it.
    Maintenance(write::Target),
    /// Set an instance to up, so that it receives requests while its health check passes.
    Up(write::Target),
    /// Show or change the routes and settings of a service, or pause its requests.
    #[command(subcommand)]
    Service(service::Command),
    /// List the routes, with their source, their service and their state at each balancer.
    Routes(routes::List),
    /// List the balancers that deploys and drains wait for, and how far each is behind the registry.
    Balancers(balancers::Balancers),
    /// List the automatic certificates, with their expiry, next attempt and last error.
    Certs(certs::Certs),
    /// Read, write and watch keys, and list the held locks.
    #[command(subcommand, after_help = kv::HELP)]
    Kv(kv::Command),
    /// Run a command while holding a lock, so that it runs on one host at a time.
    #[command(after_help = supervisor::LOCK_HELP)]
    #[cfg(target_os = "linux")]
    Lock(supervisor::Lock),
    /// Expire the leases that the registry is holding back after many instances fell silent at once.
    #[command(subcommand)]
    Leases(leases::Command),
    /// Inspect and change the cluster's membership.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Save, inspect and restore backups of the registry's data.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Check a live cluster, and print each finding with its remedy. Exits with 1 on a problem.
    #[command(after_help = doctor::HELP)]
    Doctor(doctor::Doctor),
    /// Write a Prometheus configuration for this cluster, with its tokens and alert rules.
    Prometheus(prometheus::Prometheus),
    /// Create, list and revoke tokens.
    #[command(subcommand)]
    Token(tokens::Command),
    /// Show the name and grants that the registry gives this client.
    Whoami,
    /// Create a certificate authority and issue certificates. Needs no registry.
    #[command(subcommand, after_help = tls::HELP)]
    Tls(tls::Command),
    #[command(flatten)]
    Host(install::Command),
    /// The form that a command with `--on` is given.
    #[command(hide = true, name = remote::command_line::COMMAND)]
    OnHosts(remote::OnHosts),
    #[command(flatten)]
    Context(contexts::Command),
}

impl Command {
    fn is_supervisor(&self) -> bool {
        #[cfg(target_os = "linux")]
        if let Command::Run(_) | Command::Lock(_) = self {
            return true;
        }
        false
    }
}

/// The client, options and output streams shared by all commands.
struct Session<'a> {
    client: Client,
    endpoints: &'a [String],
    credentials: Sources,
    /// The value of `--root`.
    root: Option<&'a Path>,
    timeout: Duration,
    /// The length to which a timeout may grow while a node is slow.
    slow_timeout: Duration,
    output: Output,
    out: &'a mut dyn Write,
    console: Console<'a>,
    /// Cancelled by the first signal.
    stop: CancellationToken,
}

/// Runs one `registryctl` command and returns its exit code.
///
/// `args` starts with the program name. Data is written to `out` and messages to `err`. Cancelling `stop` interrupts
/// the command. For `watch`, `kv watch`, `logs --follow` and an established `register --keep`, that is the normal way to end, and
/// the exit code is 0.
///
/// | Exit code | Meaning |
/// |---|---|
/// | 0 | Success |
/// | 1 | Other error |
/// | 2 | Invalid arguments or endpoints |
/// | 3 | The service, instance, node, revision or file was not found |
/// | 4 | The registry is unavailable, or the command timed out |
/// | 5 | A token is missing, invalid or lacks a grant, or a certificate was rejected |
/// | 6 | A conflict, or a refused operation such as restoring a corrupt backup |
/// | 7 | A deploy was rolled back, or a restart failed |
/// | 8 | A deploy waits for `promote` or `rollback` |
/// | 130 | Interrupted |
///
/// `run` and `lock` otherwise return the exit code of their program, and install a handler for SIGHUP. `exec` changes the
/// user and the directory of this process, and replaces it with its command.
pub async fn run<A>(
    args: impl IntoIterator<Item = A>,
    out: &mut dyn Write,
    err: &mut dyn Write,
    stop: CancellationToken,
) -> u8
where
    A: Into<OsString> + Clone,
{
    start(args.into_iter().map(Into::into).collect(), out, err, stop).await
}

/// The type is erased, because an `async fn` is compiled again in each package that polls it.
#[inline(never)]
fn start<'a>(
    args: Vec<OsString>,
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
    stop: CancellationToken,
) -> LocalBoxFuture<'a, u8> {
    Box::pin(parse_and_run(args, out, err, stop))
}

async fn parse_and_run(
    args: Vec<OsString>,
    out: &mut dyn Write,
    err: &mut dyn Write,
    stop: CancellationToken,
) -> u8 {
    let mut args = match parse(args) {
        Ok(args) => args,
        Err(error) => {
            let to: &mut dyn Write = if error.use_stderr() { err } else { out };
            let _ = write!(to, "{}", error.render()); // a failed write cannot be reported
            return u8::try_from(error.exit_code()).unwrap_or(2);
        }
    };
    let mut warnings = Vec::new();
    let resolved = args.resolve(&mut warnings);
    warnings.dedup();
    for warning in warnings {
        Console::new(err, false).log(&format!("warning: {warning}"));
    }
    let result = match resolved {
        Ok(credentials) => dispatch(&args, credentials, out, err, stop).await,
        Err(invalid) => Err(invalid),
    };
    match result {
        Ok(()) | Err(CliError::OutputClosed) => 0,
        Err(CliError::Exit(code)) => code,
        Err(failed) => {
            let (code, message, hint) = failed.explain(&args.endpoints);
            let hint = if hint.is_empty() { hint } else { format!("{}\n", printable(&hint)) };
            let message = printable(&message);
            let _ = write!(err, "registryctl: {message}\n{hint}"); // a failed write cannot be reported
            code
        }
    }
}

/// Returns the definition of the command line, for man pages and shell completions.
#[doc(hidden)]
pub fn command() -> clap::Command {
    help::arrange(Args::command())
}

fn parse<A: Into<OsString> + Clone>(args: impl IntoIterator<Item = A>) -> Result<Args, clap::Error> {
    let args: Vec<OsString> = args.into_iter().map(Into::into).collect();
    let Some(rewritten) = remote::command_line::rewrite(&args) else { return parse_words(args) };
    // Elsewhere, only the hosts know the command's flags.
    if cfg!(target_os = "linux") {
        parse_words(args)?;
    }
    parse_words(rewritten)
}

fn parse_words(args: Vec<OsString>) -> Result<Args, clap::Error> {
    let mut command = command();
    if std::env::var("REGISTRY_ENDPOINTS").is_ok_and(|value| internal::is_unset(&value)) {
        command = command.mut_arg("endpoints", |arg| arg.env(None));
    }
    let matches = command.try_get_matches_from(args)?;
    let is_given =
        |flag: &&str| matches.value_source(&flag[2..].replace('-', "_")) == Some(ValueSource::CommandLine);
    Ok(Args {
        given: Choice::FLAGS.into_iter().filter(is_given).collect(),
        has_timeout: is_given(&"--timeout-s"),
        ..Args::from_arg_matches(&matches)?
    })
}

impl Args {
    /// Returns the credentials, and sets the endpoints. `warnings` receives the settings that have no effect.
    fn resolve(&mut self, warnings: &mut Vec<String>) -> Result<Sources, CliError> {
        let mut choice = Choice {
            endpoints: &self.endpoints,
            credentials: &self.credentials,
            place: &self.place,
            flags: &self.given,
            warnings,
        };
        let Target { endpoints, credentials } = match &mut self.command {
            // These commands must work while a variable names a file that does not exist yet.
            Command::Tls(_) | Command::Snapshot(snapshot::Command::Inspect { .. }) => {
                choice.without_cluster(&[])
            }
            #[cfg(target_os = "linux")]
            Command::Host(command) if command.uses_own_credentials() => choice.as_host()?,
            #[cfg(target_os = "linux")]
            Command::Reload(_) => choice.without_cluster(&[]),
            Command::Context(command) => command.resolve(&mut choice)?,
            _ => choice.for_call()?,
        };
        self.endpoints = endpoints;
        if self.endpoints.is_empty() {
            let endpoint = if credentials.has_tls_files() { ENDPOINT_DEFAULT_TLS } else { ENDPOINT_DEFAULT };
            self.endpoints = vec![endpoint.to_owned()];
        }
        Ok(credentials)
    }
}

async fn dispatch(
    args: &Args,
    credentials: Sources,
    out: &mut dyn Write,
    err: &mut dyn Write,
    stop: CancellationToken,
) -> Result<(), CliError> {
    let timeout = Duration::from_secs(args.timeout_s);
    let slow_timeout = if args.has_timeout { timeout } else { internal::SLOW_CALL_TIMEOUT };
    // The endpoints are checked first, so that each error is attributed to the right flags.
    let is_valid = |url: &String| url.trim().is_empty() || internal::is_endpoint(url);
    let has_endpoints = args.endpoints.iter().all(is_valid) && !args.endpoints.concat().trim().is_empty();
    let what = if has_endpoints { "cannot load the credentials" } else { "invalid --endpoints" };
    let client = client(&args.endpoints, &credentials, timeout..slow_timeout)
        .map_err(|error| CliError::call(what, error))?;
    let output = Output { json: matches!(args.output, Format::Json) };
    // A child of `run` shares the terminal, and its output would break a line that is being overwritten.
    let console = Console::new(err, io::stderr().is_terminal() && !args.command.is_supervisor());
    let mut session = Session {
        client,
        endpoints: &args.endpoints,
        credentials,
        root: args.place.root.as_deref(),
        timeout,
        slow_timeout,
        output,
        out,
        console,
        stop: stop.clone(),
    };
    let session = &mut session;
    let result = match &args.command {
        // These commands handle cancellation themselves.
        Command::Watch { service } => read::watch(session, service).await,
        Command::Logs(what) if what.follow => {
            stop.run_until_cancelled(Box::pin(logs::run(session, what))).await.unwrap_or(Ok(()))
        }
        Command::Kv(command @ kv::Command::Watch(_)) => {
            stop.run_until_cancelled(Box::pin(kv::run(session, command))).await.unwrap_or(Ok(()))
        }
        Command::Register(register) if register.keeps() => write::keep(session, register).await,
        #[cfg(target_os = "linux")]
        Command::Run(flags) if args.check_handover => {
            Box::pin(supervisor::check_handover(session, flags)).await
        }
        #[cfg(target_os = "linux")]
        Command::Run(flags) => Box::pin(supervisor::run(session, flags)).await,
        #[cfg(target_os = "linux")]
        Command::Lock(flags) => Box::pin(supervisor::lock(session, flags)).await,
        #[cfg(target_os = "linux")]
        Command::Host(
            command @ (install::Command::Exec(_)
            | install::Command::Install(_)
            | install::Command::OverSsh(_)
            | install::Command::Upgrade(_)),
        ) => Box::pin(install::run(session, command)).await,
        command => stop
            .run_until_cancelled(Box::pin(run_command(session, command)))
            .await
            .unwrap_or(Err(CliError::Interrupted)),
    };
    session.console.end_progress();
    let Err(error) = result else {
        stop.run_until_cancelled(Box::pin(contexts::refresh(session))).await;
        return Ok(());
    };
    let explained = stop.run_until_cancelled(Box::pin(mix_up::explain(session, &error))).await;
    Err(explained.flatten().unwrap_or(error))
}

/// Runs a command that terminates without a signal.
async fn run_command(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    use flux_client::Status;
    match command {
        Command::Services => read::services(session).await,
        Command::Instances(what) => read::instances(session, what).await,
        Command::Watch { service } => read::watch(session, service).await,
        Command::Get { id } => read::get(session, id).await,
        Command::History(what) => read::history(session, what).await,
        Command::Register(register) => write::register(session, register).await,
        Command::Deregister(what) => write::deregister(session, what).await,
        Command::SetStatus(what) => write::set_status(session, &what.target, what.status.into()).await,
        #[cfg(target_os = "linux")]
        Command::Run(flags) => Box::pin(supervisor::run(session, flags)).await,
        #[cfg(target_os = "linux")]
        Command::Lock(flags) => Box::pin(supervisor::lock(session, flags)).await,
        #[cfg(target_os = "linux")]
        Command::Reload(what) => supervisor::reload(session, what).await,
        Command::Deploy(what) => deploys::start(session, what).await,
        Command::Deploys(what) => deploys::list(session, what).await,
        Command::Promote(what) => deploys::promote(session, what).await,
        Command::Rollback(what) => deploys::roll_back(session, what).await,
        Command::Restart(what) => deploys::restart(session, what).await,
        Command::Logs(what) => Box::pin(logs::run(session, what)).await,
        Command::Wait(what) => barriers::wait(session, what).await,
        Command::Drain(what) => barriers::drain(session, what).await,
        Command::Service(command) => service::run(session, command).await,
        Command::Routes(what) => routes::list(session, what).await,
        Command::Balancers(what) => balancers::run(session, what).await,
        Command::Certs(what) => certs::run(session, what).await,
        Command::Maintenance(target) => write::set_status(session, target, Status::Maintenance).await,
        Command::Up(target) => write::set_status(session, target, Status::Up).await,
        Command::Kv(command) => Box::pin(kv::run(session, command)).await,
        Command::Leases(command) => leases::run(session, command).await,
        Command::Cluster(command) => cluster::run(session, command).await,
        Command::Snapshot(command) => snapshot::run(session, command).await,
        #[cfg(not(target_os = "linux"))]
        Command::Doctor(what) => doctor::run(session, what, Vec::new()).await,
        #[cfg(target_os = "linux")]
        Command::Doctor(what) => {
            let of_host = Box::pin(install::examine(&install::Layout::new(session.root)?)).await;
            doctor::run(session, what, of_host).await
        }
        Command::Token(command) => tokens::run(session, command).await,
        Command::Prometheus(flags) => Box::pin(prometheus::run(session, flags)).await,
        Command::Whoami => tokens::whoami(session).await,
        Command::Tls(command) => tls::run(session, command),
        Command::Host(command) => Box::pin(install::run(session, command)).await,
        Command::OnHosts(flags) => Box::pin(remote::run(session, flags)).await,
        Command::Context(command) => Box::pin(contexts::run(session, command)).await,
    }
}

/// A call's timeout is the start of `timeouts`, and grows up to its end while a node is slow.
fn client(endpoints: &[String], credentials: &Sources, timeouts: Range<Duration>) -> Result<Client, Error> {
    let builder = Client::builder(endpoints).name(operator()).call_timeout(timeouts.start);
    internal::for_operator(builder, credentials.clone(), timeouts.end).build()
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
    /// Makes a call for which the SDK has no method.
    async fn call<C: Call>(&self, request: C) -> Result<Answer<C::Reply>, Error> {
        internal::call(&self.client, request).await
    }

    /// Returns the actor that is recorded for writes.
    fn actor(&self) -> String {
        internal::actor(&self.client).to_owned()
    }

    /// Returns a client with the same credentials, for an endpoint that the user has named.
    fn client_at(&self, endpoint: &str, timeout: Duration) -> Result<Client, Error> {
        client(&[endpoint.to_owned()], &self.credentials, timeout..self.slow_timeout)
    }

    /// Returns the timeouts for another [`client`].
    fn timeouts(&self) -> Range<Duration> {
        self.timeout..self.slow_timeout
    }

    /// Writes a result to standard output. If the reader has gone away, as `head` does, the command continues, because
    /// its exit code must still tell whether it succeeded.
    fn print(&mut self, text: &str) -> Result<(), CliError> {
        match self.print_while_read(text) {
            Err(CliError::OutputClosed) => Ok(()),
            result => result,
        }
    }

    /// Like [`Session::print`], for a command that only prints. It ends when the reader has gone away.
    fn print_while_read(&mut self, text: &str) -> Result<(), CliError> {
        self.console.end_progress();
        self.write(text.as_bytes()).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => CliError::OutputClosed,
            _ => CliError::Other(format!("cannot write to stdout: {error}")),
        })
    }

    /// Writes data that must arrive to standard output.
    fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.out.write_all(data).and_then(|()| self.out.flush())
    }

    /// Writes a message to standard error.
    fn log(&self, text: &str) {
        self.console.log(text);
    }

    /// Writes an error that does not end the command, with its hint. Returns its exit code and its message.
    fn log_error(&self, error: CliError) -> (u8, String) {
        let (code, what, hint) = error.explain(self.endpoints);
        [&what, &hint].iter().filter(|text| !text.is_empty()).for_each(|text| self.log(text));
        (code, what)
    }
}
