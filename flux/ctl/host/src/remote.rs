//! `--on` and `--upload`, which reach the hosts through the user's `ssh`.
//!
//! | Module | Job |
//! |---|---|
//! | `command_line` | Separating the flags for this machine from the command for the hosts |
//! | `protocol`, `ssh` | The messages, and the connection to one host |
//! | `archive`, `upload` | Packing a release, and sending it |
//! | `setup`, `package` | `init --on`, and the package that it and `upgrade` bring |
//! | `upgrade` | The order of the hosts in `upgrade --on` |
//! | `description`, `exec` | The output of `describe`, and `exec --on` |
//! | `backup` | `backup --on` |
//! | `floating` | Moving VRRP to the visitors' network |
//! | `originals` | Which files of variables this machine has sent |
//! | `releases` | The uploaded releases on a host |
//!
//! The hosts' side is `remote_server`.

pub(crate) mod archive;
pub(crate) mod backup;
pub mod command_line;
pub(crate) mod description;
mod exec;
pub(crate) mod floating;
pub(crate) mod originals;
mod package;
pub(crate) mod protocol;
#[cfg(target_os = "linux")]
pub(crate) mod releases;
pub(crate) mod setup;
pub(crate) mod ssh;
pub(crate) mod upgrade;
pub(crate) mod upload;

use std::io::{self, BufRead, Read};
use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_commands::Command;
use flux_session::files::dotenv::{self, ByName, Variable};
use flux_session::output::console::printable;
use flux_session::output::line;
use flux_session::registry::host_list::{self, has_role};
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use proto::registry::v1 as wire;
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::{Value, json};

use self::package::Package;
use self::protocol::{Inspection, Request, Sent, VARIABLES_SOURCE};
use self::ssh::Scope;

/// The longest URL of a heartbeat.
pub(crate) const URL_BYTES_MAX: usize = 2_048;

// The flag as the help of a command shows it.
#[derive(Debug, Args)]
pub(crate) struct On {
    /// Run the command on these hosts, one after the other, through `ssh`. Give `all`, or names or addresses with commas.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub on: Vec<String>,
}

// What `command_line::rewrite` makes of a command with `--on`.
#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct OnHosts {
    #[command(flatten)]
    hosts: On,
    #[arg(long)]
    env: Vec<String>,
    #[arg(long)]
    env_file: Vec<PathBuf>,
    #[arg(long)]
    upload: Option<PathBuf>,
    #[command(flatten)]
    setup: setup::SetupFlags,
    /// The context that `init --on` is to use or to create.
    #[arg(skip)]
    pub context: Option<String>,
    /// The command for the hosts.
    #[arg(last = true)]
    words: Vec<String>,
}

