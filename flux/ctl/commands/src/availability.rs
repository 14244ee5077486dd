//! The copies and the routes of each service, as `services` shows them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flux_client::{Error, Placement};
use flux_records::supervision::{HANGS_PERIOD, RESTARTS_PERIOD};
use flux_session::Session;
use proto::registry::v1::{ListUnservedRoutesRequest, UnservedRoutes};
use tokio::time::{Instant, sleep};

/// How long to wait for the hosts' reports after an election. The leader gives up on a host after 8 s.
const REPORTS_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The services that have a placement or an unserved route, by name.
pub(crate) type Services = BTreeMap<String, Availability>;

#[derive(Default)]
pub(crate) struct Availability {
    pub placements: Vec<Placement>,
    pub unserved: Option<UnservedRoutes>,
}

pub(crate) async fn read(session: &Session<'_>) -> Result<Services, Error> {
    let placements = Box::pin(reported_placements(session, None)).await?;
    let unserved = Box::pin(session.call(ListUnservedRoutesRequest::default())).await?;
    let mut services = Services::new();
    for placement in placements {
        services.entry(placement.service.clone()).or_default().placements.push(placement);
    }
    for routes in unserved.value.services {
        let service = services.entry(routes.service.clone()).or_default();
        service.unserved = Some(routes);
    }
    Ok(services)
}

/// Lists the placements once the leader knows their state. One that stays unknown has that as its problem.
pub(crate) async fn reported_placements(
    session: &Session<'_>,
    service: Option<&str>,
) -> Result<Vec<Placement>, Error> {
    let read = async || Ok(session.client.placements(service).await?.value);
    let mut placements =
        await_reports(session, read, |all: &Vec<Placement>| !all.iter().any(|it| it.unreported)).await?;
    for placement in placements.iter_mut().filter(|it| it.unreported) {
        placement.problem = "its supervisor has not reported to the new leader".to_owned();
    }
    Ok(placements)
}

/// Repeats `read` until its result `is_complete`, or a new leader has given up on the reports.
pub(crate) async fn await_reports<T>(
    session: &Session<'_>,
    read: impl AsyncFn() -> Result<T, Error>,
    is_complete: impl Fn(&T) -> bool,
) -> Result<T, Error> {
    let deadline = Instant::now() + REPORTS_WAIT;
    loop {
        let result = read().await?;
        if Instant::now() >= deadline || is_complete(&result) {
            return Ok(result);
        }
        session.console.progress("waiting for the hosts to report to the new leader");
        sleep(POLL_INTERVAL).await;
    }
}

impl Availability {
    /// Returns the ready and the wanted copies, such as `1/2`, or nothing without placements. A job has one on each host.
    pub fn copies(&self, is_job: bool) -> String {
        if self.placements.is_empty() {
            return String::new();
        }
        // A host that is replacing a copy does not make up for another.
        let ready: u64 = self.placements.iter().map(|it| u64::from(it.ready.min(it.copies))).sum();
        let wanted: u64 = self.placements.iter().map(|it| u64::from(it.copies)).sum();
        match self.placements.iter().all(|it| it.worker) {
            true if is_job => format!("{ready}/{wanted} hosts"),
            true => format!("{ready}/{wanted} workers"),
            false => format!("{ready}/{wanted}"),
        }
    }

    /// Returns how often the copies have been restarted recently, or nothing if they have not.
    pub fn restarts(&self) -> String {
        match self.placements.iter().map(|it| u64::from(it.restarts)).sum() {
            0 => String::new(),
            count => format!("{count} in {}", humantime::format_duration(RESTARTS_PERIOD)),
        }
    }

    /// Returns how many hung copies have been replaced in the last day, or nothing if none has.
    pub fn hangs(&self) -> String {
        match self.placements.iter().map(|placement| u64::from(placement.hung_copies)).sum() {
            0 => String::new(),
            count => format!("{count} replaced in {}h", HANGS_PERIOD.as_secs() / 3600),
        }
    }

    /// Names the versions on the hosts.
    pub fn versions(&self) -> String {
        let named = self.placements.iter().map(|it| it.version.as_str()).filter(|it| !it.is_empty());
        Vec::from_iter(named.collect::<BTreeSet<_>>()).join(", ")
    }
}
