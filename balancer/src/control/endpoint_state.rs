//! What is believed about one instance, and how probes and failed requests change it. Pure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::outlier::{self, Outlier};
use super::record::{InstanceStatus, Probe, Record};
use crate::pool::{Address, Endpoint, Entry, HealthStatus, PendingQueue, Protocol, RAMP_FULL, RotationRules};
use crate::report::{Failure, Report};

/// Knobs of probing and of passive judgement.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Between probes of a healthy endpoint.
    pub interval: Duration,
    /// Between probes of one that failed its last, if that is shorter.
    pub fast_interval: Duration,
    /// Probed where a record has no health path.
    pub health_path: String,
    /// Passed probes in a row that bring an endpoint back.
    pub rise: u32,
    /// Failed probes in a row that take one out. A refused connection is proof and needs no second.
    pub fall: u32,
    /// Requests that failed to connect in a row that take one out; refused ones need no second.
    pub connect_failures_max: u32,
    /// How long records outlive a reset that has none.
    pub hold: Duration,
    /// Passive ejection.
    pub outlier: outlier::Policy,
    /// An endpoint that has become up takes its whole share only after so long; zero for at once.
    pub slow_start: Duration,
    /// Who is in rotation, beyond how endpoints stand.
    pub rules: RotationRules,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            interval: Duration::from_secs(5),
            fast_interval: Duration::from_millis(300),
            health_path: "/health".into(),
            rise: 2,
            fall: 3,
            connect_failures_max: 3,
            hold: Duration::from_secs(30),
            outlier: outlier::Policy::default(),
            slow_start: Duration::ZERO,
            rules: RotationRules::default(),
        }
    }
}

/// What a probe found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// It answered as it should.
    Healthy,
    /// It answered otherwise, or not in time; the text says how.
    Unhealthy(String),
    /// Nothing listens there.
    Refused,
}

/// Health as probes and connects have it; ejection and the owner's intent are separate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Unproven,
    Up,
    Failing,
    Down,
}

/// What is believed about one instance.
pub struct EndpointState {
    pub record: Record,
    pub endpoint: Arc<Endpoint>,
    pub zone: Arc<str>,
    /// Why the record cannot be used; such a member is never probed.
    pub unusable: Option<String>,
    pub verdict: Verdict,
    pub why: String,
    /// When `verdict` last became what it is.
    pub since: Instant,
    /// Probes in a row that contradict `verdict`.
    pub contrary: u32,
    /// Connects in vain since the endpoint was last reached.
    pub connect_failures: u32,
    /// [`Endpoint::contact_count`] as of the last of them.
    pub reached_seen: u64,
    /// The first reset since it last answered a request, passed a probe or was believed to be something else: when that was
    /// told of, and [`Endpoint::response_count`] as of the reset.
    pub first_reset: Option<(Instant, u64)>,
    /// Failed requests since the endpoint last answered one.
    pub failures_in_a_row: u32,
    /// [`Endpoint::response_count`] as of the last of them.
    pub answered_seen: u64,
    /// How much of its weight is in effect, in tenths.
    pub ramp: u8,
    pub outlier: Outlier,
    /// [`Endpoint::served`] as last fed to `outlier`.
    pub served_seen: u64,
    pub probe_due: Instant,
    /// No probe before this, whatever happens: failing requests must not turn into a storm of probes.
    pub probe_floor: Instant,
    pub probe_running: Option<u64>,
    /// Not in the last (empty) reset; gone at this time.
    pub expires_at: Option<Instant>,
}

impl EndpointState {
    /// An instance that nobody has looked at, and that is spoken to in `protocol`.
    pub fn new(
        key: u64,
        record: Record,
        protocol: Protocol,
        pending_queue: &Arc<PendingQueue>,
        policy: &Policy,
        now: Instant,
    ) -> EndpointState {
        let (address, unusable) = match Address::parse(&record.url) {
            Ok(address) => (address, None),
            Err(e) => {
                (Address { host: String::new(), port: 0, base_path: String::new() }, Some(e.to_string()))
            }
        };
        let endpoint = Endpoint::new(key, &record.id, &record.service, address);
        EndpointState {
            endpoint: Arc::new(endpoint.with_protocol(protocol).with_queue(pending_queue.clone())),
            zone: record.zone.as_str().into(),
            record,
            unusable,
            verdict: Verdict::Unproven,
            why: "not probed yet".into(),
            since: now,
            contrary: 0,
            connect_failures: 0,
            reached_seen: 0,
            first_reset: None,
            failures_in_a_row: 0,
            answered_seen: 0,
            ramp: RAMP_FULL,
            outlier: Outlier::new(&policy.outlier, now),
            served_seen: 0,
            probe_due: now,
            probe_floor: now,
            probe_running: None,
            expires_at: None,
        }
    }

