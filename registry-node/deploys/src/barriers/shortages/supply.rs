//! The instances of one service as the balancers see them, and what they lack without some of them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use failpoints::Bug;
use flux_records::rotation::VersionRule;
use flux_routes::tags::{Format, Match, Tags};
use registry_catalog::{Catalog, Health, InstanceId, Record, ServiceName, Status, Traffic};

use super::{
    Need, Shortage,
    demands::{Demand, Demands, Target},
};
use crate::barriers::{Readiness, State, Tracker};

/// What an instance contributes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Standing {
    /// It is in rotation at every balancer.
    Ready,
    /// It may get requests, but nothing can rely on that.
    Unsure,
    /// Only its host's drain keeps it out. A repeated drain must find the losses of the first.
    Resting,
    Unhealthy(String),
    /// It is draining or in maintenance.
    Out,
}

/// The participants' reports, summed up so that most instances need no look at each participant.
pub(in crate::barriers) struct Opinions<'a> {
    tracker: &'a Tracker,
    /// The lowest revision among the balancers, under `None`, and among the callers of each service.
    applied: BTreeMap<Option<&'a ServiceName>, u64>,
    doubted: BTreeSet<&'a InstanceId>,
}

impl<'a> Opinions<'a> {
    pub fn new(tracker: &'a Tracker) -> Opinions<'a> {
        let mut opinions = Opinions { tracker, applied: BTreeMap::new(), doubted: BTreeSet::new() };
        for entry in tracker.entries.values().filter(|entry| entry.state == State::Connected) {
            let applied = opinions.applied.entry(entry.participant.service.as_ref()).or_insert(u64::MAX);
            *applied = entry.report.as_ref().map_or(0, |report| report.revision).min(*applied);
            opinions.doubted.extend(entry.report.iter().flat_map(|report| report.not_ready()));
        }
        opinions
    }

    fn applied(&self, service: &ServiceName) -> u64 {
        let lowest = [None, Some(service)].into_iter().filter_map(|key| self.applied.get(&key).copied());
        lowest.min().unwrap_or(u64::MAX)
    }

    fn standing(&self, record: &Record, applied: u64) -> Standing {
        let spec = &record.spec;
        let is_critical = spec.health() == Health::Critical;
        if spec.status != Status::Up {
            return if spec.is_drained_with_host() && !is_critical {
                Standing::Resting
            } else {
                Standing::Out
            };
        }
        if is_critical || spec.own_failure().is_some() || self.doubted.contains(&spec.id) {
            match self.tracker.readiness(record) {
                Readiness::Unhealthy(why) => return Standing::Unhealthy(why),
                Readiness::Unsure(_) => return Standing::Unsure,
                Readiness::Ready => {}
            }
        }
        let is_leaving = self.tracker.ready_sets.is_proposed(record);
        if record.mod_rev > applied || is_leaving { Standing::Unsure } else { Standing::Ready }
    }
}

/// The instances that a need selects.
#[derive(Clone, Copy, Default)]
struct Count<'a> {
    /// Those that stay and are ready.
    ready: u32,
    /// Those that stay and may get requests.
    unsure: u32,
    /// Those that leave and may be serving.
    leaving: u32,
    registered: u32,
    /// Why one of them is unhealthy.
    failure: Option<&'a str>,
}

