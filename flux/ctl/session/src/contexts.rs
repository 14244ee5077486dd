//! The commands `login`, `logout` and `contexts`. `target` chooses the cluster of every command.

mod members;
mod store;
mod target;

use std::fs;

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use serde_json::json;

pub use self::members::refresh;
use self::store::{Store, name, no_context};
use self::target::context_in_use;
pub use self::target::{Choice, Target};
use crate::host::pin::{fetch_ca, parse_hash};
use crate::output::{line, table};
use crate::{CliError, Session, client};

const HELP: &str = "Examples:
  registryctl login production --endpoints https://10.0.0.1:8081 --ca-file ca.pem --token-file admin.token
  registryctl login production      # Switches to a stored context.

The context is stored in $XDG_CONFIG_HOME/flux or ~/.config/flux. Variables override the current context, and --context overrides them.";

/// The name of a context that is given none.
const DEFAULT_NAME: &str = "default";

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Store the address, CA and token of a cluster as a named context, which later commands use. They are checked
    /// first.
    #[command(after_help = HELP)]
    Login {
        /// The context's name [default: that of --context, else `default`].
        #[arg(value_parser = name)]
        name: Option<String>,
        /// Instead of --ca-file, fetch the CA that has this hash from a node. `registryctl init` prints it.
        #[arg(long, value_name = "SHA256", value_parser = parse_hash)]
        ca_hash: Option<[u8; 32]>,
    },
    /// Delete a context. Its token stays valid.
    Logout {
        /// The context's name [default: the current one].
        #[arg(value_parser = name)]
        name: Option<String>,
    },
    /// List the contexts.
    Contexts,
}

impl Command {
    /// Settles the context's name, and returns what the command connects to.
    pub fn resolve(&mut self, choice: &mut Choice<'_>) -> Result<Target, CliError> {
        match self {
            Command::Login { name, ca_hash } => {
                *name = choice.context_name(name.take())?;
                choice.for_login(name.as_deref().unwrap_or(DEFAULT_NAME), name.is_some(), ca_hash.is_some())
            }
            Command::Logout { name } => {
                *name = choice.context_name(name.take())?;
                Ok(choice.without_cluster(&["--context"]))
            }
            Command::Contexts => Ok(choice.without_cluster(&[])),
        }
    }
}

/// Runs `login`, `logout` or `contexts`.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    command: &'a Command,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let store = Store::find()?;
        match command {
            Command::Login { name, ca_hash } => {
                login(session, &store, name.as_deref().unwrap_or(DEFAULT_NAME), *ca_hash).await
            }
            Command::Logout { name } => {
                let name =
                    name.clone().or_else(|| store.current()).unwrap_or_else(|| DEFAULT_NAME.to_owned());
                if !store.directory(&name).exists() {
                    return Err(no_context(&name));
                }
                store.remove(&name).map_err(|error| store.failed(&error))?;
                session.log(&format!(
                    "deleted the context {name}; its token stays valid until `registryctl token revoke`"
                ));
                Ok(())
            }
            Command::Contexts => list(session, &store),
        }
    })
}

async fn login(
    session: &mut Session<'_>,
    store: &Store,
    name: &str,
    ca_hash: Option<[u8; 32]>,
) -> Result<(), CliError> {
    let mut sources = session.credentials.clone();
    let pinned = match ca_hash {
        Some(hash) => Some(fetch_ca(session.endpoints, hash, session.slow_timeout).await?),
        None => None,
    };
    sources.ca_file = pinned.as_ref().map(|pinned| pinned.ca.path().to_owned()).or(sources.ca_file);
    let scheme = if sources.has_tls_files() { "https" } else { "http" };
    let urls = session.endpoints.iter().map(|url| url.trim()).filter(|url| !url.is_empty());
    let endpoints: Vec<String> = urls
        .map(|url| if url.contains("://") { url.to_owned() } else { format!("{scheme}://{url}") })
        .collect();
    if pinned.is_some() && endpoints.iter().any(|url| !url.starts_with("https://")) {
        return Err(CliError::Usage {
            what: "--ca-hash needs TLS".to_owned(),
            hint: "use https:// in --endpoints".to_owned(),
        });
    }
    let client = client(&endpoints, &sources, session.timeouts())
        .map_err(|error| CliError::call("cannot load the credentials", error))?;
    let identity = client.whoami().await.map_err(|error| CliError::call("cannot log in", error))?.value;

    // The other members serve the context when these endpoints are down.
    let members = client.members().await.map(|answer| answer.value).unwrap_or_default();
    store.write(name, &endpoints, &sources)?;
    let all = members::update(&store.directory(name), &endpoints, &members)
        .map_err(|error| store.failed(&error))?;
    if session.output.json {
        return session.print(&line(
            &json!({"context": name, "endpoints": all, "name": identity.name, "grants": identity.grants}),
        ));
    }
    let row = vec![name.to_owned(), identity.name, identity.grants.join(","), all.join(",")];
    session.print(&table(&["CONTEXT", "TOKEN", "GRANTS", "ENDPOINTS"], vec![row]))
}

fn list(session: &mut Session<'_>, store: &Store) -> Result<(), CliError> {
    let entries = fs::read_dir(store.0.join("contexts")).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    let (current, warning) = context_in_use();
    if let Some(warning) = warning {
        session.log(&format!("warning: {warning}"));
    }
    let contexts = names
        .into_iter()
        .filter_map(|name| Some((current.as_ref() == Some(&name), store.read(&name).ok()?.0, name)));
    if session.output.json {
        let contexts: Vec<_> = contexts
            .map(|(current, urls, name)| json!({"name": name, "current": current, "endpoints": urls}))
            .collect();
        return session.print(&line(&json!({"contexts": contexts})));
    }
    let rows = contexts.map(|(current, urls, name)| {
        vec![name, if current { "yes" } else { "no" }.to_owned(), urls.join(",")]
    });
    session.print(&table(&["CONTEXT", "CURRENT", "ENDPOINTS"], rows.collect()))
}
