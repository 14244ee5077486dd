//! Waits until the balancers serve the certificates of new routes, or renewed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flux_client::BarrierReport;
use flux_client::certificates::{NEW_ROUTES, STATUS_PREFIX, Status, is_local};
use flux_client::tables::{Table, TableBarrier};
use flux_session::{CliError, Session, output};
use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

/// How long `install` and `apply` wait for the certificates of new routes.
pub const BRIEF_WAIT: Duration = Duration::from_secs(20);

/// How often `renew --wait` reads the state.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A barrier has at most 256 keys, and one is [`NEW_ROUTES`].
const HOSTS_PER_BARRIER: usize = 255;

pub(super) const LIST_HINT: &str = "`registryctl certs` lists each name with its next attempt and last error";

/// Waits until every balancer that needs an automatic certificate for one of `hosts` serves it, and warns of the hosts that
/// get none. The balancers must have confirmed the routes. The wait ends `deadline` after `began`.
pub fn await_hosts<'a>(
    session: &'a Session<'_>,
    hosts: &'a BTreeSet<String>,
    began: Instant,
    deadline: Duration,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let hosts = Vec::from_iter(hosts.iter().filter(|host| !is_local(host)));
        let mut confirmed = None;
        for some in hosts.chunks(HOSTS_PER_BARRIER) {
            // Any revision will do, because a balancer reports a problem for each host until it serves the certificate.
            let barrier = session.client.table_barrier(Table::Certificates, 0).key(NEW_ROUTES);
            let barrier = some.iter().fold(barrier, |barrier, host| barrier.key(host.as_str()));
            let failure = "the routes are served, but a certificate is missing";
            confirmed = Some(confirm(session, barrier, began, deadline, failure).await?);
        }
        let Some(report) = confirmed.filter(|report| report.confirmed > 0) else { return Ok(()) };
        let reports = Box::pin(session.client.certificate_reports()).await;
        let reports = reports.map_err(|error| CliError::call("cannot wait for the certificates", error))?;
        let exclusion = |host: &String| reports.iter().find_map(|report| report.exclusion(host));
        let excluded = BTreeMap::from_iter(hosts.iter().filter_map(|&host| Some((host, exclusion(host)?))));
        for (host, why) in &excluded {
            session.log(&format!("warning: {host} gets no certificate: {why}"));
        }
        if excluded.len() < hosts.len() {
            session.log(&format!("the certificates are served: {report}"));
        }
        Ok(())
    })
}

/// Reports a failure of the [`BRIEF_WAIT`]. It is only a warning, because the name may not point to the balancers yet, and
/// they keep trying.
pub fn warn_of_missing(session: &Session<'_>, error: CliError) {
    let (_, what, _) = error.explain(&[]);
    session.log(&format!("warning: {what}; `registryctl certs` on a node shows the attempts"));
}

/// Waits until the attempts for the rows `keys` have ended, and every balancer serves their results.
pub(super) async fn await_renewal(
    session: &Session<'_>,
    keys: &[&str],
    deadline: Duration,
) -> Result<(), CliError> {
    let (began, prefix) = (Instant::now(), if let [key] = keys { key } else { STATUS_PREFIX });
    let failure = "the new certificate is not served everywhere";
    loop {
        let update = session.client.read_table(Table::Certificates, prefix).await;
        let update = update.map_err(|error| CliError::call("cannot wait for the renewal", error))?;
        let rows = keys.iter().filter_map(|key| update.rows.get(*key)?.as_ref());
        let statuses: Vec<Status> = rows.map(|row| Status::decode(&row.value)).collect();
        let failed: Vec<String> = statuses
            .iter()
            .filter_map(|it| Some(format!("{}: {}", it.name, it.last_error.as_ref()?)))
            .collect();
        let (is_late, after) = (began.elapsed() >= deadline, humantime::format_duration(deadline));
        if let Some(open) = statuses.iter().find(|status| status.forced || status.holder.is_some()) {
            if is_late {
                let what = format!("{} is not renewed after {after}", open.name);
                return Err(CliError::TimedOut { what, hint: format!("the attempt goes on; {LIST_HINT}") });
            }
            session.console.progress(&format!("ordering {}", open.name));
        } else if let Some(first) = failed.first() {
            session.console.end_progress();
            let count = failed.len();
            return Err(CliError::Other(format!("{count} of {} renewals failed; {first}", keys.len())));
        } else if let Some(why) = missing_seal_key(session, &statuses).await? {
            if is_late {
                let hint = "give every balancer the same keys in acme.sealKeyFile".into();
                return Err(CliError::TimedOut { what: format!("{failure} after {after}: {why}"), hint });
            }
            session.console.progress(&why);
        } else {
            session.console.end_progress();
            let barrier = session.client.table_barrier(Table::Certificates, update.position.revision);
            let report = confirm(session, barrier, began, deadline, failure).await?;
            if report.confirmed > 0 {
                output::caveats(&report).for_each(|caveat| session.log(&caveat));
            }
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Names a balancer that cannot open one of the certificates. It confirms barriers, but serves the previous certificate.
async fn missing_seal_key(session: &Session<'_>, statuses: &[Status]) -> Result<Option<String>, CliError> {
    let reports = Box::pin(session.client.certificate_reports()).await;
    let reports = reports.map_err(|error| CliError::call("cannot wait for the renewal", error))?;
    Ok(reports.iter().find_map(|report| {
        let ids = report.seal_keys()?;
        let mut needed = statuses.iter().filter_map(|it| Some(it.certificate.as_ref()?.seal_key.as_str()));
        let missing = needed.find(|needed| !ids.contains(needed))?;
        Some(format!("{} lacks the sealing key {missing}", report.holder.name))
    }))
}

/// Waits for `barrier`, and turns an unconfirmed one into an error that starts with `failure`.
async fn confirm(
    session: &Session<'_>,
    barrier: TableBarrier,
    began: Instant,
    deadline: Duration,
    failure: &str,
) -> Result<BarrierReport, CliError> {
    // All balancers usually give the same reason.
    let reason =
        |report: &BarrierReport| report.unconfirmed.first().map_or(report.to_string(), ToString::to_string);
    let barrier = barrier.deadline(deadline.saturating_sub(began.elapsed()));
    let progress = |report: &BarrierReport| {
        session.console.progress(&format!("certificate: waiting for {}", reason(report)));
    };
    let outcome = Box::pin(barrier.wait_with_progress(progress)).await;
    session.console.end_progress();
    let outcome = outcome.map_err(|error| CliError::call("cannot wait for the certificates", error))?;
    if !outcome.failed.is_empty() {
        return Err(CliError::Refused { what: format!("{failure}: {outcome}"), hint: LIST_HINT.into() });
    }
    if !outcome.report.is_confirmed() {
        let what =
            format!("{failure} after {}: {}", humantime::format_duration(deadline), reason(&outcome.report));
        let hint =
            "the balancers keep trying; after a fix, `registryctl certs renew NAME --wait` skips their pause";
        return Err(CliError::TimedOut { what, hint: hint.into() });
    }
    Ok(outcome.report)
}
