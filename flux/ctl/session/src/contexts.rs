//! The commands `login`, `logout` and `contexts`. `target` chooses the cluster of every command.

mod login;
mod members;
mod store;
mod target;

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use serde_json::json;

pub use self::members::refresh;
pub use self::store::Context;
use self::store::{DEFAULT_NAME, Store, name, no_context};
use self::target::context_in_use;
pub use self::target::{Choice, Target};
use crate::flags::global::{CONTEXT, Place};
use crate::host::pin::parse_hash;
use crate::output::{line, table};
use crate::{CliError, Session, ssh};

const HELP: &str = "Examples:
  registryctl login production --endpoints https://10.0.0.1:8081 --ca-file ca.pem --token-file admin.token
  registryctl login production --ssh ci@a,ci@b,ci@c --token-file ci.token
  registryctl login production      # Switches to a stored context.

The context is stored in $XDG_CONFIG_HOME/flux or ~/.config/flux. Variables override the current context, and --context overrides them.";

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Store the address, CA and token of a cluster as a named context, which later commands use. They are checked
    /// first.
    #[command(after_help = HELP)]
    Login {
        /// The context's name [default: that of --context, else `default`, or `default-2` for a second cluster].
        #[arg(value_parser = name)]
        name: Option<String>,
        /// Instead of --ca-file, fetch the CA that has this hash from a node. `registryctl init` prints it.
        #[arg(long, value_name = "SHA256", value_parser = parse_hash)]
        ca_hash: Option<[u8; 32]>,
        /// Read the endpoints and the CA from these hosts through `ssh`, with commas. Commands then use SSH if they cannot
        /// reach a node directly.
        #[arg(long, value_name = "DESTINATIONS", value_delimiter = ',', value_parser = ssh::destination, conflicts_with = "ca_hash")]
        ssh: Vec<String>,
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
            Command::Login { name, ca_hash, ssh } => {
                *name = choice.context_name(name.take())?;
                if !ssh.is_empty() {
                    return choice.for_login_over_ssh();
                }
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
            Command::Login { name, ca_hash, ssh } => {
                Box::pin(login::run(session, &store, name.as_deref(), *ca_hash, ssh)).await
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

/// Returns the stored contexts.
pub fn all() -> Vec<Context> {
    Store::find().map(|store| store.all()).unwrap_or_default()
}

/// Takes the `context` of a site's file as if it were `--context`, and adds that to the `given` flags. The file must never
/// reach another cluster by accident, so one without a context does not get the current one of several.
pub fn take_from_file(
    place: &mut Place,
    context: Option<&str>,
    given: &mut Vec<&'static str>,
) -> Result<(), CliError> {
    let usage = |what: String, hint: &str| Err(CliError::Usage { what, hint: hint.to_owned() });
    let has_other_choice = ["--endpoints", "--root"].iter().any(|flag| given.contains(flag));
    match (context, place.context.as_deref().map(str::trim).filter(|name| !name.is_empty())) {
        (Some(name), Some(other)) if name != other => usage(
            format!("the file is for the context {name}, but --context or {CONTEXT} names {other}"),
            "for another cluster, give a second -f with a file that overrides `context`",
        ),
        (Some(name), _) => {
            place.context = Some(name.to_owned());
            given.push("--context");
            Ok(())
        }
        (None, None) if !has_other_choice && all().len() > 1 => usage(
            "the file names no context, and this machine has several".to_owned(),
            "add the key context, with a name that `registryctl contexts` lists",
        ),
        (None, _) => Ok(()),
    }
}

/// Returns the context `name`, or `None` if there is none.
pub fn find(name: &str) -> Result<Option<Context>, CliError> {
    match Store::find()?.read(name) {
        Err(CliError::NotFound { .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// Returns the name for a new context that is given none.
pub fn free_name() -> Result<String, CliError> {
    Ok(Store::find()?.free_name())
}

/// Stores `context` as the current one, and makes the session use it.
pub async fn enter(session: &mut Session<'_>, context: &Context) -> Result<(), CliError> {
    let store = Store::find()?;
    store.write(context)?;
    login::connect(session, &store.read(&context.name)?).await
}

fn list(session: &mut Session<'_>, store: &Store) -> Result<(), CliError> {
    let (current, warning) = context_in_use();
    if let Some(warning) = warning {
        session.log(&format!("warning: {warning}"));
    }
    let contexts = store.all().into_iter();
    let contexts =
        contexts.map(|Context { name, endpoints, .. }| (current.as_ref() == Some(&name), endpoints, name));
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
