//! The counts and the failures of a deploy by host, so that a host that dies is not taken for a bad release.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use registry_catalog::{InstanceId, deploys::Phase};

use crate::{
    barriers::Readiness,
    engine::{
        hosts::{HostKey, HostView, Hosts, any_healthy},
        judge::{Doubt, Measured, WarmUp},
        record::{Deploy, clip},
        sides::Side,
        supervisors::CopyState,
    },
    traffic::Sample,
};

/// How long a new copy may be unhealthy beside a healthy old one. If their host has died, the balancers find out about
/// both within this time.
pub(super) const DOWN_MAX: Duration = Duration::from_secs(5);
/// A long stage is also judged in periods of this length, so that its good start cannot hide a later failure.
const PERIOD: Duration = Duration::from_secs(30);

/// The evidence of the current stage.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    hosts: BTreeMap<HostKey, HostEvidence>,
    /// The number of periods that have ended, and when the current one began.
    period: (u32, Duration),
    pub warm_up: WarmUp,
}

#[derive(Debug, Default)]
struct HostEvidence {
    name: String,
    /// Counts with their time of arrival, until the supervisor has outlived them.
    pending: VecDeque<(Duration, Measured)>,
    whole: Measured,
    period: Measured,
    /// Whether the host has had a ready copy of the old and of the new version.
    had_old: bool,
    had_new: bool,
    /// Since when only its old copy is healthy.
    down_since: Option<Duration>,
}

impl Evidence {
    /// Begins a stage.
    pub fn restart(&mut self, now: Duration) {
        self.period = (0, now);
        for host in self.hosts.values_mut() {
            (host.whole, host.period) = Default::default();
        }
    }

    /// Adds new samples and follows the hosts. Returns the names of the hosts that have vanished.
    pub fn update(
        &mut self,
        deploy: &Deploy,
        hosts: &Hosts<'_>,
        samples: &[Sample],
        now: Duration,
    ) -> Vec<String> {
        if now >= self.period.1 + PERIOD {
            self.period = (self.period.0 + 1, now);
            self.hosts.values_mut().for_each(|host| host.period = Measured::default());
        }
        let mut counts = BTreeMap::<&InstanceId, Vec<&Sample>>::new();
        samples.iter().for_each(|sample| counts.entry(&sample.instance).or_default().push(sample));
        let mut vanished = Vec::new();
        self.hosts.retain(|key, known| {
            let host = hosts.get(key);
            let is_gone = match key {
                HostKey::Supervisor(_) => host.is_none_or(HostView::is_absent),
                HostKey::Address(_) => {
                    known.had_old
                        && host.is_none_or(|host| !any_healthy(&host.old) && !any_healthy(&host.new))
                }
            };
            let was_stopped = host.and_then(|host| host.supervisor).is_some_and(|it| it.report.leaving);
            // Other tools stop the losing version of a decided deploy.
            if is_gone && !was_stopped && (deploy.outcome.is_none() || matches!(key, HostKey::Supervisor(_)))
            {
                vanished.push(known.name.clone());
            }
            !is_gone
        });
        for (key, host) in hosts.iter().filter(|(_, host)| !host.is_absent()) {
            let new = || HostEvidence { name: clip(host.name.to_owned()), ..HostEvidence::default() };
            if host.supervisor.is_some()
                || any_healthy(&host.old)
                || any_healthy(&host.new)
                || self.hosts.contains_key(key)
            {
                let known = self.hosts.entry(key.clone()).or_insert_with(new);
                for record in &host.records {
                    let Some(samples) = counts.get(&record.spec.id) else { continue };
                    let mut measured = Measured::default();
                    for Sample { version, counts, .. } in samples {
                        // An id may have passed from one version to the other.
                        let side = if deploy.is_renewal() {
                            deploy.side_of_record(record)
                        } else {
                            deploy.side(version, 0)
                        };
                        measured += Measured::of(deploy, side, counts);
                    }
                    known.pending.push_back((now, self.warm_up.excuse(&record.spec.id, measured, now)));
                }
                known.follow(deploy, host, now);
            }
        }
        vanished
    }

    fn sum(&self, part: impl Fn(&HostEvidence) -> Measured) -> Measured {
        let mut sum = Measured::default();
        self.hosts.values().for_each(|host| sum += part(host));
        sum
    }

    /// Returns the counts of this stage.
    pub fn whole(&self) -> Measured {
        self.sum(|host| host.whole)
    }

    /// Like [`Evidence::whole`], with the counts that are not believed yet.
    pub fn with_pending(&self) -> Measured {
        self.sum(HostEvidence::with_pending)
    }