/// The commands that take `--on`.
#[derive(Clone, Copy)]
pub(crate) enum Kind<'a> {
    Install(&'a str),
    Describe(&'a str),
    Exec(&'a str),
    Uninstall(&'a str),
    Upgrade,
    Backup,
    BackupKey,
    Firewall,
    Float,
    Heartbeat,
}

impl<'a> Kind<'a> {
    fn of(words: &'a [String]) -> Result<Kind<'a>, CliError> {
        let usage =
            |what: &str, hint: &str| Err(CliError::Usage { what: what.to_owned(), hint: hint.to_owned() });
        let words: Vec<&str> = words.iter().map(String::as_str).take_while(|word| *word != "--").collect();
        match words[..] {
            _ if words.iter().any(|word| word.split('=').next() == Some("--host")) => usage(
                "--on cannot be combined with --host",
                "leave out --host, so that each host uses its own address",
            ),
            ["install", service, ..] if !service.starts_with('-') => Ok(Kind::Install(service)),
            ["uninstall", service, ..] if !service.starts_with('-') => Ok(Kind::Uninstall(service)),
            ["describe", service, ..] if !service.starts_with('-') => Ok(Kind::Describe(service)),
            ["exec", service, ..] if !service.starts_with('-') => Ok(Kind::Exec(service)),
            ["upgrade", ..] => Ok(Kind::Upgrade),
            ["backup", "use-key", ..] => Ok(Kind::BackupKey),
            ["backup", "rotate-key" | "reencrypt", ..] => {
                usage("this command does not take --on", "run it on a node")
            }
            ["backup", ..] => Ok(Kind::Backup),
            ["hosts", "firewall", ..] => Ok(Kind::Firewall),
            ["hosts", "heartbeat", ..] => Ok(Kind::Heartbeat),
            ["hosts", ..] => Ok(Kind::Float),
            _ => usage(
                "with --on, the service's name must follow the command",
                "move the flags behind the name",
            ),
        }
    }

    /// Returns whether `--on all` includes the host.
    pub(crate) fn applies_to(self, host: &wire::Host) -> bool {
        let admits = |pattern: &String, service: &str| {
            pattern.strip_suffix('*').map_or(pattern == service, |prefix| service.starts_with(prefix))
        };
        match self {
            Kind::Install(service) => {
                has_role(host, "services")
                    && (host.services.is_empty() || host.services.iter().any(|it| admits(it, service)))
            }
            Kind::Describe(service) | Kind::Exec(service) | Kind::Uninstall(service) => {
                host.installed.iter().any(|it| it == service)
            }
            Kind::Upgrade | Kind::Backup | Kind::BackupKey | Kind::Firewall => true,
            Kind::Float => has_role(host, "balancer"),
            Kind::Heartbeat => has_role(host, "node"),
        }
    }
}

/// Runs a command on each of the hosts in `--on`, one after the other.
pub fn run<'a>(session: &'a mut Session<'_>, flags: &'a OnHosts) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        if flags.is_init() {
            let context = flags.context.as_deref();
            return Box::pin(setup::run(session, &flags.hosts.on, &flags.setup, &flags.words, context)).await;
        }
        let (kind, mut sent) = (Kind::of(&flags.words)?, flags.variables()?);
        let mut words = flags.words.clone();
        if let (Kind::Heartbeat, Some(dash)) = (kind, words.iter_mut().find(|word| *word == "-")) {
            *dash = read_url().await?;
        }
        let all = host_list::fetch_brief(session)
            .await
            .map_err(|error| CliError::call("cannot list the hosts", error))?;
        let chosen = choose(&all, &addresses_for_destinations(session, &flags.hosts.on), |host| {
            kind.applies_to(host)
        })?;
        if chosen.is_empty() {
            let hint = "`registryctl hosts` shows the hosts' roles and services".to_owned();
            let what = match kind {
                Kind::Describe(service) | Kind::Exec(service) => format!("no host has the service {service}"),
                _ => "--on all matches no host".to_owned(),
            };
            return Err(CliError::NotFound { what, hint });
        }
        let mut connections = match kind {
            Kind::Exec(_) => return Box::pin(exec_on_each(session, &chosen, &words)).await,
            Kind::Backup => return Box::pin(backup::run(session, &chosen, &words, print)).await,
            Kind::Upgrade => {
                let package = flags.setup.package.as_deref().map(Package::open).transpose()?;
                return Box::pin(upgrade::run(session, &chosen, &words, package, print)).await;
            }
            _ => Box::pin(ssh::connect_all(session, &chosen, Scope::Everything)).await?,
        };
        if let (Kind::Describe(service), false) = (kind, session.output.json) {
            let mut wanted = all.iter().filter(|host| Kind::Install(service).applies_to(host));
            let is_everywhere = wanted.all(|host| chosen.contains(host));
            return Box::pin(description::print(session, connections, words, is_everywhere)).await;
        }
        if let Kind::Install(service) = kind {
            if flags.changes_hosts() {
                originals::remember(session, service, &flags.env_file, false).await;
            }
            let mut inspections: Vec<Inspection> = Vec::new();
            for connection in &mut connections {
                inspections
                    .push(connection.ask(session, &Request::Inspect { words: flags.words.clone() }).await?);
            }
            sent.digest_key = Some(common_digest_key(inspections.iter())?);
            if let Some(directory) = &flags.upload {
                Box::pin(upload::for_install(session, flags, directory, &mut connections, &inspections))
                    .await?;
            }
        }
        let request = Request::Run { words, is_json: session.output.json, sent };
        for (position, mut connection) in connections.into_iter().enumerate() {
            match connection.ask::<String>(session, &request).await {
                Ok(output) => print(session, &chosen[position].name, &output)?,
                Err(error) => {
                    name_progress(session, &chosen, position);
                    return Err(error);
                }
            }
            connection.close(session).await;
        }
        match kind {
            Kind::Install(service) if flags.changes_hosts() => {
                originals::remember(session, service, &flags.env_file, true).await;
            }
            Kind::Float if !flags.words.iter().any(|word| word == "--remove") => {
                Box::pin(floating::move_vrrp(session, &chosen, &request)).await?;
            }
            _ => {}
        }
        Ok(())
    })
}

async fn exec_on_each(session: &Session<'_>, hosts: &[wire::Host], words: &[String]) -> Result<(), CliError> {
    for (position, host) in hosts.iter().enumerate() {
        if hosts.len() > 1 {
            session.log(&format!("running the command on {}", host.name));
        }
        exec::run(session, host, words).await.inspect_err(|_| name_progress(session, hosts, position))?;
    }
    Ok(())
}

impl OnHosts {
    /// Returns whether the command is `init`, which needs no cluster.
    pub fn is_init(&self) -> bool {
        self.words.first().is_some_and(|word| word == "init")
    }

    /// Returns whether the command does more than read.
    pub fn changes_hosts(&self) -> bool {
        let mut own = self.words.iter().take_while(|word| *word != "--");
        self.words.first().is_none_or(|word| word != "describe") && !own.any(|word| word == "--dry-run")
    }

