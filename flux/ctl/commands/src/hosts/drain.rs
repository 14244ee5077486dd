//! The `hosts drain` command. It writes the host's row, and waits until the leader and the balancers have acted on it.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use flux_client::tables::{RowWrite, Table};
use flux_client::{Code, Error, Instance, Role, Status, WriteOptions};
use flux_input::command;
use flux_records::drain::HostDrain;
use flux_records::{FloatingAddress, host_of_url};
use flux_session::flags::instance::Reason;
use flux_session::flags::values::duration;
use flux_session::output::{self, line, unix_ms};
use flux_session::registry::host_list::find;
use flux_session::{CliError, Session};
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::registry::v1 as wire;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{addresses, call_failed, fetch, member, safety};
use crate::drains::{self, Rows};
use crate::expired::{self, Served};
use crate::{barriers, floating};

pub(super) const HELP: &str = "Example:
  registryctl hosts drain host-2 && ssh host-2 reboot
  registryctl hosts resume host-2

The host stays drained through reboots, until `hosts resume`. Its programs keep running.

Exit codes: 0 the host can be stopped, 6 refused, 4 the host is drained, but still in use at the deadline.";

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The most instances that are waited for at a time.
const BARRIERS_MAX: usize = 16;

/// The most rows of other hosts that one write can depend on.
const CHECKED_ROWS_MAX: usize = 255;

#[derive(Debug, Args)]
pub struct Drain {
    /// The host's name or address.
    name: String,
    /// Go ahead although a service or route loses its last copy, the site its last balancer, or the registry its majority.
    #[arg(long)]
    force: bool,
    /// How long to wait before exiting with 4.
    #[arg(long, default_value = "3m", value_parser = duration)]
    deadline: Duration,
    /// How long the host must fail the checks of a load balancer in front of it. Give more than their interval times their
    /// threshold. It has no effect while nothing checks the readiness URL [default: 35s].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    min_unready: Option<Duration>,
    #[command(flatten)]
    reason: Reason,
}

pub(super) async fn run(session: &mut Session<'_>, flags: &Drain) -> Result<(), CliError> {
    let hosts = fetch(session).await?.hosts;
    let host = find(&hosts, &flags.name)?;
    let (drain, revision) = Box::pin(record(session, flags, &hosts, host)).await?;
    let wait = Wait {
        session,
        state: format!("{} is drained, but still in use", host.name),
        end: Instant::now() + flags.deadline,
    };
    Box::pin(wait.for_balancers(&host.name, revision)).await?;
    Box::pin(await_requests(&wait, &drain, (&host.name, revision), flags.deadline)).await?;
    wait.until(async || Box::pin(commands(wait.session, &drain)).await).await?;
    wait.until(async || Box::pin(duties(wait.session, host, flags.force)).await).await?;
    let text = format!(
        "{} is drained, and can be stopped; `{resume}` undoes that\n",
        host.name,
        resume = command!("registryctl hosts resume {}", host.name),
    );
    session.print(&if session.output.json {
        line(&json!({"name": host.name, "state": "drained"}))
    } else {
        text
    })
}

/// Waits until no balancer has a request at the instances of `host`, whose row has the given revision.
async fn await_requests(
    wait: &Wait<'_, '_>,
    drain: &HostDrain,
    (host, revision): (&str, u64),
    limit: Duration,
) -> Result<(), CliError> {
    let list = async || wait.until(async || resting_instances(wait.session, drain).await).await;
    let mut due = list().await?;
    loop {
        // They reach their deadlines together, and the result must name the open requests of each.
        let drained = |instance| Box::pin(await_drained(wait, instance, limit));
        stream::iter(due.clone()).map(Ok).try_for_each_concurrent(BARRIERS_MAX, drained).await?;
        // An instance may have expired or registered again meanwhile, with requests still open.
        let report = Box::pin(wait.for_balancers(host, revision)).await?;
        let awaited = std::mem::replace(&mut due, list().await?);
        due.retain(|now| awaited.iter().any(|before| before.id == now.id && before.reg_rev != now.reg_rev));
        let Some(next) = due.first() else {
            output::caveats(&report).for_each(|caveat| wait.session.log(&caveat));
            return Ok(());
        };
        if wait.left().is_zero() {
            return Err(wait.late(&format!("the requests at {}, which has registered again", next.id)));
        }
    }
}