    /// Iterates over the hosts whose counts are also judged by themselves. In a renewal, each host has its own variables, and
    /// the balancers soon avoid a copy that fails, so the other hosts' requests would outweigh it.
    fn judged_alone(&self, deploy: &Deploy) -> impl Iterator<Item = &HostEvidence> {
        let applies = deploy.is_renewal() && deploy.stage().phase == Phase::Steps && self.hosts.len() > 1;
        self.hosts.values().filter(move |host| applies && host.had_new)
    }

    /// Returns the first doubt that `judge` has about one of those hosts.
    pub fn host_doubt(&self, deploy: &Deploy, judge: impl Fn(&Measured) -> Option<Doubt>) -> Option<Doubt> {
        self.judged_alone(deploy).find_map(|host| {
            let Doubt { kind, evidence } = judge(&host.with_pending())?;
            Some(Doubt { kind, evidence: format!("on {}, {evidence}", host.name) })
        })
    }

    /// Returns the evidence if the whole stage, or its current period, shows that the new version is worse.
    pub fn proof(&self, deploy: &Deploy) -> Option<String> {
        let period = Some(self.period.0).filter(|period| *period > 0);
        // More hosts need more proof, as further periods do.
        let parts = self.hosts.len().isqrt() as u32 + 1;
        let of_host =
            |host: &HostEvidence| Some(format!("{}: {}", host.name, host.whole.proof(deploy, parts)?));
        let whole =
            self.whole().proof(deploy, 0).or_else(|| self.sum(|host| host.period).proof(deploy, period?));
        self.judged_alone(deploy).find_map(of_host).or(whole)
    }

    /// Returns the evidence if a copy of the new version has failed on a host that is alive.
    pub fn failed_host(&self, deploy: &Deploy, hosts: &Hosts<'_>, now: Duration) -> Option<String> {
        self.hosts.iter().find_map(|(key, known)| {
            let (host, name, to) = (hosts.get(key)?, &known.name, deploy.name(Side::New));
            if let Some(detail) = host.supervisor.and_then(|supervisor| supervisor.failure(deploy)) {
                return Some(format!(
                    "{name}: {}",
                    if detail.is_empty() { "the new copy failed" } else { detail }
                ));
            }
            let since = known.down_since.filter(|since| now >= *since + DOWN_MAX)?;
            let why = host.new.iter().find_map(Readiness::reason).unwrap_or("it is no longer registered");
            let is_alive = host.supervisor.is_none_or(|supervisor| supervisor.outlived(since));
            is_alive.then(|| format!("{name}: {to} stopped being ready: {why}"))
        })
    }

    /// Returns a host whose new copy is down or has failed, while it is not yet known whether the host is alive.
    pub fn doubtful_host(&self, deploy: &Deploy, hosts: &Hosts<'_>) -> Option<&str> {
        let has_failed = |key: &HostKey| {
            let supervisor = hosts.get(key).and_then(|host| host.supervisor);
            supervisor.is_some_and(|it| {
                it.report.deploy_id == deploy.id && it.copy_of(deploy, Side::New, CopyState::Failed).is_some()
            })
        };
        let mut all = self.hosts.iter();
        all.find(|(key, known)| known.down_since.is_some() || has_failed(key)).map(|(_, known)| &*known.name)
    }
}

impl HostEvidence {
    fn with_pending(&self) -> Measured {
        let mut sum = self.whole;
        self.pending.iter().for_each(|(_, measured)| sum += *measured);
        sum
    }

    fn follow(&mut self, deploy: &Deploy, host: &HostView<'_>, now: Duration) {
        let is_believed =
            |(arrived, _): &mut (Duration, Measured)| host.supervisor.is_none_or(|it| it.outlived(*arrived));
        while let Some((_, measured)) = self.pending.pop_front_if(is_believed) {
            self.whole += measured;
            self.period += measured;
        }
        let old_is_ready = host.old.contains(&Readiness::Ready);
        let reports_ready = host.supervisor.is_some_and(|supervisor| {
            supervisor.report.deploy_id == deploy.id
                && supervisor.copy_of(deploy, Side::New, CopyState::Ready).is_some()
        });
        self.had_old |= old_is_ready;
        self.had_new |= host.new.contains(&Readiness::Ready) || reports_ready;
        // An instance that is draining or in maintenance was taken out on purpose.
        self.had_new &= !host.has_new_out(deploy);
        let is_down = self.had_new && old_is_ready && !any_healthy(&host.new);
        self.down_since = is_down.then(|| self.down_since.unwrap_or(now));
    }
}
