//! The `certs` commands, which show and renew the balancers' automatic certificates.

pub(crate) mod overview;
mod wait;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use flux_client::certificates::Status;
use flux_client::tables::{Row, RowWrite, Table};
use flux_client::{Code, Error};
use flux_routes::Host;
use flux_session::flags::values::duration;
use flux_session::output::{line, table, time, unix_ms};
use flux_session::{CliError, Session};
use serde_json::json;

use self::overview::{Entry, Overview, State};
pub use self::wait::{BRIEF_WAIT, await_hosts, warn_of_missing};
use self::wait::{LIST_HINT, await_renewal};

/// `renew` abandons an order in progress that is older than this.
const STUCK_MS: u64 = 60_000;

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Certs {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Order a new certificate now, whatever its renewal time or back-off. The authority's rate limits still apply.
    Renew(Renew),
}

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// The host name, as `certs` lists it.
    #[arg(required_unless_present = "all", conflicts_with = "all", value_parser = Host::configured)]
    name: Option<Host>,
    /// Renew every name that has a route.
    #[arg(long)]
    all: bool,
    /// Wait until every balancer serves the new certificate. Exits with 1 if the attempt fails.
    #[arg(long)]
    wait: bool,
    /// With --wait, how long to wait before exiting with 4.
    #[arg(long, default_value = "2m", value_parser = duration, requires = "wait")]
    deadline: Duration,
}

pub(crate) async fn run(session: &mut Session<'_>, what: &Certs) -> Result<(), CliError> {
    let overview = Box::pin(Overview::read(&session.client)).await;
    let overview = overview.map_err(|error| CliError::call("cannot list the certificates", error))?;
    match &what.command {
        None => list(session, &overview),
        Some(Command::Renew(what)) => Box::pin(renew(session, what, overview)).await,
    }
}

fn list(session: &mut Session<'_>, overview: &Overview) -> Result<(), CliError> {
    if session.output.json {
        return session.print(&line(&json!(overview)));
    }
    let row = |entry: &Entry| {
        let [expires, next] =
            [entry.expires_ms, entry.next_attempt_ms].map(|at| at.map(time).unwrap_or_default());
        vec![
            entry.name.clone(),
            entry.state.as_str().into(),
            expires,
            next,
            entry.last_error.clone().unwrap_or_default(),
        ]
    };
    let header = ["NAME", "STATE", "EXPIRES", "NEXT ATTEMPT", "LAST ERROR"];
    session.print(&table(&header, overview.certificates.iter().map(row).collect()))?;
    if overview.balancers == 0 {
        session.log("no running balancer has the key acme, so nothing is ordered or renewed");
    }
    for warning in
        overview.certificates.iter().flat_map(|entry| &entry.warning).chain(&overview.expired_files)
    {
        session.log(&format!("warning: {warning}"));
    }
    if !overview.seal_keys.is_empty() {
        let keys = Vec::from_iter(overview.seal_keys.iter().map(String::as_str)).join(", ");
        session.log(&format!("sealing keys in use: {keys}"));
    }
    Ok(())
}

async fn renew(session: &mut Session<'_>, what: &Renew, overview: Overview) -> Result<(), CliError> {
    let name = what.name.as_ref().map(Host::to_string);
    let mut entries = overview.certificates;
    entries.retain(|entry| name.as_ref().is_none_or(|name| entry.name == *name));
    let is_renewable = |entry: &&Entry| entry.state != State::Unused;
    let keys: Vec<&str> =
        entries.iter().filter(is_renewable).filter_map(|entry| entry.key.as_deref()).collect();
    match (&name, entries.first()) {
        _ if !keys.is_empty() => {}
        (Some(name), Some(Entry { last_error, state, .. })) => {
            let why = match state {
                State::Unused => "no route names it",
                _ => last_error.as_deref().unwrap_or("its first order is about to start"),
            };
            return Err(CliError::Refused {
                what: format!("cannot renew {name}: {why}"),
                hint: LIST_HINT.into(),
            });
        }
        _ => {
            let what =
                format!("there is no automatic certificate for {}", name.as_deref().unwrap_or("any route"));
            return Err(CliError::NotFound { what, hint: LIST_HINT.into() });
        }
    }
    for key in &keys {
        force(session, key).await.map_err(|error| CliError::call("cannot request the renewal", error))?;
    }
    if overview.balancers == 0 {
        session.log("warning: no running balancer has the key acme, so the order waits for one");
    }
    if what.wait {
        await_renewal(session, &keys, what.deadline).await?;
    }
    let names: BTreeSet<&str> = keys.iter().filter_map(|key| key.split('/').nth(1)).collect();
    let state = if what.wait { "renewed" } else { "requested" };
    if session.output.json {
        return session.print(&line(&json!({"names": names, "state": state})));
    }
    session.print(&table(
        &["NAME", "STATE"],
        names.iter().map(|name| vec![(*name).into(), state.into()]).collect(),
    ))
}

/// Makes a new order due for the row `key`, unless one is making progress.
async fn force(session: &Session<'_>, key: &str) -> Result<(), Error> {
    loop {
        let row = session.client.read_table(Table::Certificates, key).await?.rows.remove(key).flatten();
        let Some(Row { value, mod_rev }) = row else { return Ok(()) };
        let status = Status::decode(&value);
        let is_stuck = status.order.as_ref().and_then(|order| order.placed_ms).is_some_and(|placed| {
            status.last_error.is_some() && !status.forced || placed + STUCK_MS < unix_ms(SystemTime::now())
        });
        if status.holder.is_some() && !is_stuck {
            return Ok(());
        }
        let status = Status { forced: true, holder: None, ..status };
        let write = RowWrite::put(key, status.encode()).expecting(mod_rev);
        match session.client.write_rows(Table::Certificates, vec![write]).await {
            Err(error) if error.code() == Code::Precondition => {}
            result => return result.map(drop),
        }
    }
}
