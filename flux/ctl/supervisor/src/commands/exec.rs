//! Runs one command as a copy of the service would run: in its directory or its image, with its version and its variables.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::rc::Rc;

use flux_session::flags::credentials::IDENTITY_VARIABLES;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

use crate::container::{Container, Job};
use crate::process::child::{exit_code, is_private};
use crate::process::family::Family;
use crate::release::{Occasion, Release};
use crate::settings::flags::Run;
use crate::settings::launch::{Launch, with_version};
use crate::state::files;

/// This process must have the user and the directory of the service's supervisor, whose `flags` and `environment` these are.
/// Without an image, `words` replace this process.
pub fn exec<'a>(
    session: &'a Session<'_>,
    flags: Run,
    environment: Vec<(OsString, OsString)>,
    version: Option<&'a str>,
    words: &'a [OsString],
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let launch = at_version(Launch { environment, ..Launch::first(flags) }, version)?;
        let family = Rc::new(
            Family::new(None).map_err(|error| CliError::Other(format!("cannot handle signals: {error}")))?,
        );
        let load = Box::pin(Release::load(session, &family, launch, Occasion::START));
        let release = session.stop.run_until_cancelled(load).await.ok_or(CliError::Interrupted)??;
        release.notes.iter().for_each(|note| session.log(&format!("warning: {note}")));
        let version = if release.version.is_empty() { "{version}" } else { &release.version };
        let words: Vec<_> = words.iter().map(|word| with_version(word, version)).collect();
        let not_started = |error: io::Error| CliError::NotStarted {
            what: format!("cannot start {:?}: {error}; check the command after `--`", words[0]),
            is_missing: error.kind() == io::ErrorKind::NotFound,
        };
        let given = release.variables_for(session, None)?;
        let Some(image) = &release.image else {
            return Err(not_started(
                command(&release.launch, &words, release.program_variables(&given)).exec(),
            ));
        };
        let container = Box::pin(Container::prepare(session, image, &given)).await?;
        let line = Box::pin(container.command(session, Job::Interactive(&words))).await?;
        let mut engine =
            tokio::process::Command::from(command(&release.launch, &line, container.variables()));
        let status = session.stop.run_until_cancelled(engine.kill_on_drop(true).status()).await;
        Box::pin(container.remove()).await;
        Err(CliError::Exit(exit_code(status.ok_or(CliError::Interrupted)?.map_err(not_started)?)))
    })
}

/// Prefers the `given` version to the last that has served here, and that to the first.
fn at_version(launch: Launch, given: Option<&str>) -> Result<Launch, CliError> {
    let usage = |what: &str, hint: &str| Err(CliError::Usage { what: what.into(), hint: hint.into() });
    let first = &launch.flags.instance.version;
    let version = match (given, files::last_version(&launch)) {
        (None, _) if !launch.flags.follow => return Ok(launch),
        _ if !launch.flags.follow => return usage("the service does not follow deploys", "remove --version"),
        (Some(given), _) => given.to_owned(),
        (None, Ok(last)) => last,
        (None, Err(error)) if error.kind() == io::ErrorKind::NotFound && !first.is_empty() => first.clone(),
        (None, Err(_)) => return usage("the service's version on this host is unknown", "give --version"),
    };
    launch.at(&version, "")
}

fn command(launch: &Launch, words: &[OsString], variables: Vec<(&str, OsString)>) -> Command {
    let is_passed =
        |name: &OsString| launch.flags.pass_credentials && IDENTITY_VARIABLES.iter().any(|it| name == it);
    let inherited = launch.environment.iter().filter(|(name, _)| !is_private(name) || is_passed(name));
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).env_clear().envs(inherited.cloned()).envs(variables);
    if let Some(directory) = launch.directory() {
        command.current_dir(&directory).env("PWD", directory);
    }
    command
}
