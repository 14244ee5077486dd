//! The `registryctl` command line, as a library function. The feature `cli` of `flux` exports it as `flux::cli`.
//!
//! [`run`] takes the arguments and output streams as parameters, so that programs and tests can embed it. The commands
//! and the JSON output are described in `docs/reference/registryctl.md`.

mod help;
mod process;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use flux_client::internal;
use flux_commands::names;
use flux_host::{remote, site};
use flux_session::contexts::{self, Choice, Target};
use flux_session::flags::global::{Format, GlobalFlags};
use flux_session::output::Output;
use flux_session::output::console::{Console, printable};
use flux_session::ssh::SshTunnel;
use flux_session::{CliError, Session, builder};
use futures_util::future::LocalBoxFuture;
use tokio_util::sync::CancellationToken;

#[doc(hidden)]
pub use self::process::{main, main_with_local_nodes};

/// The endpoint without `--endpoints`, and its form for a client that has TLS files.
const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:8081";
const ENDPOINT_DEFAULT_TLS: &str = "https://127.0.0.1:8081";

/// Returns the URLs of a local cluster's nodes. If there are any, they replace the default endpoint.
type LocalNodes = fn() -> Vec<String>;

/// Sets up the hosts of flux, and deploys services without dropping a request.
#[derive(Debug, Parser)]
#[command(name = "registryctl", version = flux_runtime::version(), after_help = help::EXIT_CODES)]
struct Args {
    #[command(flatten)]
    global: GlobalFlags,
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

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Registry(flux_commands::Command),
    #[command(flatten)]
    #[cfg(target_os = "linux")]
    Supervisor(flux_supervisor::Command),
    #[command(flatten)]
    Host(flux_host::Command),
    /// Make the hosts match flux.yaml: the balancers' settings, the services, their routes and their versions.
    #[command(after_help = site::apply::HELP)]
    Apply(Box<site::apply::Apply>),
    /// The form that a command with `--on` is given.
    #[command(hide = true, name = remote::command_line::COMMAND)]
    OnHosts(remote::OnHosts),
    #[command(flatten)]
    Context(contexts::Command),
}

impl Command {
    fn is_supervisor(&self) -> bool {
        #[cfg(target_os = "linux")]
        if let Command::Supervisor(flux_supervisor::Command::Run(_) | flux_supervisor::Command::Lock(_)) =
            self
        {
            return true;
        }
        false
    }

    /// Returns whether the command can change the cluster that a context names.
    fn changes_cluster(&self) -> bool {
        match self {
            Command::Registry(command) => command.changes_cluster(),
            Command::Host(command) => {
                !matches!(command, flux_host::Command::Hosts { command: None }) && !command.describes_site()
            }
            Command::Apply(flags) => flags.changes_cluster(),
            Command::OnHosts(flags) => flags.changes_hosts(),
            Command::Context(_) => false,
            #[cfg(target_os = "linux")]
            Command::Supervisor(_) => true,
        }
    }

    /// Returns whether the command handles cancellation itself.
    fn handles_stop(&self) -> bool {
        match self {
            Command::Registry(command) => command.handles_stop(),
            Command::Apply(flags) => flags.handles_stop(),
            #[cfg(target_os = "linux")]
            Command::Host(command) => command.handles_stop(),
            _ => self.is_supervisor(),
        }
    }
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
/// | 7 | A deploy was rolled back, or a restart or a rollback failed |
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
    start(args.into_iter().map(Into::into).collect(), Vec::new, out, err, stop).await
}

/// The type is erased, because an `async fn` is compiled again in each package that polls it.
#[inline(never)]
fn start<'a>(
    args: Vec<OsString>,
    local_nodes: LocalNodes,
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
    stop: CancellationToken,
) -> LocalBoxFuture<'a, u8> {
    Box::pin(parse_and_run(args, local_nodes, out, err, stop))
}