async fn await_drained(wait: &Wait<'_, '_>, instance: Instance, limit: Duration) -> Result<(), CliError> {
    let barrier =
        wait.session.client.drain(&instance.id).reg_rev(instance.reg_rev).force().deadline(wait.left());
    match barriers::follow_drain(wait.session, &instance.id, barrier, Some(wait.end - limit)).await {
        Ok(report) => barriers::require_confirmed(wait.session, &wait.state, limit, &report),
        // The caller looks at the instances again.
        Err(CliError::NoInstance { .. }) => Ok(()),
        Err(CliError::Call { error, .. }) if error.code() == Code::Superseded => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes the row unless it exists with these flags. Returns it with a revision of the table that has it.
async fn record(
    session: &Session<'_>,
    flags: &Drain,
    hosts: &[wire::Host],
    host: &wire::Host,
) -> Result<(HostDrain, u64), CliError> {
    let failed = |error| call_failed(&format!("cannot drain {}", host.name), error);
    let rows = Rows::read(&session.client).await.map_err(failed)?;
    let earlier = rows.drained().remove(&host.name);
    let mut drain = match &earlier {
        Some(drain) => drain.clone(),
        None => HostDrain {
            by: session.actor(),
            at_ms: unix_ms(std::time::SystemTime::now()),
            ..HostDrain::default()
        },
    };
    drain.addresses.extend(Box::pin(addresses::of_host(session, hosts, host)).await.map_err(failed)?);
    if let Some(time) = flags.min_unready {
        drain.min_unready_ms = Some(time.as_millis().try_into().unwrap_or(u64::MAX));
    }
    if !flags.reason.why.is_empty() {
        drain.why.clone_from(&flags.reason.why);
    }
    let is_recorded = earlier.as_ref() == Some(&drain);
    // A repetition checks again, because its caller is about to stop the host.
    let objections = Box::pin(safety::objections(session, hosts, host, &drain, &rows)).await?;
    if !objections.is_empty() && !flags.force {
        let losses = Vec::from_iter(objections.iter().map(|it| it.what.as_str()));
        let remedies = Vec::from_iter(BTreeSet::from_iter(objections.iter().map(|it| it.remedy)));
        return Err(CliError::Refused {
            what: match earlier {
                Some(_) => format!(
                    "{} is already drained, but must not be stopped: {}",
                    host.name,
                    losses.join("; ")
                ),
                None => format!("cannot drain {}: {}", host.name, losses.join("; ")),
            },
            hint: format!("first {}, or accept the outage with --force", remedies.join(", and ")),
        });
    }
    objections.iter().for_each(|it| session.log(&format!("warning: {}", it.what)));
    if is_recorded {
        return Ok((drain, rows.revision));
    }
    // Two drains at once must not each count on the other's host.
    let others = hosts.iter().filter(|other| other.name != host.name).take(CHECKED_ROWS_MAX);
    let checks = others.map(|other| RowWrite::check(HostDrain::key(&other.name), rows.mod_rev(&other.name)));
    let own = RowWrite::put(HostDrain::key(&host.name), drain.encode()).expecting(rows.mod_rev(&host.name));
    let client = flags.reason.apply(&session.client);
    let written = Box::pin(client.write_rows(Table::Pauses, checks.chain([own]).collect())).await;
    let written = written.map_err(|error| match error.code() {
        Code::Precondition => CliError::Refused {
            what: format!("cannot drain {}: {error}", host.name),
            hint: "if a host was drained or resumed meanwhile, repeat the command".to_owned(),
        },
        _ => failed(error),
    })?;
    Ok((drain, written.revision))
}

/// The result of one look at the cluster. The text of `Err` completes "waiting for".
pub(super) type Look<T> = Result<Result<T, String>, Error>;

/// Returns the host's instances, once none is up.
async fn resting_instances(session: &Session<'_>, drain: &HostDrain) -> Look<Vec<Instance>> {
    // The drain reaches an instance that balancers serve after its expiry only if it has a record again.
    for Served { instance: expired, .. } in Box::pin(expired::read(&session.client, None)).await {
        let address = host_of_url(&expired.url);
        if drain.covers(&expired.service, address) {
            let mut instance = Instance::new(&expired.service, address, 0);
            instance.id = expired.id;
            instance.url = expired.url;
            instance.version = expired.version;
            instance.weight = expired.weight;
            let options = WriteOptions { expected_revision: Some(0), ..WriteOptions::default() };
            match Box::pin(session.client.put(&instance, options)).await {
                Err(error) if error.code() != Code::Precondition => return Err(error),
                _ => {}
            }
        }
    }
    let mut own = Box::pin(session.client.list(None)).await?.value;
    own.retain(|it| drains::covers(drain, it));
    Ok(match own.iter().find(|it| it.status == Status::Up) {
        Some(instance) => Err(format!("the leader to put {} in maintenance", instance.id)),
        None => Ok(own),
    })
}

/// Looks whether the host has finished the commands that it runs for deploys, such as migrations.
async fn commands(session: &Session<'_>, drain: &HostDrain) -> Look<()> {
    let placements = Box::pin(session.client.placements(None)).await?.value;
    Ok(match placements.iter().find(|it| it.runs_command && drain.covers(&it.service, &it.host)) {
        Some(placement) => Err(format!("the end of the --before-deploy of {}", placement.service)),
        None => Ok(()),
    })
}

/// Looks whether the host has given up the leadership and its floating address. With `is_forced`, there may be no other
/// host to take them.
async fn duties(session: &Session<'_>, host: &wire::Host, is_forced: bool) -> Look<()> {
    let members = Box::pin(session.client.members()).await?.value;
    if !is_forced && member(host, &members).is_some_and(|node| node.role == Role::Leader) {
        return Ok(Err("another node to become the leader".to_owned()));
    }
    for (address, holders) in floating::read(&session.client).await? {
        let holding = holders.holding();
        let is_moving = holding.is_empty()
            && holders.connected.contains_key(&host.name)
            && !holders.candidates().is_empty();
        if holding.contains(&*host.name) || is_moving && !is_forced {
            return Ok(Err(format!("another host to take the address {address}")));
        }
        // Until then, the provider may still send the visitors to this host.
        let awaits_takeover = |state: &FloatingAddress| {
            !state.is_served() || state.guard.is_some_and(|guard| guard.awaits_takeover)
        };
        let unfinished = holders.connected.iter().find(|(_, state)| state.is_held && awaits_takeover(state));
        if let Some((holder, state)) =
            unfinished.filter(|_| holders.connected.contains_key(&host.name) && !is_forced)
        {
            return Ok(Err(match state.is_served() {
                true => format!("the --on-takeover of {address} on {holder}"),
                false => format!(
                    "the --on-takeover of {address}, which fails on {holder}; see `journalctl -t flux-takeover` there, or \
                     move the address on with `{resume}` and `{drain}`",
                    resume = command!("registryctl hosts resume {}", host.name),
                    drain = command!("registryctl hosts drain {}", holder),
                ),
            }));
        }
    }
    Ok(Ok(()))
}

/// The waits of one command, which share its deadline.
pub(super) struct Wait<'a, 's> {
    pub session: &'a Session<'s>,
    /// Starts the message at the deadline.
    pub state: String,
    pub end: Instant,
}

impl Wait<'_, '_> {
    pub fn left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    fn late(&self, what: &str) -> CliError {
        let hint = "see `registryctl doctor`, and repeat the command to keep waiting".to_owned();
        CliError::TimedOut { what: format!("{}: gave up waiting for {what}", self.state), hint }
    }

    /// Repeats `look` until it has a value. It outlasts a change of leader.
    pub async fn until<T>(&self, look: impl AsyncFn() -> Look<T>) -> Result<T, CliError> {
        loop {
            let what = match Box::pin(look()).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(what)) => what,
                Err(error) if matches!(error.code(), Code::Unavailable | Code::Timeout) => {
                    format!("the registry: {error}")
                }
                Err(error) => return Err(CliError::call(self.state.clone(), error)),
            };
            if self.left().is_zero() {
                return Err(self.late(&what));
            }
            self.session.console.progress(&format!("waiting for {what}"));
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the balancers have the host's row at `revision`, and until its own has no visitors if it is drained.
    pub async fn for_balancers(
        &self,
        host: &str,
        revision: u64,
    ) -> Result<flux_client::BarrierReport, CliError> {
        let barrier = self.session.client.table_barrier(Table::Pauses, revision).key(HostDrain::key(host));
        let progress =
            |report: &flux_client::BarrierReport| self.session.console.progress(&format!("{host}: {report}"));
        let outcome = barrier.deadline(self.left()).wait_with_progress(progress).await;
        let outcome = outcome.map_err(|error| CliError::call(self.state.clone(), error))?;
        if outcome.report.is_confirmed() {
            return Ok(outcome.report);
        }
        output::caveats(&outcome.report).for_each(|caveat| self.session.log(&caveat));
        Err(CliError::TimedOut {
            what: format!("{}: {outcome}", self.state),
            hint: "repeat the command to keep waiting; if visitors keep coming, take the host out of DNS, or let your \
                   load balancer check /.well-known/flux/ready"
                .to_owned(),
        })
    }
}
