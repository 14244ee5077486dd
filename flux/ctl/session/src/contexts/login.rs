//! The `login` command, which checks a cluster's address and credentials, and stores them as a context.

use std::io::Write as _;
use std::net::IpAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use flux_client::internal::{ADDRESS_VARIABLE, Sources};
use flux_input::command;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::time::timeout;

use super::members;
use super::store::{Context, DEFAULT_NAME, Store};
use crate::host::layout::{CA, CLIENT_ENV, ENDPOINTS_VARIABLE};
use crate::host::pin::fetch_ca;
use crate::output::{line, table};
use crate::ssh::{self, SshTunnel};
use crate::{CliError, Session, client};

/// How long a host may take to send its files. The user may first have to confirm its key.
const READ_TIMEOUT: Duration = Duration::from_mins(2);

/// What every user of a host can read about its cluster.
struct HostFiles {
    address: IpAddr,
    endpoints: Vec<String>,
    ca_pem: String,
}

pub(super) async fn run(
    session: &mut Session<'_>,
    store: &Store,
    name: Option<&str>,
    ca_hash: Option<[u8; 32]>,
    destinations: &[String],
) -> Result<(), CliError> {
    let mut context = Context {
        name: String::new(),
        endpoints: session.endpoints.clone(),
        credentials: session.credentials.clone(),
        destinations: session.ssh.as_ref().map(|tunnel| tunnel.destinations().clone()).unwrap_or_default(),
    };
    let fetched_ca = match ca_hash {
        Some(hash) => Some(fetch_ca(&session.endpoints, hash, session.slow_timeout).await?.ca),
        None if destinations.is_empty() => None,
        None => Some(read_hosts(session, destinations, &mut context).await?),
    };
    if let Some(file) = &fetched_ca {
        context.credentials.ca_file = Some(file.path().to_owned());
    }
    let scheme = if context.credentials.has_tls_files() { "https" } else { "http" };
    let urls = context.endpoints.iter().map(|url| url.trim()).filter(|url| !url.is_empty());
    context.endpoints = urls
        .map(|url| if url.contains("://") { url.to_owned() } else { format!("{scheme}://{url}") })
        .collect();
    if ca_hash.is_some() && context.endpoints.iter().any(|url| !url.starts_with("https://")) {
        return Err(CliError::Usage {
            what: "--ca-hash needs TLS".to_owned(),
            hint: "use https:// in --endpoints".to_owned(),
        });
    }
    connect(session, &context).await?;
    let identity =
        session.client.whoami().await.map_err(|error| CliError::call("cannot log in", error))?.value;

    // The other members serve the context when these endpoints are down.
    let members = session.client.members().await.map(|answer| answer.value).unwrap_or_default();
    context.name = choose_name(session, store, name, &context);
    store.write(&context)?;
    let Context { name, endpoints, .. } = context;
    let all = members::update(&store.directory(&name), &endpoints, &members)
        .map_err(|error| store.failed(&error))?;
    if session.output.json {
        return session.print(&line(
            &json!({"context": name, "endpoints": all, "name": identity.name, "grants": identity.grants}),
        ));
    }
    let row = vec![name, identity.name, identity.grants.join(","), all.join(",")];
    session.print(&table(&["CONTEXT", "TOKEN", "GRANTS", "ENDPOINTS"], vec![row]))
}

