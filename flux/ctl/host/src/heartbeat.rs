//! The `hosts heartbeat` command. A timer on each node runs the checks of `doctor`, and requests a URL if they find no problem.
//! The user's monitor raises the alarm when the requests stop, which also covers the loss of the whole site.
//!
//! Whoever has the URL can keep the monitor quiet, so no message shows any part of it.

mod request;

use std::fs;

use clap::Args;
use flux_commands::doctor;
use flux_session::host::layout::{HEARTBEAT_URL, Layout};
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;

use self::request::Url;
use crate::config::record::{NODE, Record};
use crate::remote;
use crate::servers::checks;
use crate::servers::start::{self, HEARTBEAT_TIMER};
use crate::system::changes::Changes;
use crate::system::units;

pub(crate) const HELP: &str = "Examples:
  registryctl hosts heartbeat https://monitor.example.com/ping/SECRET --on all
  registryctl hosts heartbeat --remove --on all

Let the monitor raise an alarm after five minutes without a request.
Without a URL, the command sends one heartbeat, as flux-heartbeat.timer does.";

/// The directory that the timer's unit can write to, and the file that exists while the last request has failed.
const RUNTIME_DIRECTORY: &str = "run/flux-heartbeat";
const FAILURE_FILE: &str = "run/flux-heartbeat/failure";

#[derive(Debug, Args)]
pub struct Heartbeat {
    /// The URL, or `-` to read it from standard input. It is requested at once, and stored only if that succeeds.
    url: Option<String>,
    /// Delete the URL, and stop the timer.
    #[arg(long, conflicts_with = "url")]
    remove: bool,
    #[command(flatten)]
    _on: remote::On,
}

pub(crate) async fn run(
    session: &mut Session<'_>,
    layout: &Layout,
    flags: &Heartbeat,
) -> Result<(), CliError> {
    checks::system(layout)?;
    let record = Record::complete(layout)?;
    if !record.has(NODE) {
        return Err(CliError::Refused {
            what: format!("{} has no node, and only nodes send heartbeats", record.name),
            hint: "run the command on a node, or with --on all".to_owned(),
        });
    }
    layout.connect_as_root(session, &layout.endpoints()?)?;
    let (state, text) = match flags.url.as_deref() {
        Some(given) => {
            let url = if given == "-" { remote::read_url().await? } else { given.to_owned() };
            Box::pin(Url::parse(&url)?.request()).await.map_err(|why| {
                CliError::Other(format!(
                    "the heartbeat URL was not stored, because its request has failed: {why}"
                ))
            })?;
            Box::pin(store(session, layout, Some(url.trim()))).await?;
            if let Some(problem) = doctor::problems(session).await.first() {
                session.log(&format!(
                    "warning: no further heartbeat is sent while `doctor` finds a problem: {problem}"
                ));
            }
            (
                "set",
                "the monitor has accepted a heartbeat; this node sends one every minute while `doctor` finds no problem",
            )
        }
        None if flags.remove => {
            Box::pin(store(session, layout, None)).await?;
            ("removed", "this node sends no heartbeats")
        }
        None => {
            Box::pin(beat(session, layout)).await?;
            ("sent", "the monitor has accepted a heartbeat")
        }
    };
    session.print(&if session.output.json { line(&json!({"state": state})) } else { format!("{text}\n") })
}

/// Stores `url` and starts the timer, or undoes both.
async fn store(session: &Session<'_>, layout: &Layout, url: Option<&str>) -> Result<(), CliError> {
    let mut changes = Changes::new(layout);
    changes.lock(session).await?;
    let apply = async {
        changes.remove(FAILURE_FILE)?;
        match url {
            Some(url) => changes.write(HEARTBEAT_URL, &format!("{url}\n"), 0o600, None)?,
            None => changes.remove(HEARTBEAT_URL)?,
        };
        match url {
            _ if !layout.is_system => Ok(()),
            Some(_) => start::enable(session, &mut changes, HEARTBEAT_TIMER).await,
            None => {
                units::control(session, "disable", HEARTBEAT_TIMER).await?;
                units::control(session, "stop", HEARTBEAT_TIMER).await
            }
        }
    };
    let result = Box::pin(apply).await;
    changes.end(session, result).await
}

async fn beat(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    let url = layout.read(HEARTBEAT_URL)?.ok_or_else(|| CliError::NotFound {
        what: "this node has no heartbeat URL".to_owned(),
        hint: "set one with `registryctl hosts heartbeat URL --on all`".to_owned(),
    })?;
    if let Some(problem) = doctor::problems(session).await.first() {
        return Err(CliError::Refused {
            what: format!("no heartbeat was sent: {problem}"),
            hint: "`registryctl doctor` names the remedy".to_owned(),
        });
    }
    let result = match Url::parse(&url) {
        Ok(url) => Box::pin(url.request()).await,
        Err(_) => Err(format!("{} has no valid URL", layout.shown(HEARTBEAT_URL))),
    };
    // The file only informs `doctor`, and the journal has the failure too.
    let _ = match &result {
        Ok(()) => fs::remove_file(layout.path(FAILURE_FILE)),
        Err(why) => fs::create_dir_all(layout.path(RUNTIME_DIRECTORY))
            .and_then(|()| fs::write(layout.path(FAILURE_FILE), why)),
    };
    result.map_err(|why| CliError::Other(format!("the heartbeat has failed: {why}")))
}

/// Describes why this node's heartbeats do not arrive, with the remedy.
pub(crate) async fn examine(layout: &Layout) -> Option<(String, String)> {
    if !layout.has(HEARTBEAT_URL) {
        return None;
    }
    if layout.is_system && !units::is_active(HEARTBEAT_TIMER).await {
        let remedy = format!("run `systemctl enable --now {HEARTBEAT_TIMER}`");
        return Some(("this node has a heartbeat URL, but its timer is stopped".to_owned(), remedy));
    }
    Some((
        format!("the last heartbeat of this node has failed: {}", layout.read(FAILURE_FILE).ok()??),
        "check the monitor and this host's way to it, or set another URL with `registryctl hosts heartbeat URL --on all`".to_owned(),
    ))
}