impl<'a> Count<'a> {
    fn of(standing: &'a Standing, leaves: bool) -> Count<'a> {
        let mut count = Count { registered: 1, ..Count::default() };
        match standing {
            Standing::Ready | Standing::Unsure | Standing::Resting if leaves => count.leaving = 1,
            Standing::Ready => count.ready = 1,
            Standing::Unsure => count.unsure = 1,
            Standing::Unhealthy(why) => count.failure = Some(why),
            Standing::Resting | Standing::Out => {}
        }
        count
    }

    fn add(&mut self, other: Count<'a>) {
        self.ready += other.ready;
        self.unsure += other.unsure;
        self.leaving += other.leaving;
        self.registered += other.registered;
        self.failure = self.failure.or(other.failure);
    }

    fn is_usable(&self) -> bool {
        self.ready + self.unsure + self.leaving > 0
    }

    /// Says what is missing. `which` narrows the word "instance".
    fn lack(&self, which: &str) -> String {
        match self.failure {
            _ if self.leaving > 0 => format!("would have no ready instance{which}"),
            _ if self.unsure > 0 => format!("has no instance{which} that all balancers use"),
            Some(why) => format!("has no healthy instance{which}: {why}"),
            None if self.registered > 0 => format!("has no instance{which} that is up"),
            None => format!("has no instance{which}"),
        }
    }
}

/// Counts by version.
type Counts<'a> = BTreeMap<&'a str, Count<'a>>;

/// One service's instances, and what is asked of them.
#[derive(Debug)]
pub(in crate::barriers) struct Supply {
    service: ServiceName,
    min_ready: u32,
    shares: Traffic,
    previous_shares: Vec<Traffic>,
    /// The version that balancers bar, even if no other is ready.
    standby: Option<String>,
    demands: Demands,
    /// Sorted by id.
    members: Vec<(Arc<Record>, Standing)>,
}

impl Supply {
    pub fn new(
        opinions: &Opinions<'_>,
        catalog: &Catalog,
        service: &ServiceName,
        demands: Demands,
    ) -> Supply {
        let applied = opinions.applied(service);
        let is_out = |record: &&Arc<Record>| {
            record.spec.status != Status::Up || opinions.tracker.ready_sets.is_proposed(record)
        };
        let out = Vec::from_iter(catalog.members(service).filter(is_out).cloned());
        let has_successor_out = catalog.in_slots_on_trial(&out);
        let member = |record: &Arc<Record>| match opinions.standing(record, applied) {
            Standing::Ready if has_successor_out(record) => (record.clone(), Standing::Unsure),
            standing => (record.clone(), standing),
        };
        let settings = catalog.settings().get(service);
        let shares = settings.map(|settings| settings.traffic.clone()).unwrap_or_default();
        // The versions are slow to read, and a service without shares has no standby.
        let versions = (!shares.is_empty()).then(|| catalog.versions(service));
        Supply {
            service: service.clone(),
            min_ready: catalog.settings().min_ready(service),
            shares,
            previous_shares: settings.map(|settings| settings.previous_traffic.clone()).unwrap_or_default(),
            standby: versions.and_then(|versions| versions.orders.standby().map(str::to_owned)),
            demands,
            members: catalog.members(service).map(member).collect(),
        }
    }

    /// Iterates in id order over the instances that are in rotation at every balancer.
    pub fn ready(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.members.iter().filter(|(_, standing)| *standing == Standing::Ready).map(|(record, _)| record)
    }

    /// Iterates in id order over the instances that fail their health check, each with the reason.
    pub fn unhealthy(&self) -> impl Iterator<Item = (&Arc<Record>, &str)> {
        self.members.iter().filter_map(|(record, standing)| match standing {
            Standing::Unhealthy(why) => Some((record, why.as_str())),
            _ => None,
        })
    }

    /// Returns whether an instance may be getting requests.
    pub fn has_usable(&self) -> bool {
        self.members.iter().any(|(_, standing)| matches!(standing, Standing::Ready | Standing::Unsure))
    }

    /// Lists the routes, internal names and TCP ports that certainly have no instance.
    pub fn unserved(&self) -> Vec<Shortage> {
        let mut shortages = self.shortages(|_| false, &[]);
        shortages.retain(|it| it.need == Need::Route && !it.is_uncertain);
        shortages
    }

