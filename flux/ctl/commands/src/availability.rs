//! What each service should run and serve, and what is missing of that. `services` and `doctor` show it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flux_client::{Error, Placement};
use flux_records::Digests;
use flux_records::supervision::{HANGS_PERIOD, RESTARTS_PERIOD};
use flux_session::Session;
use proto::registry::v1::{ListUnservedRoutesRequest, UnservedRoutes};
use tokio::time::{Instant, sleep};

/// The number of hosts that a row of `services` names.
const NAMED_MAX: usize = 3;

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
    let deadline = Instant::now() + REPORTS_WAIT;
    loop {
        let mut placements = session.client.placements(service).await?.value;
        if Instant::now() >= deadline || !placements.iter().any(|it| it.unreported) {
            for placement in placements.iter_mut().filter(|it| it.unreported) {
                placement.problem = "its supervisor has not reported to the new leader".to_owned();
            }
            return Ok(placements);
        }
        session.console.progress("waiting for the hosts to report to the new leader");
        sleep(POLL_INTERVAL).await;
    }
}

impl Availability {
    /// Iterates over the hosts that lack copies.
    pub fn lacking(&self) -> impl Iterator<Item = &Placement> {
        self.placements.iter().filter(|placement| !placement.problem.is_empty())
    }

    /// Returns the ready and the wanted copies, such as `1/2`, or nothing without placements.
    pub fn copies(&self) -> String {
        if self.placements.is_empty() {
            return String::new();
        }
        // A host that is replacing a copy does not make up for another.
        let ready: u64 = self.placements.iter().map(|it| u64::from(it.ready.min(it.copies))).sum();
        let wanted: u64 = self.placements.iter().map(|it| u64::from(it.copies)).sum();
        format!(
            "{ready}/{wanted}{}",
            if self.placements.iter().all(|it| it.worker) { " workers" } else { "" }
        )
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

    /// Describes how the flags and the variables differ between the hosts, such as `other variables on a than on b, c`.
    pub fn differences(&self) -> Vec<String> {
        let (key, _) = self.compared();
        let describe = |what: &str, digest: fn(Digests) -> u32| {
            let groups = self.groups(|it| (Some(it.key) == key).then(|| digest(it)));
            let groups: Vec<String> = groups.iter().map(|(_, hosts)| hosts.join(", ")).collect();
            (groups.len() > 1).then(|| format!("other {what} on {}", groups.join(" than on ")))
        };
        [describe("flags", |it| it.flags), describe("variables", |it| it.variables)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns the key that most hosts have, and the hosts with ready copies that cannot be compared with those.
    pub fn compared(&self) -> (Option<u32>, Vec<&str>) {
        let key = self.groups(|it| Some(it.key)).last().map(|(key, _)| *key);
        let ready = self.placements.iter().filter(|it| it.installed && it.ready > 0);
        let others = ready.filter(|it| it.digests.is_none_or(|own| Some(own.key) != key));
        (key, others.map(|it| it.host.as_str()).collect())
    }

    /// Groups the hosts by a part of their digests. The largest group is the last.
    fn groups(&self, part: impl Fn(Digests) -> Option<u32>) -> Vec<(u32, Vec<&str>)> {
        let mut groups = BTreeMap::<u32, Vec<&str>>::new();
        for placement in &self.placements {
            if let Some(value) = placement.digests.and_then(&part) {
                groups.entry(value).or_default().push(&placement.host);
            }
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, hosts)| (hosts.len(), hosts[0]));
        groups
    }

    /// Returns the problems on one line.
    pub fn problems(&self) -> String {
        let named = self.lacking().take(NAMED_MAX).map(|it| format!("{}: {}", it.host, it.problem));
        let rest = self.lacking().skip(NAMED_MAX).count();
        let routes = self.unserved.iter().map(|routes| routes.problem.clone());
        let all = routes.chain(named).chain((rest > 0).then(|| format!("and {rest} more")));
        Vec::from_iter(all.chain(self.differences())).join("; ")
    }
}
