//! The hidden command `over-ssh`, which serves the [requests](crate::remote::protocol) of `--on` and `--upload` on one host.

mod commands;
mod package;
mod setup;

use std::io::{self, BufRead, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use nix::unistd::geteuid;
use serde::Serialize;

use self::setup::Setup;
use super::config::record::Record;
use super::remote::releases::Releases;
use super::service::install::Install;
use super::{Command, HostsCommand, Parser, backup, service, upgrade};
use crate::balancer_settings;
use crate::float::vrrp;
use crate::remote::archive;
use crate::remote::protocol::{Execution, Holding, LINE_BYTES_MAX, Place, REPLY_PREFIX, Request, Sent};

#[derive(Debug, Args)]
pub struct OverSsh {
    /// Only store releases of the services that are installed. A rule of sudo can allow just this form.
    #[arg(long)]
    uploads_only: bool,
    /// The package from which this program was unpacked.
    #[arg(long, conflicts_with = "uploads_only")]
    package: Option<PathBuf>,
    /// Run the `exec` that this argument encodes, instead of serving requests.
    #[arg(long, conflicts_with_all = ["uploads_only", "package"])]
    exec: Option<String>,
}

impl OverSsh {
    fn package(&self) -> Result<&Path, CliError> {
        self.package.as_deref().ok_or_else(|| CliError::Other("no package was sent".to_owned()))
    }
}

pub(super) async fn run(
    session: &mut Session<'_>,
    layout: &Layout,
    flags: &OverSsh,
    parser: Parser,
) -> Result<(), CliError> {
    if layout.is_system && !geteuid().is_root() {
        let mut sudo = std::process::Command::new("sudo");
        sudo.args(["-n", "/usr/bin/registryctl", "over-ssh"])
            .args(flags.uploads_only.then_some("--uploads-only"))
            .args(flags.exec.iter().map(|argument| format!("--exec={argument}")));
        return Err(CliError::Other(format!(
            "this user is not root, and sudo does not start: {}",
            sudo.exec()
        )));
    }
    if let Some(argument) = &flags.exec {
        return Box::pin(execute(session, layout, argument, parser)).await;
    }
    let mut setup = Setup { layout, parser, has_package: flags.package.is_some(), listeners: Vec::new() };
    let mut is_in_cluster = false;
    while let Some(request) = next_request().await? {
        match request {
            Request::Greet { name, address } => {
                greet(&Record::complete(layout)?, &name, &address)?;
                layout.connect(session, &layout.endpoints()?)?;
                is_in_cluster = true;
                reply(session, &())?;
            }
            Request::Store { place, version, archive, left_out }
                if !flags.uploads_only || matches!(place, Place::Service(_)) =>
            {
                let upload = Box::pin(
                    releases(layout, &place, &version, parser)?.begin(session, &version, &archive, left_out),
                )
                .await?;
                reply(session, &upload.is_some())?;
                if let Some(upload) = upload {
                    let directory = Box::pin(upload.finish(session, io::stdin())).await?;
                    reply(session, &directory)?;
                }
            }
            _ if flags.uploads_only => {
                return Err(CliError::Other("--uploads-only allows only `deploy --upload`".to_owned()));
            }
            Request::Inspect { words } => {
                let inspection =
                    Box::pin(service::install::inspect(session, layout, &*parse_install(&words, parser)?))
                        .await?;
                reply(session, &inspection)?;
            }
            Request::ListServices => {
                let services = Box::pin(service::versions::list(session, layout)).await?;
                reply(session, &services)?;
            }
            Request::Preview { words, sent, releases } => {
                let mut install = parse_install(&words, parser)?;
                install.sent = Some(sent);
                let mut preview = Box::pin(service::install::preview(session, layout, &install)).await?;
                for (place, version) in &releases {
                    preview.releases.push(holding(layout, place, version, parser)?);
                }
                reply(session, &preview)?;
            }
            Request::FindRelease { place, version } => {
                reply(session, &holding(layout, &place, &version, parser)?)?
            }
            Request::Fetch { place, version } => {
                let directory = releases(layout, &place, &version, parser)?.directory(&version)?;
                let failed = |error| CliError::Other(format!("cannot send {}: {error}", directory.display()));
                let mut packed = archive::pack(&directory, &[]).map_err(failed)?;
                reply(session, &packed.archive)?;
                io::copy(&mut packed.file, session.out).and_then(|_| session.out.flush()).map_err(failed)?;
            }
            Request::ReviewBalancer(settings) => {
                let review = Box::pin(balancer_settings::host::review(session, layout, &settings)).await?;
                reply(session, &review)?;
            }
            Request::ApplyBalancer(settings) => {
                let difference = Box::pin(balancer_settings::host::apply(session, layout, &settings)).await?;
                reply(session, &difference)?;
            }
            Request::ProbeVrrp => {
                let obstacle = Box::pin(vrrp::probe(session, layout, &Record::complete(layout)?)).await?;
                reply(session, &obstacle)?;
            }
            Request::StopVrrp => {
                Box::pin(vrrp::stand_down(session, layout, &Record::complete(layout)?)).await?;
                reply(session, &())?;
            }
            Request::Backup => {
                let (mut file, report) = Box::pin(backup::create_now(session, layout)).await?;
                let failed = |error| CliError::Other(format!("cannot send the backup: {error}"));
                reply(session, &(file.metadata().map_err(failed)?.len(), report))?;
                io::copy(&mut file, session.out).and_then(|_| session.out.flush()).map_err(failed)?;
            }
            Request::CheckPackage => {
                if is_in_cluster {
                    Box::pin(upgrade::require_no_later_node(session)).await?;
                }
                Box::pin(package::check(session, flags.package()?)).await?;
                reply(session, &())?;
            }
            Request::InstallPackage => {
                // If the command is interrupted and repeated meanwhile, its checks must find the ports free.
                setup.listeners.clear();
                Box::pin(package::install(session, flags.package()?)).await?;
                reply(session, &())?;
            }
            Request::InstallRecommended => {
                Box::pin(package::install_recommended(session)).await;
                reply(session, &())?;
            }
            Request::Setup(step) => {
                let value = Box::pin(setup.serve(session, step)).await?;
                reply(session, &value)?;
            }
            Request::Run { words, is_json, sent } => {
                let output = Box::pin(run_command(session, &words, is_json, sent, parser)).await?;
                return reply(session, &output);
            }
            Request::Store { .. } => unreachable!("the arms above cover it"),
        }
    }
    Ok(())
}

/// Returns `None` at the end of the input. It waits as long as the SSH connection lasts.
async fn next_request() -> Result<Option<Request>, CliError> {
    let read = tokio::task::spawn_blocking(|| {
        let mut line = Vec::new();
        io::stdin().lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).map(|_| line)
    });
    let line = read.await.unwrap_or_else(|error| Err(error.into()));
    let line = line.map_err(|error| CliError::Other(format!("cannot read standard input: {error}")))?;
    // The parser's message could quote a secret.
    let unknown = |_| {
        CliError::Other("the request is incomplete, or is of a later release than this host's".to_owned())
    };
    (!line.is_empty()).then(|| serde_json::from_slice(&line).map_err(unknown)).transpose()
}