    /// Whether `record` is of the same place, spoken to in the same `protocol`, so that what is known of it stays true.
    pub fn is_at(&self, record: &Record, protocol: Protocol) -> bool {
        let known = &self.record;
        known.url == record.url && known.service == record.service && self.endpoint.protocol == protocol
    }

    /// Takes a new record for the same place. A new incarnation is looked at right away: it may have come
    /// back to life, and does not rest for what the one before did; and one that was not probed for a while is unproven again.
    pub fn update(&mut self, record: Record, now: Instant) {
        let was_probed = self.is_probed();
        let reborn = record.incarnation != self.record.incarnation;
        let moved = (record.health_path != self.record.health_path)
            || (record.probe, &record.probe_service) != (self.record.probe, &self.record.probe_service);
        if *self.zone != *record.zone {
            self.zone = record.zone.as_str().into();
        }
        self.record = record;
        self.expires_at = None;
        if reborn {
            self.failures_in_a_row = 0;
            if self.outlier.uneject() && self.verdict == Verdict::Up {
                self.turn(Verdict::Unproven, "registered anew, not probed yet".into(), now);
            }
        }
        if self.is_probed() && !was_probed {
            self.turn(Verdict::Unproven, "back in service, not probed yet".into(), now);
        }
        if reborn || moved || !was_probed {
            self.probe_due = now;
            self.probe_running = None;
        }
    }

    /// What a pool says of it.
    pub fn entry(&self) -> Entry {
        let (health, why) = self.health();
        let weight = self.record.weight.max(1);
        Entry {
            ramp: self.ramp,
            zone: self.zone.clone(),
            ..Entry::new(self.endpoint.clone(), weight, health, why)
        }
    }

    /// How much of its weight is to be in effect: a tenth at first, and with each tenth of `window` another one. Envoy's
    /// slow start, linear, in steps, since each is a new pool.
    pub fn ramp_at(&self, window: Duration, now: Instant) -> u8 {
        if window.is_zero() || self.verdict != Verdict::Up {
            return RAMP_FULL;
        }
        let steps = now.saturating_duration_since(self.since).as_nanos() * u128::from(RAMP_FULL);
        (steps / window.as_nanos()).clamp(1, u128::from(RAMP_FULL)) as u8
    }

    /// When that changes next.
    pub fn next_ramp(&self, window: Duration) -> Option<Instant> {
        (self.ramp < RAMP_FULL).then(|| self.since + window * u32::from(self.ramp + 1) / u32::from(RAMP_FULL))
    }

    /// Whether its health matters.
    pub fn is_probed(&self) -> bool {
        self.unusable.is_none() && self.record.intent == InstanceStatus::Serve
    }

    /// When it is to be probed next; and when time alone next changes what is believed of it, as it readmits who was ejected,
    /// ends doubts and gives a newcomer more of its weight.
    pub fn due(&self, slow_start: Duration) -> [Option<Instant>; 2] {
        let awaits_probe = self.is_probed() && self.probe_running.is_none();
        let turns = [self.outlier.ejected_until(), self.expires_at, self.next_ramp(slow_start)];
        [awaits_probe.then(|| self.probe_due.max(self.probe_floor)), turns.into_iter().flatten().min()]
    }

    /// How it is probed, if that is said: of it, or with what it is spoken to in.
    pub fn probe(&self) -> Option<Probe> {
        self.record.probe.or((self.endpoint.protocol == Protocol::Grpc).then_some(Probe::Grpc))
    }

    /// The path of its probe, base path included.
    pub fn probe_path(&self, default: &str) -> String {
        let path = if self.record.health_path.is_empty() { default } else { &self.record.health_path };
        format!("{}/{}", self.endpoint.address.base_path, path.trim_start_matches('/'))
    }

    /// How it stands, and why.
    pub fn health(&self) -> (HealthStatus, String) {
        if let Some(why) = &self.unusable {
            return (HealthStatus::Unusable, why.clone());
        }
        match self.record.intent {
            InstanceStatus::Drain => return (HealthStatus::Draining, "its owner drains it".into()),
            InstanceStatus::Maintain => {
                return (HealthStatus::Maintenance, "its owner has it in maintenance".into());
            }
            InstanceStatus::Serve => {}
        }
        let health = match self.verdict {
            Verdict::Up if self.outlier.ejected_until().is_some() => HealthStatus::Ejected,
            Verdict::Up => HealthStatus::Up,
            Verdict::Unproven => HealthStatus::Unproven,
            Verdict::Failing => HealthStatus::Failing,
            Verdict::Down => HealthStatus::Down,
        };
        (health, self.why.clone())
    }

    /// Whether it is [`HealthStatus::Up`].
    pub fn is_up(&self) -> bool {
        self.is_probed() && self.verdict == Verdict::Up && self.outlier.ejected_until().is_none()
    }

