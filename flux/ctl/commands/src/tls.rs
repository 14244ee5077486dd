//! The `tls` commands, which create a CA and issue certificates without contacting a node.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use flux_session::flags::values::lifetime;
use flux_session::output::{line, table, time, unix_ms};
use flux_session::{CliError, Session};
use flux_tls::KeyFiles;
use flux_tls::issue::{self, Authority, IssueError, Overwrite, Request};
use serde_json::json;

pub(crate) const HELP: &str = "Examples:
  registryctl tls init
  registryctl tls issue node-1 --node-id 1 --host 10.0.0.1 --host registry.example.com
  registryctl tls issue alice";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a certificate authority as ca.pem and ca-key.pem. Existing files are never replaced.
    Init {
        /// Directory for the files. It is created if necessary.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// Lifetime of the CA.
        #[arg(long, value_name = "DURATION", default_value = "3650d", value_parser = lifetime)]
        expires: Duration,
    },
    /// Issue a certificate as NAME.pem and NAME-key.pem. A node's certificate needs --node-id, and a --host for each
    /// name or address that clients connect to. Without these flags, the certificate is for a client. Only its owner
    /// can read the key file.
    Issue(Issue),
}

#[derive(Debug, Args)]
pub struct Issue {
    /// The certificate's common name, and the base of its file names.
    name: String,
    /// Directory that holds the CA and receives the files.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// DNS name or IP address that clients connect to. May be repeated.
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Id of the registry node that may use the certificate towards its peers.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    node_id: Option<u64>,
    /// Lifetime of the certificate. It ends no later than the CA's.
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = lifetime)]
    expires: Duration,
    /// Replace existing files, to renew a certificate.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    let (Command::Init { dir, .. } | Command::Issue(Issue { dir, .. })) = command;
    if flux_input::file::is_dash(dir) && !dir.is_dir() {
        let what = "--dir is a directory for several files, so it cannot be standard output".to_owned();
        return Err(CliError::Usage { what, hint: "name a directory, such as certs".to_owned() });
    }
    match command {
        Command::Init { dir, expires } => {
            let hint = "a new CA would invalidate every certificate of this one; use another --dir";
            let authority = Authority::create(dir, *expires).map_err(|error| failed(error, hint))?;
            let files = issue::files(dir, "ca");
            print(session, &files, authority.not_after())?;
            let (cert, key) = (files.cert.display(), files.key.display());
            session.log(&format!("give {cert} to every node and client, and keep {key} on this machine"));
            Ok(())
        }
        Command::Issue(what) => issue_certificate(session, what),
    }
}

fn issue_certificate(session: &mut Session<'_>, what: &Issue) -> Result<(), CliError> {
    let Issue { name, dir, hosts, node_id, expires, force } = what;
    let failed = |error| failed(error, "to renew the certificate, add --force");
    let authority = Authority::open(dir).map_err(failed)?;
    let request =
        Request { hosts: hosts.clone(), node_id: *node_id, lifetime: *expires, ..Request::new(name) };
    let issued = authority.issue(&request).map_err(failed)?;
    let files =
        issued.write(dir, if *force { Overwrite::Replace } else { Overwrite::Refuse }).map_err(failed)?;
    print(session, &files, issued.not_after)?;
    if request.issued_at + *expires > authority.not_after() {
        session.log("warning: the certificate expires earlier than requested, together with the CA");
    }
    match (hosts.is_empty(), node_id) {
        (true, Some(_)) => {
            session.log("warning: clients cannot verify this node; add --host for each of its addresses")
        }
        (true, None) => {
            session.log("this certificate is for a client; a server needs --host, and a node also --node-id")
        }
        (false, _) => {}
    }
    Ok(())
}

fn print(session: &mut Session<'_>, files: &KeyFiles, not_after: SystemTime) -> Result<(), CliError> {
    let (cert, key, at_ms) =
        (files.cert.display().to_string(), files.key.display().to_string(), unix_ms(not_after));
    if session.output.json {
        return session.print(&line(&json!({"cert_file": cert, "key_file": key, "expires_at_ms": at_ms})));
    }
    session.print(&table(&["CERTIFICATE", "KEY", "EXPIRES"], vec![vec![cert, key, time(at_ms)]]))
}

/// `if_exists` is the hint for a file that already exists.
fn failed(error: IssueError, if_exists: &str) -> CliError {
    match error {
        IssueError::Invalid(what) => CliError::Usage { what, hint: String::new() },
        IssueError::Exists(path) => CliError::Refused {
            what: format!("{} already exists", path.display()),
            hint: if_exists.to_owned(),
        },
        other => CliError::Other(other.to_string()),
    }
}