    /// Reads the variables on this machine.
    fn variables(&self) -> Result<Sent, CliError> {
        let invalid = |what| CliError::Usage { what, hint: String::new() };
        let mut sent = Sent { has_files: !self.env_file.is_empty(), ..Sent::default() };
        let mut of_files = ByName::new();
        for path in &self.env_file {
            let found = dotenv::read(path, &of_files)
                .map_err(|error| invalid(format!("cannot use --env-file {}: {error}", path.display())))?;
            if found.is_empty() {
                sent.empty_file = Some(path.display().to_string());
            }
            of_files.extend(found);
        }
        let sourced = |variable| Variable { comment: VARIABLES_SOURCE.to_owned(), ..variable };
        sent.variables.extend(of_files.into_values().map(sourced));
        for (word, number) in self.env.iter().zip(1..) {
            sent.variables
                .push(Variable::of_flag(word, number, |name| std::env::var(name).ok()).map_err(invalid)?);
        }
        Ok(sent)
    }
}

/// Replaces each of the context's SSH destinations among `names` by its host's address.
fn addresses_for_destinations(session: &Session<'_>, names: &[String]) -> Vec<String> {
    let replace = |name: &String| {
        let mut stored = session.ssh.iter().flat_map(|tunnel| tunnel.destinations());
        stored
            .find(|(_, destination)| *destination == name)
            .map_or_else(|| name.clone(), |(address, _)| address.to_string())
    };
    names.iter().map(replace).collect()
}

/// Returns the hosts that `--on` names, each once and in its order.
pub(crate) fn choose(
    all: &[wire::Host],
    names: &[String],
    applies_to: impl Fn(&wire::Host) -> bool,
) -> Result<Vec<wire::Host>, CliError> {
    let mut chosen: Vec<wire::Host> = Vec::new();
    for name in names.iter().map(|name| name.trim()) {
        let named = match name {
            "all" => all.iter().filter(|host| applies_to(host)).collect(),
            _ => vec![host_list::find(all, name)?],
        };
        for host in named {
            if !chosen.contains(host) {
                chosen.push(host.clone());
            }
        }
    }
    Ok(chosen)
}

/// Reads the URL of `hosts heartbeat -` from standard input.
pub(crate) async fn read_url() -> Result<String, CliError> {
    let read = tokio::task::spawn_blocking(|| {
        let mut line = Vec::new();
        io::stdin().lock().take(URL_BYTES_MAX as u64 + 8).read_until(b'\n', &mut line)?;
        flux_input::file::text(&line)
    });
    let line = read.await.unwrap_or_else(|error| Err(error.into()));
    line.map_err(|error| CliError::Other(format!("cannot read the URL from standard input: {error}")))
}

/// Returns the key with which all hosts of a service compute their digests.
pub(crate) fn common_digest_key<'a>(
    inspections: impl DoubleEndedIterator<Item = &'a Inspection>,
) -> Result<String, CliError> {
    let offered = inspections.filter_map(|inspection| inspection.digest_key.as_ref());
    if let Some(offered) = offered.rev().max_by_key(|key| key.is_derived) {
        return Ok(offered.key.clone());
    }
    let mut bytes = [0; 32];
    let failed = |_| CliError::Other("the system's random number generator failed".to_owned());
    SystemRandom::new().fill(&mut bytes).map(|()| hex::encode(bytes)).map_err(failed)
}

fn print(session: &mut Session<'_>, host: &str, output: &str) -> Result<(), CliError> {
    let lines = output.lines().map(|text| match session.output.json {
        true => {
            line(&json!({"host": host, "result": serde_json::from_str::<Value>(text).unwrap_or_default()}))
        }
        false => format!("{host} | {}\n", printable(text)),
    });
    let text: String = lines.collect();
    session.print(&text)
}

/// Says on which hosts the command has run before it failed at `position`.
fn name_progress(session: &Session<'_>, hosts: &[wire::Host], position: usize) {
    for (some, what) in [(&hosts[..position], "has succeeded"), (&hosts[position + 1..], "was not tried")] {
        if !some.is_empty() {
            let names = Vec::from_iter(some.iter().map(|host| host.name.as_str())).join(", ");
            session.log(&format!("the command {what} on {names}"));
        }
    }
}

/// Sends the release of `deploy --upload`, or warns before `restart` of edited variables that the hosts lack.
pub fn prepare<'a>(
    session: &'a Session<'_>,
    command: &'a Command,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        // Invalid flags must fail the command before anything is sent or printed.
        match command {
            Command::Deploy(what) => {
                what.options()?;
                if let Some(directory) = &what.upload {
                    Box::pin(upload::for_deploy(
                        session,
                        &what.service,
                        &what.version,
                        directory,
                        &what.on,
                        &[],
                    ))
                    .await?;
                }
            }
            Command::Restart(what) => {
                what.options()?;
                Box::pin(originals::warn_of_edits(session, &what.service)).await;
            }
            _ => {}
        }
        Ok(())
    })
}
