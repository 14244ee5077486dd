//! `backup --on`, which leaves the backups on the hosts or brings them to this machine.

use std::fs::{DirBuilder, File};
use std::io::Seek;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Parser;
use flux_session::files::out_file::OutFile;
use flux_session::output::line;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::protocol::{Request, Sent};
use super::ssh::{self, Connection, Scope};

/// The end of a backup's name.
pub(crate) const ENDING: &str = ".tar.age";
/// Marks the name of a backup that lacks something.
pub(crate) const INCOMPLETE: &str = ".incomplete";

/// What the user must know about a backup.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub has_registry: bool,
    /// What it lacks.
    pub omissions: Vec<String>,
    /// Whether a key opens it that a rotation has retired.
    pub has_retired_key: bool,
}

// The words of `backup`, which only Linux builds know otherwise.
#[derive(Parser)]
#[command(name = "registryctl backup")]
struct Flags {
    file: Option<PathBuf>,
    #[arg(long, requires = "file")]
    force: bool,
}

/// Where the backups go.
enum Target {
    /// Each host stores its own, like a daily one.
    Hosts,
    File {
        path: PathBuf,
        force: bool,
    },
    Directory(PathBuf),
}

impl Report {
    pub(crate) fn is_success(&self) -> bool {
        self.omissions.is_empty() && !self.has_retired_key
    }

    /// Returns the output of `backup` for the file of `host` at `path`.
    pub(crate) fn text(&self, host: &str, path: &Path, is_json: bool) -> String {
        let (Report { has_registry, omissions, .. }, path) = (self, path.display().to_string());
        if is_json {
            return line(
                &json!({"file": path, "host": host, "has_registry": has_registry, "omissions": omissions}),
            );
        }
        let registry = if *has_registry { "the registry, and " } else { "" };
        format!("saved {registry}the settings and services of {host} to {path}\n")
    }
}

/// Backs up each of the `hosts`. One that fails does not hold up the others, and gives the exit code.
pub(super) async fn run(
    session: &mut Session<'_>,
    hosts: &[wire::Host],
    words: &[String],
    print: fn(&mut Session<'_>, &str, &str) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let target = Target::of(words, hosts.len())?;
    let (mut failed, mut first_code) = (Vec::new(), None);
    for host in hosts {
        let result = async {
            let connections =
                ssh::connect_all(session, std::slice::from_ref(host), Scope::Everything).await?;
            let mut connection = connections.into_iter().next().expect("each host has a connection");
            let (output, is_success) = target.fetch(session, &mut connection, host, words).await?;
            connection.close(session).await;
            print(session, &host.name, &output)?;
            if is_success { Ok(()) } else { Err(CliError::Exit(1)) }
        };
        match Box::pin(result).await {
            Ok(()) => {}
            Err(CliError::Interrupted) => return Err(CliError::Interrupted),
            Err(error) => {
                first_code = first_code.or(Some(session.log_error(error).0));
                failed.push(host.name.as_str());
            }
        }
    }
    let Some(code) = first_code else { return Ok(()) };
    session.log(&format!("the backup has failed on {}", failed.join(", ")));
    Err(CliError::Exit(code))
}

impl Target {
    fn of(words: &[String], host_count: usize) -> Result<Target, CliError> {
        let Flags { file, force } = Flags::try_parse_from(words).map_err(|error| CliError::Usage {
            what: error.to_string().lines().next().unwrap_or_default().to_owned(),
            hint: "give at most a directory, or a file and --force".to_owned(),
        })?;
        let Some(path) = file else { return Ok(Target::Hosts) };
        if !flux_input::file::is_stream(&path) && path.extension().is_none_or(|ending| ending != "age") {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
            created.map_err(|error| CliError::Usage {
                what: format!("cannot use the directory {}: {error}", path.display()),
                hint: format!("give a directory, or a file whose name ends with {ENDING}"),
            })?;
            return Ok(Target::Directory(path));
        }
        if host_count > 1 {
            return Err(CliError::Usage {
                what: format!("one file cannot take the backups of {host_count} hosts"),
                hint: "give a directory, or one host in --on".to_owned(),
            });
        }
        Ok(Target::File { path, force })
    }

    /// Returns the output for `host`, and whether its backup is all that it should be.
    async fn fetch(
        &self,
        session: &mut Session<'_>,
        connection: &mut Connection,
        host: &wire::Host,
        words: &[String],
    ) -> Result<(String, bool), CliError> {
        let is_json = session.output.json;
        let (mut path, force) = match self {
            Target::Hosts => {
                let request = Request::Run { words: words.to_vec(), is_json, sent: Sent::default() };
                return Ok((connection.ask(session, &request).await?, true));
            }
            Target::File { path, force } => (path.clone(), *force),
            Target::Directory(directory) => (directory.clone(), false),
        };
        let (bytes, report): (u64, Report) = connection.ask(session, &Request::Backup).await?;
        let no_room = |error| CliError::Other(format!("cannot write a temporary file: {error}"));
        let mut file = tempfile::tempfile().map_err(no_room)?;
        connection
            .receive(session, bytes, tokio::fs::File::from_std(file.try_clone().map_err(no_room)?))
            .await?;
        file.rewind().map_err(no_room)?;
        if let Target::Directory(_) = self {
            path.push(file_name(&format!("{}-", host.name.replace('/', "_")), report.omissions.is_empty()));
        }
        let written = Box::pin(write(session, &path, force, file, &report)).await?;
        let output = written.map(|path| report.text(&host.name, &path, is_json)).unwrap_or_default();
        Ok((output, report.is_success()))
    }
}

/// Returns the name of a backup that is made now.
pub(crate) fn file_name(prefix: &str, is_complete: bool) -> String {
    let now = humantime::format_rfc3339_millis(SystemTime::now()).to_string().replace(':', "");
    format!("{prefix}{now}{}{ENDING}", if is_complete { "" } else { INCOMPLETE })
}

/// Returns the file that it has written, unless `path` stands for standard output.
pub(crate) async fn write(
    session: &mut Session<'_>,
    path: &Path,
    force: bool,
    encrypted: File,
    report: &Report,
) -> Result<Option<PathBuf>, CliError> {
    let mut out = OutFile::prepare(path, force, 0o600).await?;
    let mut path = path.to_owned();
    if !report.omissions.is_empty() && matches!(out, OutFile::File(_)) && path.exists() {
        session
            .log(&format!("{} stays as it is, because it may be the last complete backup", path.display()));
        path.as_mut_os_string().push(INCOMPLETE);
        out = OutFile::prepare(&path, force, 0o600).await?;
    }
    if out.is_terminal() {
        return Err(CliError::Usage {
            what: "a backup is binary, so it is not written to a terminal".to_owned(),
            hint: "redirect the output, or give a file name, such as host.tar.age".to_owned(),
        });
    }
    let is_stdout = matches!(out, OutFile::Stdout);
    let written = out.copy(session, encrypted).await;
    written.map_err(|error| CliError::Other(format!("cannot write {}: {error}", path.display())))?;
    Ok((!is_stdout).then_some(path))
}