async fn parse_and_run(
    args: Vec<OsString>,
    local_nodes: LocalNodes,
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
    let resolved = args.resolve(local_nodes, &mut warnings);
    warnings.dedup();
    for warning in warnings {
        Console::new(err, false).log(&format!("warning: {warning}"));
    }
    let result = match resolved {
        Ok(target) => dispatch(&args, target, out, err, stop).await,
        Err(invalid) => Err(invalid),
    };
    match result {
        Ok(()) | Err(CliError::OutputClosed) => 0,
        Err(CliError::Exit(code)) => code,
        Err(failed) => {
            let (code, message, hint) = failed.explain(&args.global.endpoints);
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

fn parse_for_host(words: &[String]) -> Result<Option<flux_host::Command>, clap::Error> {
    match parse(["registryctl"].into_iter().chain(words.iter().map(String::as_str)))?.command {
        Command::Host(command) => Ok(Some(command)),
        _ => Ok(None),
    }
}

impl Args {
    /// Returns the cluster, and moves its endpoints to `self`. `warnings` receives the settings that have no effect.
    fn resolve(&mut self, local_nodes: LocalNodes, warnings: &mut Vec<String>) -> Result<Target, CliError> {
        if let Command::Apply(flags) = &mut self.command {
            flags.read_files(parse_for_host)?;
            if let Some(file) = &flags.file {
                contexts::take_from_file(&mut self.global.place, file.context.as_deref(), &mut self.given)?;
            }
        }
        let mut choice = Choice {
            endpoints: &self.global.endpoints,
            credentials: &self.global.credentials,
            place: &self.global.place,
            flags: &self.given,
            warnings,
        };
        let mut target = match &mut self.command {
            // These commands must work while a variable names a file that does not exist yet.
            Command::Registry(command) if command.is_offline() => choice.without_cluster(&[]),
            #[cfg(target_os = "linux")]
            Command::Host(command) if command.uses_own_credentials() => choice.as_host()?,
            #[cfg(target_os = "linux")]
            Command::Supervisor(flux_supervisor::Command::Reload(_)) => choice.without_cluster(&[]),
            Command::Apply(flags) if flags.file.is_none() => choice.without_cluster(&[]),
            Command::Context(command) => command.resolve(&mut choice)?,
            Command::OnHosts(flags) if flags.is_init() => {
                flags.context = choice.context_name(None)?;
                choice.for_setup()
            }
            _ => {
                let mut target = choice.for_call()?;
                if target.endpoints.is_empty() {
                    target.endpoints = local_nodes();
                }
                // The SDK's older variable comes last, because other tools use that name for a registry of images.
                if target.endpoints.is_empty()
                    && let Ok(urls) = std::env::var("REGISTRY_URL")
                    && !internal::is_unset(&urls)
                {
                    target.endpoints = urls.split(',').map(str::to_owned).collect();
                }
                target
            }
        };
        self.global.endpoints = std::mem::take(&mut target.endpoints);
        if self.global.endpoints.is_empty() {
            let endpoint =
                if target.credentials.has_tls_files() { ENDPOINT_DEFAULT_TLS } else { ENDPOINT_DEFAULT };
            self.global.endpoints = vec![endpoint.to_owned()];
        }
        Ok(target)
    }
}

async fn dispatch(
    args: &Args,
    target: Target,
    out: &mut dyn Write,
    err: &mut dyn Write,
    stop: CancellationToken,
) -> Result<(), CliError> {
    let timeout = Duration::from_secs(args.global.timeout_s);
    let slow_timeout = if args.has_timeout { timeout } else { internal::SLOW_CALL_TIMEOUT };
    // The endpoints are checked first, so that each error is attributed to the right flags.
    let is_valid = |url: &String| url.trim().is_empty() || internal::is_endpoint(url);
    let has_endpoints =
        args.global.endpoints.iter().all(is_valid) && !args.global.endpoints.concat().trim().is_empty();
    let what = if has_endpoints { "cannot load the credentials" } else { "invalid --endpoints" };
    let Target { mut credentials, context, destinations, .. } = target;
    let ssh = SshTunnel::new(destinations);
    credentials.tunnel = ssh.clone().map(|tunnel| Arc::new(tunnel) as _);
    let mut builder = builder(&args.global.endpoints, &credentials, timeout..slow_timeout);
    if let Command::Context(_) = args.command {
        // `login` replaces this client, after it may have fetched the CA.
        builder = internal::without_system_ca(builder);
    }
    let client = builder.build().map_err(|error| CliError::call(what, error))?;
    let output = Output { json: matches!(args.global.output, Format::Json) };
    // A child of `run` shares the terminal, and its output would break a line that is being overwritten.
    let console = Console::new(err, io::stderr().is_terminal() && !args.command.is_supervisor());
    let mut session = Session {
        client,
        endpoints: args.global.endpoints.clone(),
        credentials,
        ssh,
        root: args.global.place.root.as_deref(),
        timeout,
        slow_timeout,
        output,
        out,
        console,
        stop,
    };
    if let Some(name) =
        context.as_ref().filter(|_| args.command.changes_cluster() && contexts::all().len() > 1)
    {
        session.log(&format!("using the context {name}"));
    }
    let mut result = Box::pin(complete(&mut session, args, context.as_deref())).await;
    if let Some(tunnel) = &session.ssh {
        let failures = if result.is_err() { tunnel.failures() } else { Vec::new() };
        failures.iter().for_each(|failure| session.log(&format!("warning: {failure}")));
        if let Err(CliError::Call { error, hint, .. }) = &mut result
            && let Some(remedy) = tunnel.remedy().filter(|_| error.is_retryable())
        {
            remedy.clone_into(hint);
        }
        tunnel.close().await;
    }
    result
}

/// Runs the command until it ends or is interrupted, and improves its error.
async fn complete(session: &mut Session<'_>, args: &Args, context: Option<&str>) -> Result<(), CliError> {
    let stop = session.stop.clone();
    let running = Box::pin(run_command(session, args, context));
    let result = if args.command.handles_stop() {
        running.await
    } else {
        stop.run_until_cancelled(running).await.unwrap_or(Err(CliError::Interrupted))
    };
    session.console.end_progress();
    let Err(error) = result else {
        stop.run_until_cancelled(Box::pin(contexts::refresh(session))).await;
        return Ok(());
    };
    let explained = stop.run_until_cancelled(Box::pin(names::explain(session, &error))).await;
    Err(explained.flatten().unwrap_or(error))
}

async fn run_command(session: &mut Session<'_>, args: &Args, context: Option<&str>) -> Result<(), CliError> {
    match &args.command {
        #[cfg(target_os = "linux")]
        Command::Registry(flux_commands::Command::Doctor(what)) => {
            let of_host = Box::pin(flux_host::examine(session)).await?;
            flux_commands::doctor::run(session, what, of_host).await
        }
        Command::Registry(command) => {
            Box::pin(remote::prepare(session, command)).await?;
            Box::pin(flux_commands::run(session, command)).await
        }
        #[cfg(target_os = "linux")]
        Command::Supervisor(flux_supervisor::Command::Run(flags)) if args.check_handover => {
            Box::pin(flux_supervisor::check_handover(session, flags)).await
        }
        #[cfg(target_os = "linux")]
        Command::Supervisor(command) => Box::pin(flux_supervisor::run(session, command)).await,
        Command::Apply(flags) => site::apply::run(session, flags).await,
        Command::Host(command) if command.describes_site() => site::describe::run(session, context).await,
        Command::Host(command) => Box::pin(flux_host::run(session, command, parse_for_host)).await,
        Command::OnHosts(flags) => Box::pin(remote::run(session, flags)).await,
        Command::Context(command) => Box::pin(contexts::run(session, command)).await,
    }
}
