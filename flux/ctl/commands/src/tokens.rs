//! The `token` commands and `whoami`.

mod lineage;
mod revoke;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use flux_client::{Code, Identity, NewToken, TokenInfo};
use flux_input::command;
use flux_session::files::out_file::OutFile;
use flux_session::flags::instance::Reason;
use flux_session::flags::values::lifetime;
use flux_session::output::{line, table, time, unix_ms};
use flux_session::registry::keys::warn_of_slash;
use flux_session::{CliError, Session};
use serde_json::json;

use self::lineage::Lineage;
use crate::repeat;

const HELP: &str = "Examples:
  registryctl token create web --grant register:web --expires 90d --out web.token
  registryctl token create balancers --grant balance

A grant is a role, optionally limited to a service (register:web) or a prefix (read:shop-*):
  read      list and watch
  register  register, drain and deregister instances
  balance   read, and take part in deploy barriers
  operate   change statuses and service settings
  deploy    deploy, promote, roll back and restart
  logs      read the output of programs
  kv-read   read and watch keys, optionally with a prefix (kv-read:shop/)
  kv-write  read, write and lock keys
  admin     everything, including members, backups and tokens";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a token and print its secret, which cannot be shown again.
    #[command(after_help = HELP)]
    Create(Create),
    /// List the tokens, without their secrets.
    List,
    /// Revoke a token, together with the invitations and the lock sessions that were created with it. Its open watches
    /// end too. Exits with 3 if there is no such token.
    Revoke(revoke::Revoke),
}

#[derive(Debug, Args)]
pub struct Create {
    /// The token's name, which history and the audit log record.
    name: String,
    /// What the token may do, such as register:web. May be repeated.
    #[arg(long = "grant", value_name = "GRANT", required = true, value_delimiter = ',')]
    grants: Vec<String>,
    /// Lifetime of the token, such as 90d [default: unlimited].
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    expires: Option<Duration>,
    /// Write the secret to this file, with mode 0600, instead of printing it. It may be a pipe, or - for standard output.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// With --out, replace an existing file. It is replaced atomically and keeps its owner, and clients that use the
    /// file switch to the new token.
    #[arg(long, requires = "out")]
    force: bool,
    #[command(flatten)]
    reason: Reason,
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Create(what) => create(session, what).await,
        Command::List => list(session).await,
        Command::Revoke(what) => Box::pin(revoke::run(session, what)).await,
    }
}

async fn create(session: &mut Session<'_>, what: &Create) -> Result<(), CliError> {
    let Create { name, grants, expires, out, force, reason } = what;
    for (_, prefix) in grants.iter().filter_map(|grant| grant.strip_prefix("kv-")?.split_once(':')) {
        warn_of_slash(session, prefix);
    }
    let file = match out {
        Some(path) => OutFile::prepare(path, *force, 0o600).await?,
        None => OutFile::Stdout,
    };
    let start_over = format!(
        "revoke it with `{revoke}`, and create it again",
        revoke = command!("registryctl token revoke {}", name),
    );
    let client = reason.apply(&session.client);
    // If the first attempt took effect, a repetition finds the name taken and creates no second token.
    let answer =
        repeat::until_known(session, async |_| client.create_token(name, grants, *expires).await).await;
    let answer = answer.map_err(|error| {
        let hint = match error.code() {
            _ if !error.had_no_effect() => {
                format!("if the token exists, its secret is lost; {start_over}")
            }
            Code::Precondition => {
                "`registryctl whoami` and `registryctl token list` show the current state".to_owned()
            }
            Code::InvalidArgument => "`registryctl token create --help` lists the grants".to_owned(),
            _ => String::new(),
        };
        CliError::Call { what: format!("cannot create the token {name:?}"), error, hint }
    })?;
    let NewToken { secret, info, .. } = answer.value;
    let mut value = json!(info);
    let lost = |path: &str, error| {
        CliError::Other(format!("the token was created, but writing {path} failed: {error}; {start_over}"))
    };
    let place = match out.as_ref().filter(|_| !matches!(file, OutFile::Stdout)) {
        Some(path) => {
            let path = path.display().to_string();
            file.write(session, format!("{secret}\n").into()).await.map_err(|error| lost(&path, error))?;
            value["file"] = json!(path);
            if session.output.json {
                session.print(&line(&value))?;
            }
            format!("is in {path}")
        }
        None => {
            value["token"] = json!(secret);
            let text = if session.output.json { line(&value) } else { format!("{secret}\n") };
            session.write(text.as_bytes()).map_err(|error| lost("to stdout", error))?;
            "cannot be shown again".to_owned()
        }
    };
    let until = info.expires_at_ms.map_or(String::new(), |at| format!(" until {}", time(at)));
    session
        .log(&format!("created the token {name} with {}{until}; its secret {place}", info.grants.join(", ")));
    Ok(())
}

async fn list(session: &mut Session<'_>) -> Result<(), CliError> {
    let answer = session.client.tokens().await;
    let tokens = answer.map_err(|error| CliError::call("cannot list the tokens", error))?.value;
    if session.output.json {
        return session.print(&line(&json!({"tokens": tokens})));
    }
    let lineage = Lineage::of(&tokens);
    let row = |token: &TokenInfo| {
        let by = format!("{}{}", token.created_by, if lineage.is_orphan(token) { " (revoked)" } else { "" });
        vec![
            token.name.clone(),
            token.grants.join(","),
            time(token.created_at_ms),
            by,
            expiry(token.expires_at_ms),
        ]
    };
    let header = ["NAME", "GRANTS", "CREATED", "BY", "EXPIRES"];
    session.print(&table(&header, tokens.iter().map(row).collect()))
}

pub(crate) async fn whoami(session: &mut Session<'_>) -> Result<(), CliError> {
    let answer = session.client.whoami().await;
    let answer = answer.map_err(|error| CliError::call("cannot identify this client", error))?;
    let Identity { authentication_enabled, name, grants, expires_at_ms, .. } = answer.value.clone();
    if session.output.json {
        session.print(&line(&json!(answer.value)))?;
    } else {
        let row = vec![name, grants.join(","), expiry(expires_at_ms)];
        session.print(&table(&["NAME", "GRANTS", "EXPIRES"], vec![row]))?;
    }
    if !authentication_enabled {
        let node = answer.node_id;
        session.log(&format!("node {node} has authentication off; its --root-token-file turns it on"));
    }
    Ok(())
}

fn expiry(at_ms: Option<u64>) -> String {
    match at_ms {
        None => "never".to_owned(),
        Some(at) if at <= unix_ms(SystemTime::now()) => format!("{} (expired)", time(at)),
        Some(at) => time(at),
    }
}
