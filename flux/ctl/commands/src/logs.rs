//! The `logs` command, which merges the output of a service's supervisors by time. `fetch` makes the calls.

mod fetch;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_client::Error;
use flux_client::internal::lengthen;
use flux_input::command;
use flux_session::output::console::printable;
use flux_session::output::{line, time, unix_ms};
use flux_session::{CliError, Session};
use proto::registry::v1::LogEntry;
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::fetch::Reader;
use crate::states;

pub(crate) const HELP: &str = "Examples:
  registryctl logs web --tail 50
  registryctl logs web --follow --host 10.0.0.2

Each host keeps the last 256 KiB of each copy that `run` or `install` has started, and masks the values of variables that look like secrets. The token needs the grant logs:SERVICE.

Exits with 3 if no host runs the service, and with 4 if the output of a host is missing.";

/// The pause between two rounds of calls.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the command waits for a host to connect, as it must after a change of leader.
const CONNECT_WAIT: Duration = Duration::from_secs(3);
/// The output of all hosts is sorted in memory.
const HOSTS_MAX: usize = 256;

#[derive(Debug, Args)]
pub struct Logs {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    service: String,
    /// Keep printing new output until interrupted.
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Print only the output of the host with this address or name.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    host: Option<String>,
    /// Start with the last N lines [default: all that the hosts have].
    #[arg(short = 'n', long, value_name = "N")]
    tail: Option<usize>,
}

pub(crate) async fn run(session: &mut Session<'_>, what: &Logs) -> Result<(), CliError> {
    let mut reader = Reader::new(&what.service);
    let mut exited = Box::pin(last_output(session, &what.service)).await;
    let hosts = select_hosts(session, what, &reader, exited.keys()).await?;
    exited.retain(|host, _| hosts.contains(host));
    let mut silent = BTreeSet::from_iter(hosts.iter().filter(|host| !exited.contains_key(*host)).cloned());
    let (began, mut entries) = (Instant::now(), Vec::new());
    for (host, text) in exited {
        session
            .log(&format!("the supervisor on {host} has exited, so only its program's last lines are known"));
        entries.push((host, LogEntry { at_ms: unix_ms(SystemTime::now()), text, ..LogEntry::default() }));
    }
    loop {
        let round =
            reader.read(session, |host| silent.contains(host)).await.map_err(|error| what.failed(error))?;
        entries.extend(round.entries);
        silent.retain(|host| !round.responded.contains(host));
        if silent.is_empty() || began.elapsed() >= lengthen(&session.client, CONNECT_WAIT) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    print(session, what, entries, what.tail)?;
    let missing = (!silent.is_empty()).then(|| CliError::TimedOut {
        what: format!("the output of {} is missing: the supervisor is stopped or unreachable", list(&silent)),
        hint: format!(
            "on that host, an installed service has its output in `{journalctl}`",
            journalctl = command!("journalctl -u flux-run@{}", what.service),
        ),
    });
    if !what.follow {
        return missing.map_or(Ok(()), Err);
    }
    if let Some(missing) = missing {
        session.log_error(missing);
    }
    let (mut responding, mut is_failing) = (&hosts - &silent, false);
    loop {
        sleep(POLL_INTERVAL).await;
        match reader.read(session, |host| what.host.is_none() || hosts.contains(host)).await {
            Ok(round) => {
                print(session, what, round.entries, None)?;
                for host in responding.difference(&round.responded) {
                    session.log(&format!("{host} is not responding, retrying"));
                }
                (responding, is_failing) = (round.responded, false);
            }
            Err(error) if error.is_retryable() && !error.is_access_error() => {
                if !std::mem::replace(&mut is_failing, true) {
                    session.log(&format!("the registry is not responding, retrying: {error}"));
                }
            }
            Err(error) => return Err(what.failed(error)),
        }
    }
}

impl Logs {
    fn failed(&self, error: Error) -> CliError {
        CliError::call(format!("cannot read the output of {:?}", self.service), error)
    }
}

/// Returns by host the last lines of the programs whose supervisor has exited. If they cannot be read, those hosts are missing.
async fn last_output(session: &Session<'_>, service: &str) -> BTreeMap<String, String> {
    let states = states::read(session, service).await.unwrap_or_default();
    let problems =
        states.into_values().flat_map(|state| state.problems).filter(|problem| !problem.output.is_empty());
    problems
        .filter_map(|problem| Some((problem.hosts.into_iter().next()?, problem.output.trim_end().to_owned())))
        .collect()
}

/// Returns the hosts whose output is expected.
async fn select_hosts(
    session: &Session<'_>,
    what: &Logs,
    reader: &Reader,
    exited: impl Iterator<Item = &String>,
) -> Result<BTreeSet<String>, CliError> {
    let (service, mut all) =
        (&what.service, reader.hosts(session).await.map_err(|error| what.failed(error))?);
    all.extend(exited.cloned());
    match &what.host {
        _ if all.is_empty() => Err(CliError::NotFound {
            what: format!("no host runs {service:?} under `registryctl run` or `install`"),
            hint: "`registryctl services` shows the copies of the services that have output".to_owned(),
        }),
        None if all.len() > HOSTS_MAX => Err(CliError::Usage {
            what: format!("{service:?} has {} hosts, and at most {HOSTS_MAX} can be read at once", all.len()),
            hint: "select one with --host".to_owned(),
        }),
        None => Ok(all),
        Some(host) if all.contains(host) => Ok([host.clone()].into()),
        Some(name) => match fetch::address_of(session, name).await.filter(|address| all.contains(address)) {
            Some(address) => Ok([address].into()),
            None => Err(CliError::NotFound {
                what: format!("{service:?} has no host {name:?}"),
                hint: format!("its hosts are {}", list(&all)),
            }),
        },
    }
}

fn list(hosts: &BTreeSet<String>) -> String {
    Vec::from_iter(hosts.iter().map(String::as_str)).join(", ")
}

/// Prints the `last` lines of the hosts' `entries`, or all.
fn print(
    session: &mut Session<'_>,
    what: &Logs,
    mut entries: Vec<(String, LogEntry)>,
    last: Option<usize>,
) -> Result<(), CliError> {
    entries.retain(|(_, entry)| !(what.follow && entry.unfinished));
    entries.sort_by_key(|(_, entry)| entry.at_ms);
    let count = |entry: &LogEntry| entry.text.split('\n').count();
    let total: usize = entries.iter().map(|(_, entry)| count(entry)).sum();
    let mut to_skip = last.map_or(0, |last| total.saturating_sub(last));
    for (host, entry) in &entries {
        let LogEntry { at_ms, copy, version, lost_bytes, .. } = entry;
        if *lost_bytes > 0 && to_skip == 0 {
            session.log(&format!(
                "{host}: skipped {lost_bytes} bytes, which were printed faster than they were read"
            ));
        }
        let label = printable(format!("{} {host} {copy} {version}", time(*at_ms)).trim_end()).into_owned();
        let format = |text: &str| match session.output.json {
            true => {
                line(&json!({"at_ms": at_ms, "host": host, "copy": copy, "version": version, "text": text}))
            }
            false => format!("{label} | {}\n", Vec::from_iter(text.split('\t').map(printable)).join("\t")),
        };
        let lines: String = entry.text.split('\n').skip(to_skip).map(format).collect();
        session.print_while_read(&lines)?;
        to_skip = to_skip.saturating_sub(count(entry));
    }
    Ok(())
}