/// Only a name that the user has given replaces the context of another cluster.
fn choose_name(session: &Session<'_>, store: &Store, given: Option<&str>, new: &Context) -> String {
    if let Some(name) = given {
        if store.read(name).is_ok_and(|old| !old.has_cluster_of(new)) {
            session.log(&format!("warning: the context {name} had another cluster, and is replaced"));
        }
        return name.to_owned();
    }
    let is_unnamed = |name: &str| {
        let number = name.strip_prefix(DEFAULT_NAME).and_then(|rest| rest.strip_prefix('-'));
        name == DEFAULT_NAME || number.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    if let Some(old) = store.all().into_iter().find(|old| is_unnamed(&old.name) && old.has_cluster_of(new)) {
        return old.name;
    }
    let name = store.free_name();
    if name != DEFAULT_NAME {
        session.log(&format!(
            "the context {DEFAULT_NAME} keeps its cluster, and later commands use {name}; `registryctl login {DEFAULT_NAME}` switches back"
        ));
    }
    name
}

/// Replaces the session's client and tunnel with those of `context`.
pub(super) async fn connect(session: &mut Session<'_>, context: &Context) -> Result<(), CliError> {
    if let Some(old) = std::mem::replace(&mut session.ssh, SshTunnel::new(context.destinations.clone())) {
        old.close().await;
    }
    let tunnel = session.ssh.clone().map(|tunnel| Arc::new(tunnel) as _);
    session.credentials = Sources { tunnel, ..context.credentials.clone() };
    session.endpoints.clone_from(&context.endpoints);
    session.client = client(&session.endpoints, &session.credentials, session.timeouts())
        .map_err(|error| CliError::call("cannot load the credentials", error))?;
    Ok(())
}

/// Sets the endpoints and the destinations of `context`, and returns a file with the CA. A host that is down is left out.
async fn read_hosts(
    session: &Session<'_>,
    destinations: &[String],
    context: &mut Context,
) -> Result<NamedTempFile, CliError> {
    let mut first: Option<(&String, HostFiles)> = None;
    for destination in destinations {
        let Some(files) = read_host(destination).await? else {
            session.log(&format!("warning: cannot reach {destination} over SSH, so the context lacks it"));
            continue;
        };
        context.destinations.insert(files.address, destination.clone());
        match &first {
            Some((other, known)) if known.ca_pem != files.ca_pem => {
                let what = format!("{other} and {destination} belong to different clusters");
                return Err(CliError::Refused { what, hint: "remove one from --ssh".to_owned() });
            }
            Some(_) => {}
            None => first = Some((destination, files)),
        }
    }
    let (_, files) = first.ok_or_else(|| CliError::TimedOut {
        what: "cannot reach any host of --ssh".to_owned(),
        hint: format!("check that `{ssh}` works", ssh = command!("ssh {}", destinations[0])),
    })?;
    context.endpoints = files.endpoints;
    let ca = NamedTempFile::new().and_then(|mut file| file.write_all(files.ca_pem.as_bytes()).map(|()| file));
    ca.map_err(|error| CliError::Other(format!("cannot write a temporary file: {error}")))
}

/// Returns `None` if `ssh` fails. Its messages go to standard error.
async fn read_host(destination: &str) -> Result<Option<HostFiles>, CliError> {
    let mut command = ssh::command(destination).await;
    command.args(["-T", "--", destination, "cat"]).args([CLIENT_ENV, CA].map(|path| format!("/{path}")));
    let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let process = process.map_err(|error| CliError::Other(ssh::not_started(&error)))?;
    let (code, output) = match timeout(READ_TIMEOUT, process.wait_with_output()).await {
        Ok(Ok(output)) if output.status.code() != Some(ssh::SSH_FAILED) => {
            (output.status.code(), output.stdout)
        }
        _ => return Ok(None),
    };
    let text = flux_input::file::text_lossy(&output);
    let variable = |start: &str| {
        let value = text.lines().rev().find_map(|line| line.trim().strip_prefix(start))?;
        Some(value.trim_matches(['"', '\'']))
    };
    let parse = || {
        Some(HostFiles {
            address: variable(&format!("{ADDRESS_VARIABLE}="))?.parse().ok()?,
            endpoints: variable(ENDPOINTS_VARIABLE)?.split(',').map(str::to_owned).collect(),
            ca_pem: text[text.find("-----BEGIN")?..].trim().to_owned(),
        })
    };
    // `cat` exits with 0 or 1. A cloud's image answers root's login with the name of the right user.
    if !matches!(code, Some(0 | 1)) {
        let last = text.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("no output");
        return Err(CliError::Refused {
            what: format!("{destination} runs no command: {last}"),
            hint: "give --ssh a user that has a shell there".to_owned(),
        });
    }
    parse().map(Some).ok_or_else(|| CliError::NotFound {
        what: format!(
            "{destination} is not a host of a cluster: it lacks /{CA}, or {ADDRESS_VARIABLE} in /{CLIENT_ENV}"
        ),
        hint: "set it up with `registryctl init --on`, or leave it out".to_owned(),
    })
}