fn reply(session: &mut Session<'_>, value: &impl Serialize) -> Result<(), CliError> {
    let line = format!("{REPLY_PREFIX}{}\n", serde_json::to_string(value).expect("a reply is valid JSON"));
    session.write(line.as_bytes()).map_err(|error| CliError::Other(format!("cannot reply: {error}")))
}

/// The user's SSH configuration may lead to a machine of another cluster.
fn greet(record: &Record, name: &str, address: &str) -> Result<(), CliError> {
    if record.address.to_string() == address && [record.name.as_str(), ""].contains(&name) {
        return Ok(());
    }
    Err(CliError::Refused {
        what: format!(
            "this machine is {} at {}, and not the cluster's host at {address}",
            record.name, record.address
        ),
        hint: String::new(),
    })
}

fn find_releases<'a>(
    layout: &'a Layout,
    place: &Place,
    version: &str,
    parser: Parser,
) -> Result<Option<Releases<'a>>, CliError> {
    match place {
        Place::Service(name) => Releases::of_version(layout, name, version),
        Place::Install(words) => Ok(parse_install(words, parser)?.releases(layout)),
    }
}

fn holding(layout: &Layout, place: &Place, version: &str, parser: Parser) -> Result<Holding, CliError> {
    match find_releases(layout, place, version, parser) {
        Ok(Some(found)) => found.holding(version),
        Ok(None) | Err(CliError::NotFound { .. }) => Ok(Holding::NoPlace),
        Err(error) => Err(error),
    }
}

fn releases<'a>(
    layout: &'a Layout,
    place: &Place,
    version: &str,
    parser: Parser,
) -> Result<Releases<'a>, CliError> {
    find_releases(layout, place, version, parser)?.ok_or_else(|| CliError::Refused {
        what: "the service has no directory with `{version}`, in which a release could go".to_owned(),
        hint: "install it with a flag such as --directory '/srv/web/{version}'".to_owned(),
    })
}

fn parse(words: &[String], parser: Parser) -> Result<Command, CliError> {
    match commands::parse(words, parser)? {
        Some(
            command @ (Command::Install(_)
            | Command::Describe(_)
            | Command::Uninstall(_)
            | Command::Upgrade(_)
            | Command::Backup(_)
            | Command::Hosts {
                command: Some(HostsCommand::Firewall(_) | HostsCommand::Float(_) | HostsCommand::Heartbeat(_)),
            }),
        ) => Ok(command),
        _ => Err(CliError::Usage { what: "this command does not take --on".to_owned(), hint: String::new() }),
    }
}

/// Serves `--exec`.
async fn execute(
    session: &Session<'_>,
    layout: &Layout,
    argument: &str,
    parser: Parser,
) -> Result<(), CliError> {
    let invalid = || CliError::Other("the argument of --exec is invalid".to_owned());
    let decoded = URL_SAFE_NO_PAD.decode(argument).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let Execution { name, address, words } = decoded.ok_or_else(invalid)?;
    greet(&Record::complete(layout)?, &name, &address)?;
    let Some(Command::Exec(flags)) = commands::parse(&words, parser)? else { return Err(invalid()) };
    Box::pin(service::exec::run(session, layout, &flags)).await
}

fn parse_install(words: &[String], parser: Parser) -> Result<Box<Install>, CliError> {
    match parse(words, parser)? {
        Command::Install(install) => Ok(install),
        _ => Err(CliError::Usage {
            what: "only install and deploy take --upload".to_owned(),
            hint: String::new(),
        }),
    }
}

/// Runs a command as if it had been given here, and returns its output.
async fn run_command(
    session: &Session<'_>,
    words: &[String],
    json: bool,
    sent: Sent,
    parser: Parser,
) -> Result<String, CliError> {
    let mut command = parse(words, parser)?;
    match &mut command {
        Command::Install(install) => install.sent = Some(sent),
        Command::Uninstall(uninstall) => uninstall.is_of_site = sent.site.is_some(),
        Command::Hosts { command: Some(HostsCommand::Float(float)) } => float.is_sent = true,
        _ => {}
    }
    let stop = session.stop.clone();
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink()); // an error ends the input too
        stop.cancel();
    });
    commands::capture(session, &command, json, parser).await
}