    /// A probe came back.
    pub fn judge(&mut self, result: ProbeResult, policy: &Policy, now: Instant) {
        match (result, self.verdict) {
            (ProbeResult::Healthy, Verdict::Up) => {
                self.contrary = 0;
                self.connect_failures = 0;
                self.first_reset = None;
            }
            (ProbeResult::Healthy, verdict) => {
                self.contrary += 1;
                if verdict == Verdict::Unproven || self.contrary >= policy.rise {
                    self.turn(Verdict::Up, "probe passed".into(), now);
                }
            }
            (ProbeResult::Refused, Verdict::Down) => self.contrary = 0,
            (ProbeResult::Refused, _) => {
                self.turn(Verdict::Down, "probe: connection refused".into(), now);
            }
            (ProbeResult::Unhealthy(why), Verdict::Up) => {
                self.contrary += 1;
                if self.contrary >= policy.fall {
                    self.turn(Verdict::Failing, format!("probe: {why}"), now);
                }
            }
            (ProbeResult::Unhealthy(why), Verdict::Failing) => {
                self.contrary = 0;
                self.why = format!("probe: {why}");
            }
            (ProbeResult::Unhealthy(why), Verdict::Unproven | Verdict::Down) => {
                self.turn(Verdict::Failing, format!("probe: {why}"), now);
            }
        }
    }

    /// A request failed.
    pub fn blame(&mut self, report: Report, policy: &Policy, now: Instant) {
        match report.failure {
            Failure::Refused => self.refuse("request: connection refused", now),
            Failure::Unreachable => {
                self.count_failure(report.answered, now);
                self.count_connect_failure(report.reached);
                if self.connect_failures >= policy.connect_failures_max {
                    self.refuse("requests: cannot connect", now);
                }
            }
            Failure::Aborted | Failure::Timeout | Failure::Gateway => {
                self.count_failure(report.answered, now);
                self.probe_due = self.probe_due.min(now);
            }
            Failure::Reset => {
                self.probe_due = self.probe_due.min(now);
                if self.resets_again(&report, now) {
                    self.refuse("requests: connections reset", now);
                }
            }
        }
    }

    /// Whether a reset is the second in a row: its request began after the first, and nobody was answered since. Whatever
    /// ends many connections at once, as a time-out of the endpoint's may, is one.
    fn resets_again(&mut self, report: &Report, now: Instant) -> bool {
        match self.first_reset {
            Some((at, answered)) if answered == report.answered => at < report.began,
            _ => {
                self.first_reset = Some((now, report.answered));
                false
            }
        }
    }

    /// Only failures in a row count: an endpoint that is reached in between is busy, not gone.
    fn count_connect_failure(&mut self, reached: u64) {
        if reached != self.reached_seen {
            self.reached_seen = reached;
            self.connect_failures = 0;
        }
        self.connect_failures += 1;
    }

    /// Marks it down and looks again at once: the probe that may be under way started before.
    fn refuse(&mut self, why: &str, now: Instant) {
        if self.verdict != Verdict::Down {
            self.turn(Verdict::Down, why.to_owned(), now);
            self.probe_due = now;
            self.probe_running = None;
        }
    }

    /// It is believed to be something else now.
    pub fn turn(&mut self, verdict: Verdict, why: String, now: Instant) {
        self.verdict = verdict;
        self.why = why;
        self.since = now;
        self.contrary = 0;
        self.connect_failures = 0;
        self.first_reset = None;
    }

    /// Ends an ejection that is over by `now`. Returns whether it has to prove itself: what probes have found out in the
    /// meantime stays true.
    pub fn readmit(&mut self, now: Instant) -> bool {
        if !self.outlier.readmit(now) {
            return false;
        }
        self.failures_in_a_row = 0;
        let was_up = self.verdict == Verdict::Up;
        if was_up {
            self.turn(Verdict::Unproven, "ejection over, not probed yet".into(), now);
            self.probe_due = now;
        }
        was_up
    }

    /// Why it should be ejected, if it should.
    pub fn deserves_ejection(&self, policy: &outlier::Policy) -> Option<String> {
        let (window, in_a_row) = (policy.window.as_secs(), self.failures_in_a_row);
        if policy.in_a_row_max.is_some_and(|max| in_a_row >= max) {
            return Some(format!("{in_a_row} failed requests in a row"));
        }
        let failures = self.outlier.failures();
        self.outlier
            .deserves_ejection(policy)
            .then(|| format!("{failures} failed requests within {window} s"))
    }

    fn count_failure(&mut self, answered: u64, now: Instant) {
        self.outlier.failure(now);
        if std::mem::replace(&mut self.answered_seen, answered) != answered {
            self.failures_in_a_row = 0;
        }
        self.failures_in_a_row += 1;
    }

    /// Tells the outlier's window of requests since the last time.
    pub fn count_requests(&mut self, now: Instant) {
        let served = self.endpoint.served();
        self.outlier.requests(served - self.served_seen, now);
        self.served_seen = served;
    }
}