    /// Lists the needs that the ready instances do not meet, without those that `leaves` selects. `expired` has the version
    /// of each instance that also leaves, and that balancers serve although it has no record.
    pub fn shortages(&self, leaves: impl Fn(&Record) -> bool, expired: &[&str]) -> Vec<Shortage> {
        // The empty tag stands for all instances.
        let targets = self.demands.all.iter().flat_map(|demand| &demand.targets);
        let mut by_tag: HashMap<&str, Counts<'_>> = targets.map(|it| (&*it.tag, Counts::new())).collect();
        let mut all = Counts::new();
        let mut has_route_tags = false;
        for (record, standing) in &self.members {
            let count = Count::of(standing, leaves(record) && !failpoints::is(Bug::LeavingCopyCounts));
            all.entry(&record.spec.version).or_default().add(count);
            for tag in &record.spec.tags {
                if let Some(counts) = by_tag.get_mut(tag.as_str()) {
                    counts.entry(&record.spec.version).or_default().add(count);
                }
                has_route_tags |= count.leaving > 0 && Format::of(tag).is_some();
            }
        }
        for version in expired {
            all.entry(version).or_default().leaving += 1;
        }
        let whole = self.with_shares(&all);
        by_tag.insert("", all);

        let mut shortages = Vec::new();
        let mut add = |need, demand: Option<&Demand>, count: Count<'_>, problem| {
            let routes = demand.map_or(u32::from(need == Need::TagRoute), |demand| demand.routes);
            let targets = demand.map(|demand| demand.targets.clone()).unwrap_or_default();
            let is_loss = count.leaving > 0;
            let is_uncertain = count.unsure > 0;
            shortages.push(Shortage {
                service: self.service.clone(),
                need,
                routes,
                is_loss,
                is_uncertain,
                problem,
                targets,
            });
        };
        if whole.ready == 0 {
            add(Need::Service, None, whole, format!("it {}", whole.lack("")));
        }
        for demand in &self.demands.all {
            let mut count = Count::default();
            for target in &demand.targets {
                count.add(self.selected(&by_tag[target.tag.as_str()], target));
            }
            if count.ready == 0 {
                let which = demand.targets.first().map(describe).unwrap_or_default();
                add(Need::Route, Some(demand), count, format!("{} {}", demand.subject, count.lack(&which)));
            }
        }
        if has_route_tags {
            for (tag, count) in self.tag_routes(&leaves) {
                if count.ready == 0 && count.leaving > 0 {
                    add(
                        Need::TagRoute,
                        None,
                        count,
                        format!("the route in the tag {tag} {}", count.lack("")),
                    );
                }
            }
        }
        if whole.ready < self.min_ready {
            let problem = format!("minReady is {}, and {} would stay ready", self.min_ready, whole.ready);
            add(Need::MinReady, None, whole, problem);
        }
        shortages
    }

    /// A target that names a version ignores the shares.
    fn selected<'a>(&self, counts: &Counts<'a>, target: &Target) -> Count<'a> {
        match target.version.as_str() {
            "" => self.with_shares(counts),
            version => counts.get(version).copied().unwrap_or_default(),
        }
    }

    /// Adds up the versions that get requests.
    fn with_shares<'a>(&self, counts: &Counts<'a>) -> Count<'a> {
        let rule = VersionRule {
            shares: &self.shares,
            previous: &self.previous_shares,
            barred: self.standby.as_deref(),
        };
        let deciding = rule.deciding_shares(|version| counts.get(version).is_some_and(Count::is_usable));
        let mut sum = Count::default();
        for (_, count) in counts.iter().filter(|(version, _)| rule.admits(deciding, version)) {
            sum.add(*count);
        }
        sum
    }

    /// Counts the instances of each route that their tags declare, and returns it with the first such tag.
    fn tag_routes(&self, leaves: impl Fn(&Record) -> bool) -> Vec<(String, Count<'_>)> {
        // Most instances have the same tags, which are slow to read.
        let mut by_tags = BTreeMap::<Vec<&String>, Counts<'_>>::new();
        for (record, standing) in &self.members {
            let tags = record.spec.tags.iter().filter(|tag| Format::of(tag).is_some()).collect();
            let counts = by_tags.entry(tags).or_default();
            counts.entry(&record.spec.version).or_default().add(Count::of(standing, leaves(record)));
        }
        let mut routes = BTreeMap::<Match, (String, Counts<'_>)>::new();
        for (tags, counts) in by_tags {
            let tags: Vec<String> = tags.into_iter().cloned().collect();
            let read = Tags::read(self.service.as_str(), &tags, &[Format::Traefik, Format::Fabio]);
            for declaration in read.routes.into_values() {
                let (_, sum) = routes.entry(declaration.when).or_insert((declaration.tag, Counts::new()));
                for (version, count) in &counts {
                    sum.entry(version).or_default().add(*count);
                }
            }
        }
        routes.into_values().map(|(tag, counts)| (tag, self.with_shares(&counts))).collect()
    }
}

/// Continues the word "instance".
fn describe(Target { version, tag }: &Target) -> String {
    let version = if version.is_empty() { String::new() } else { format!(" of version {version}") };
    if tag.is_empty() { version } else { format!("{version} with the tag {tag}") }
}
