//! The health state of one endpoint, and its transitions on probe results and failed requests.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use flux_client::rotation;
use flux_probe::FormSearch;
use flux_records::released_texts::NotReady;

use super::outlier::{self, Outlier};
use super::record::{InstanceStatus, Probe, Record};
use super::sessions::KeptSessions;
use crate::pool::{Endpoint, Entry, HealthStatus, Protocol, RAMP_FULL, RotationRules};
use crate::report::{Failure, Report};

/// A failing endpoint is probed after this fraction of the time for which it has failed. That delays noticing its
/// recovery, or the end of a slow start of its process, by no more than 3%.
const BACKOFF_DIVISOR: u32 = 30;

/// Of this many probes of an endpoint, at least one opens a new connection.
const RECONNECT_EVERY: u64 = 12;

/// Settings for active and passive health checks.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The probe interval for a healthy endpoint.
    pub interval: Duration,
    /// The shortest probe interval after a failed probe, if shorter than `interval`.
    pub fast_interval: Duration,
    /// The probe path for instances without their own.
    pub health_path: String,
    /// Consecutive passed probes that mark an endpoint as up.
    pub rise: u32,
    /// Consecutive failed probes that take an endpoint out of rotation. One refused connection is enough.
    pub fall: u32,
    /// Consecutive connect failures of requests that mark an endpoint as down. One refused connection is enough.
    pub connect_failures_max: u32,
    /// How long endpoints are kept after the catalog suddenly becomes empty.
    pub hold: Duration,
    /// The outlier detection settings.
    pub outlier: outlier::Policy,
    /// The time over which a newly healthy endpoint ramps up to its full weight. Zero disables slow start.
    pub slow_start: Duration,
    /// The zone preference and the panic threshold.
    pub rules: RotationRules,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            interval: rotation::CHECK_INTERVAL,
            fast_interval: rotation::RECHECK_INTERVAL,
            health_path: rotation::HEALTH_PATH.into(),
            rise: 2,
            fall: rotation::FALL,
            connect_failures_max: 3,
            hold: Duration::from_secs(30),
            outlier: outlier::Policy::default(),
            slow_start: Duration::ZERO,
            rules: RotationRules::default(),
        }
    }
}

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The endpoint passed.
    Healthy,
    /// The response was wrong or late. The string describes the failure.
    Unhealthy(String),
    /// The response to a GET had a status that does not count as healthy.
    BadStatus {
        /// The requested path.
        path: String,
        /// The status code.
        status: u16,
    },
    /// The connection was refused.
    Refused,
}

/// The connection of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeConnection {
    /// A new one, which the probe closes.
    Single,
    /// A new one, which replaces all idle ones to that address and stays open.
    Fresh,
    /// A new one, which replaces one idle connection and stays open.
    Renewed,
    /// An idle one, if there is one.
    Reused,
}

/// Health according to probes and connection attempts. Ejection and the instance's status are tracked separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Unproven,
    Up,
    Failing,
    Down,
}

/// The epoch and incarnation of a record. See [`EndpointState::age_rank`].
pub type AgeRank = (u64, u64);

/// Why and for how long a record is out of rotation. See [`super::occupancy`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superseded {
    /// The id of the newer record.
    pub by: String,
    /// One TTL after the record was superseded. If it is still registered by then, something renews its lease.
    pub until: Instant,
    /// Whether the same service has a newer record at this URL now. If so, `until` does not apply.
    pub is_duplicate: bool,
}

/// The record, health and probe schedule of one endpoint.
pub struct EndpointState {
    pub record: Record,
    pub endpoint: Arc<Endpoint>,
    pub zone: Arc<str>,
    /// The reason that the record is invalid, if it is. Such an endpoint is never probed.
    pub unusable: Option<String>,
    pub verdict: Verdict,
    pub why: String,
    /// When `verdict` last changed.
    pub since: Instant,
    /// Consecutive probes that contradict `verdict`.
    pub contrary_probes: u32,
    /// Failed connection attempts since the endpoint was last reached.
    pub connect_failures: u32,
    /// [`Endpoint::contact_count`] at the last failed connection attempt.
    pub contacts_seen: u64,
    /// The first connection reset since the last response, passed probe or change of verdict: the time of its report,
    /// and [`Endpoint::response_count`] at the reset.
    pub first_reset: Option<(Instant, u64)>,
    /// Failed requests since the endpoint's last response.
    pub consecutive_failures: u32,
    /// [`Endpoint::response_count`] at the last failed request.
    pub responses_seen: u64,
    /// The effective fraction of its weight during slow start, in tenths.
    pub ramp: u8,
    pub outlier: Outlier,
    /// The value of [`Endpoint::served`] that `outlier` has counted up to.
    pub served_seen: u64,
    pub probe_due: Instant,
    /// The earliest time for the next probe, so that failing requests cannot cause a storm of probes.
    pub probe_not_before: Instant,
    pub probe_running: Option<u64>,
    /// The value of `probe_due` after a passed probe. A probe that is due at another time has a reason to doubt the endpoint.
    pub routine_due: Option<Instant>,
    /// Whether a request has failed since the last call of [`EndpointState::next_connection`].
    pub has_failed_request: bool,
    /// The number of calls of [`EndpointState::next_connection`].
    pub kept_probes: u64,
    /// The form in which it passes its probe. Only the probes change it.
    pub form_search: Arc<Mutex<FormSearch>>,
    /// Whether the last probe failed only after a long wait, as that of a silent host does.
    pub is_probe_slow: bool,
    /// Whether a route uses its service. If not, it is not probed.
    pub is_routed: bool,
    /// The time of the first failed probe since one passed or the instance registered.
    pub failing_since: Option<Instant>,
    /// Set if the endpoint is stale, because the catalog was reset to empty. It is removed at this time.
    pub expires_at: Option<Instant>,
    /// Set if the endpoint is kept although its lease expired at this time.
    pub expired_at: Option<Instant>,
    /// How often the catalog had been reset to empty when the record was last received.
    pub epoch: u64,
    pub superseded: Option<Superseded>,
    /// When this incarnation last refused a connection.
    pub refused_at: Option<Instant>,
    /// When the verdict last ceased to be [`Verdict::Down`].
    pub down_at: Option<Instant>,
    /// When this incarnation registered, if the balancer saw that and no probe has passed since.
    pub starting_since: Option<Instant>,
    /// Whether a probe of this incarnation has passed. `verdict` may still be that of the previous one.
    pub is_verified: bool,
    /// Describes the last probe if it failed, as the reason for an unconfirmed ready barrier.
    pub probe_failure: Option<String>,
    /// Set while the endpoint is draining and keeps its sticky sessions.
    pub sessions: Option<KeptSessions>,
}

impl EndpointState {
    /// Creates the state of an instance that has not been probed yet.
    pub fn new(
        endpoint: Endpoint,
        record: Record,
        unusable: Option<String>,
        policy: &Policy,
        now: Instant,
    ) -> EndpointState {
        EndpointState {
            endpoint: Arc::new(endpoint),
            zone: record.zone.as_str().into(),
            record,
            unusable,
            verdict: Verdict::Unproven,
            why: "not probed yet".into(),
            since: now,
            contrary_probes: 0,
            connect_failures: 0,
            contacts_seen: 0,
            first_reset: None,
            consecutive_failures: 0,
            responses_seen: 0,
            ramp: RAMP_FULL,
            outlier: Outlier::new(&policy.outlier, now),
            served_seen: 0,
            probe_due: now,
            probe_not_before: now,
            probe_running: None,
            routine_due: None,
            has_failed_request: false,
            kept_probes: 0,
            form_search: Arc::default(),
            is_probe_slow: false,
            is_routed: true,
            failing_since: None,
            expires_at: None,
            expired_at: None,
            epoch: 0,
            superseded: None,
            refused_at: None,
            down_at: None,
            starting_since: None,
            is_verified: false,
            probe_failure: None,
            sessions: None,
        }
    }

    /// Orders records from oldest to newest. A registry that has lost its data counts revisions from 1 again.
    pub fn age_rank(&self) -> AgeRank {
        (self.epoch, self.record.incarnation)
    }

    /// Switches to `endpoint`, which has new addresses of the same host or new TLS files, and returns the previous one.
    pub fn replace_endpoint(&mut self, endpoint: Endpoint) -> Arc<Endpoint> {
        (self.contacts_seen, self.responses_seen, self.served_seen) = (0, 0, 0);
        (self.connect_failures, self.consecutive_failures, self.first_reset) = (0, 0, None);
        std::mem::replace(&mut self.endpoint, Arc::new(endpoint))
    }

    /// Probes the endpoint again at once, because its host has other addresses. One success restores it.
    pub fn recheck(&mut self, now: Instant) {
        if self.outlier.uneject() || matches!(self.verdict, Verdict::Down | Verdict::Failing) {
            self.set_verdict(Verdict::Unproven, "the host has a new address, not probed yet".into(), now);
        }
        (self.probe_due, self.probe_running, self.failing_since) = (now, None, None);
    }

    /// Requests a new lookup of the host name, because the instance may have moved.
    pub fn refresh_host(&self) {
        if let Some(host) = &self.endpoint.host {
            host.refresh.notify_one();
        }
    }

    /// Takes the record out of rotation or, with `None`, lets it return once it passes a probe.
    pub fn set_superseded(&mut self, superseded: Option<Superseded>, now: Instant) {
        if superseded.is_some() != self.superseded.is_some() {
            self.set_verdict(Verdict::Unproven, "no longer superseded, not probed yet".into(), now);
            (self.probe_due, self.probe_running, self.probe_failure) = (now, None, None);
            (self.refused_at, self.sessions) = (None, None);
        }
        self.superseded = superseded;
    }

    /// Starts or stops the probes. Either way, its health is unknown.
    pub fn set_routed(&mut self, is_routed: bool, now: Instant) {
        self.is_routed = is_routed;
        self.outlier.uneject();
        self.set_verdict(Verdict::Unproven, "newly routed, not probed yet".into(), now);
        (self.probe_due, self.probe_running, self.is_probe_slow) = (now, None, false);
        (self.is_verified, self.probe_failure, self.failing_since) = (false, None, None);
        (self.refused_at, self.consecutive_failures) = (None, 0);
    }

    /// Whether `record` and `protocol` describe the same endpoint, so that its health state remains valid.
    pub fn is_same_endpoint(&self, record: &Record, protocol: Protocol) -> bool {
        let known = &self.record;
        (&known.url, known.fallback_address) == (&record.url, record.fallback_address)
            && known.service == record.service
            && self.endpoint.protocol == protocol
    }

    /// Applies a new record for the same endpoint.
    ///
    /// A new incarnation is probed immediately and does not inherit an ejection. An instance that returns from draining
    /// or maintenance is unproven again.
    pub fn update(&mut self, record: Record, now: Instant) {
        let was_probed = self.is_probed();
        let is_new_incarnation = record.incarnation != self.record.incarnation;
        let probe_changed = !record.has_same_probe(&self.record);
        if *self.zone != *record.zone {
            self.zone = record.zone.as_str().into();
        }
        if self.record.version != record.version {
            self.endpoint.set_version(&record.version);
        }
        self.endpoint.set_deadline(record.deadline());
        self.record = record;
        self.expires_at = None;
        self.expired_at = None;
        if is_new_incarnation || self.record.intent != InstanceStatus::Drain {
            self.sessions = None;
        }
        if is_new_incarnation {
            self.endpoint.vitals.reset();
            self.refresh_host();
            (self.superseded, self.refused_at) = (None, None);
            self.consecutive_failures = 0;
            if self.outlier.uneject() && self.verdict == Verdict::Up {
                self.set_verdict(Verdict::Unproven, "registered again, not probed yet".into(), now);
            }
        }
        if self.is_probed() && !was_probed {
            self.set_verdict(Verdict::Unproven, "back in service, not probed yet".into(), now);
        }
        if is_new_incarnation || probe_changed || !was_probed {
            self.form_search = Arc::default();
            (self.is_verified, self.probe_failure, self.failing_since) = (false, None, None);
            self.probe_due = now;
            self.probe_running = None;
        }
    }

    /// Returns the endpoint's pool entry.
    pub fn entry(&self) -> Entry {
        let (health, why) = self.health();
        let weight = self.record.weight.max(1);
        Entry {
            ramp: self.ramp,
            zone: self.zone.clone(),
            keeps_sessions: self.sessions.is_some(),
            is_routed: self.is_routed,
            is_expired: self.expired_at.is_some(),
            ..Entry::new(self.endpoint.clone(), weight, health, why)
        }
    }

    /// Returns the effective fraction of the weight, in tenths, rising linearly from 1 over `window`. This is Envoy's
    /// slow start, but in ten steps, because each step needs a new pool.
    pub fn ramp_at(&self, window: Duration, now: Instant) -> u8 {
        if window.is_zero() || self.verdict != Verdict::Up {
            return RAMP_FULL;
        }
        let steps = now.saturating_duration_since(self.since).as_nanos() * u128::from(RAMP_FULL);
        (steps / window.as_nanos()).clamp(1, u128::from(RAMP_FULL)) as u8
    }

    /// Returns the time of the next slow-start step.
    pub fn next_ramp(&self, window: Duration) -> Option<Instant> {
        (self.ramp < RAMP_FULL).then(|| self.since + window * u32::from(self.ramp + 1) / u32::from(RAMP_FULL))
    }

    /// Whether the endpoint is health-checked if it is routed: its record is valid and current, and it is in service.
    pub fn is_probed(&self) -> bool {
        self.unusable.is_none() && self.superseded.is_none() && self.record.intent == InstanceStatus::Serve
    }

    /// Whether any request may be sent to the endpoint, even as a fallback or for a sticky session.
    pub fn takes_requests(&self) -> bool {
        self.is_probed() || self.sessions.is_some()
    }

    /// Returns why an instance that is up in the registry does not count as ready, or `None` if it does.
    pub fn not_ready_reason(&self) -> Option<String> {
        if self.is_up() && self.is_verified {
            return None;
        }
        Some(match (self.health(), &self.probe_failure) {
            ((HealthStatus::Unusable | HealthStatus::Superseded | HealthStatus::Ejected, why), _) => why,
            (_, Some(failure)) => failure.clone(),
            ((HealthStatus::Up | HealthStatus::Unproven, _), None) => "waiting for a health check".into(),
            ((_, why), None) => format!("waiting for more health checks after {why}"),
        })
    }

    /// Returns two deadlines: the next probe, and the next timer (end of ejection, removal as stale, slow-start step,
    /// return of a superseded record, or check for idle sessions).
    pub fn due(&self, slow_start: Duration) -> [Option<Instant>; 2] {
        let awaits_probe = self.is_probed() && self.is_routed && self.probe_running.is_none();
        let timers = [
            self.outlier.ejected_until(),
            self.expires_at,
            self.next_ramp(slow_start),
            self.superseded.as_ref().filter(|s| !s.is_duplicate).map(|s| s.until),
            self.sessions.map(|sessions| sessions.check_at),
        ];
        [awaits_probe.then(|| self.probe_due.max(self.probe_not_before)), timers.into_iter().flatten().min()]
    }

    /// Returns the probe type that the record specifies or that the protocol implies.
    pub fn probe(&self) -> Option<Probe> {
        self.record.probe.or((self.endpoint.protocol == Protocol::Grpc).then_some(Probe::Grpc))
    }

    /// Chooses the connection of the probe that is due, if connections stay open.
    pub fn next_connection(&mut self) -> ProbeConnection {
        self.kept_probes += 1;
        // The key spreads the reconnections of endpoints that were added together.
        let is_old = (self.kept_probes + self.endpoint.key).is_multiple_of(RECONNECT_EVERY);
        let has_failed_request = std::mem::take(&mut self.has_failed_request);
        match self.routine_due.take() == Some(self.probe_due) && !has_failed_request {
            false => ProbeConnection::Fresh,
            true if is_old => ProbeConnection::Renewed,
            true => ProbeConnection::Reused,
        }
    }

    /// Returns the probe path, including the base path.
    pub fn probe_path(&self, default: &str) -> String {
        let path = if self.record.health_path.is_empty() { default } else { &self.record.health_path };
        format!("{}/{}", self.endpoint.address.base_path, path.trim_start_matches('/'))
    }

    /// Returns the health status and its reason.
    pub fn health(&self) -> (HealthStatus, String) {
        if let Some(why) = &self.unusable {
            return (HealthStatus::Unusable, why.clone());
        }
        if let Some(Superseded { by, .. }) = &self.superseded {
            return (HealthStatus::Superseded, format!("the newer instance {by} has taken its address"));
        }
        match self.record.intent {
            InstanceStatus::Drain if self.sessions.is_some() => {
                let why = "marked as draining in the registry; keeps its sticky sessions";
                return (HealthStatus::Draining, why.into());
            }
            InstanceStatus::Drain => {
                return (HealthStatus::Draining, "marked as draining in the registry".into());
            }
            InstanceStatus::Maintain => {
                return (HealthStatus::Maintenance, "marked for maintenance in the registry".into());
            }
            InstanceStatus::Serve if !self.is_routed => return (HealthStatus::Unproven, "not routed".into()),
            InstanceStatus::Serve => {}
        }
        let health = match self.verdict {
            Verdict::Up if self.outlier.ejected_until().is_some() => HealthStatus::Ejected,
            Verdict::Up => HealthStatus::Up,
            Verdict::Unproven => HealthStatus::Unproven,
            Verdict::Failing => HealthStatus::Failing,
            Verdict::Down => HealthStatus::Down,
        };
        match self.expired_at {
            Some(_) => (health, format!("expired, and kept while it passes its health checks; {}", self.why)),
            None => (health, self.why.clone()),
        }
    }

    /// Whether it is [`HealthStatus::Up`].
    pub fn is_up(&self) -> bool {
        self.is_probed() && self.verdict == Verdict::Up && self.outlier.ejected_until().is_none()
    }

    /// Whether it is up and its last probe has passed, so that another one that passes changes nothing.
    pub fn is_settled(&self) -> bool {
        self.is_up() && self.is_verified && self.probe_failure.is_none()
    }

    /// Whether its last probe, if any, has passed, and no connection has been refused since.
    pub fn passes_checks(&self) -> bool {
        matches!(self.verdict, Verdict::Up | Verdict::Unproven) && self.probe_failure.is_none()
    }

    /// Applies a probe result.
    pub fn apply_probe(&mut self, result: ProbeResult, policy: &Policy, now: Instant) {
        let failure = match result {
            ProbeResult::Healthy => return self.probe_passed(policy, now),
            ProbeResult::Unhealthy(why) => {
                self.probe_failed(&why, policy, now);
                format!("health check failed: {why}")
            }
            ProbeResult::BadStatus { path, status } => {
                self.probe_failed(&format!("{path} returned {status}"), policy, now);
                let setting =
                    if self.record.health_path.is_empty() { "backendHealthPath" } else { "--health-path" };
                // A query may hold a secret.
                let path = path.split('?').next().unwrap_or_default();
                NotReady::BadStatus { status, path, setting }.to_string()
            }
            ProbeResult::Refused => {
                self.refused_at = Some(now);
                self.contrary_probes = 0;
                if self.verdict != Verdict::Down {
                    self.set_verdict(Verdict::Down, "probe: connection refused".into(), now);
                }
                "health check failed: connection refused".into()
            }
        };
        self.probe_failure = Some(failure);
        self.failing_since.get_or_insert(now);
        self.refresh_host();
    }

    /// Returns the time until the next probe, after one has finished.
    pub fn probe_interval(&self, policy: &Policy, now: Instant) -> Duration {
        if self.verdict == Verdict::Up && self.contrary_probes == 0 {
            return policy.interval;
        }
        let failed_for =
            self.failing_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        (failed_for / BACKOFF_DIVISOR).max(policy.fast_interval).min(policy.interval)
    }

    fn probe_passed(&mut self, policy: &Policy, now: Instant) {
        (self.is_verified, self.probe_failure, self.starting_since) = (true, None, None);
        self.failing_since = None;
        if self.verdict == Verdict::Up {
            (self.contrary_probes, self.connect_failures, self.first_reset) = (0, 0, None);
            return;
        }
        self.contrary_probes += 1;
        if self.verdict == Verdict::Unproven || self.contrary_probes >= policy.rise {
            self.set_verdict(Verdict::Up, "probe passed".into(), now);
        }
    }

    fn probe_failed(&mut self, why: &str, policy: &Policy, now: Instant) {
        match self.verdict {
            Verdict::Up if self.contrary_probes + 1 < policy.fall => self.contrary_probes += 1,
            Verdict::Failing => {
                self.contrary_probes = 0;
                self.why = format!("probe: {why}");
            }
            Verdict::Up | Verdict::Unproven | Verdict::Down => {
                self.set_verdict(Verdict::Failing, format!("probe: {why}"), now);
            }
        }
    }

    /// Applies the report of a failed request.
    pub fn apply_report(&mut self, report: Report, policy: &Policy, now: Instant) {
        self.has_failed_request = true;
        match report.failure {
            Failure::Refused => {
                self.refresh_host();
                self.refused_at = Some(now);
                self.mark_down("request: connection refused", now);
            }
            Failure::Unreachable => {
                self.refresh_host();
                self.count_failure(report.answered, now);
                self.count_connect_failure(report.reached);
                if self.connect_failures >= policy.connect_failures_max {
                    self.mark_down("requests: cannot connect", now);
                }
            }
            Failure::Aborted | Failure::Timeout | Failure::Gateway => {
                self.count_failure(report.answered, now);
                self.probe_due = self.probe_due.min(now);
            }
            Failure::Compared => {
                self.count_consecutive_failure(report.answered);
                self.probe_due = self.probe_due.min(now);
            }
            Failure::Reset => {
                self.probe_due = self.probe_due.min(now);
                if self.resets_again(&report, now) {
                    self.mark_down("requests: connections reset", now);
                }
            }
        }
    }

    /// Whether this reset is the second in a row: its request started after the first reset, with no response in
    /// between. An event that closes many connections at once, such as the endpoint's idle timeout, therefore counts
    /// once.
    fn resets_again(&mut self, report: &Report, now: Instant) -> bool {
        match self.first_reset {
            Some((at, answered)) if answered == report.answered => at < report.began,
            _ => {
                self.first_reset = Some((now, report.answered));
                false
            }
        }
    }

    /// Counts only consecutive failures. An endpoint that is reached in between is busy rather than down.
    fn count_connect_failure(&mut self, reached: u64) {
        if reached != self.contacts_seen {
            self.contacts_seen = reached;
            self.connect_failures = 0;
        }
        self.connect_failures += 1;
    }

    /// Marks the endpoint as down and schedules an immediate probe. A running probe is obsolete, because it started
    /// earlier.
    fn mark_down(&mut self, why: &str, now: Instant) {
        if self.verdict != Verdict::Down {
            self.set_verdict(Verdict::Down, why.to_owned(), now);
            self.sessions = None;
            self.probe_due = now;
            self.probe_running = None;
        }
    }

    /// Changes the verdict and resets the counters that lead to a change.
    pub fn set_verdict(&mut self, verdict: Verdict, why: String, now: Instant) {
        if self.verdict == Verdict::Down {
            self.endpoint.vitals.reset();
            self.down_at = Some(now);
        }
        self.verdict = verdict;
        self.why = why;
        self.since = now;
        self.contrary_probes = 0;
        self.connect_failures = 0;
        self.first_reset = None;
    }

    /// Ends an ejection that has expired by `now`. Returns whether the endpoint became unproven. One that failed its
    /// probes during the ejection keeps that verdict.
    pub fn readmit(&mut self, now: Instant) -> bool {
        if !self.outlier.readmit(now) {
            return false;
        }
        self.consecutive_failures = 0;
        let was_up = self.verdict == Verdict::Up;
        if was_up {
            self.set_verdict(Verdict::Unproven, "ejection ended, not probed yet".into(), now);
            self.probe_due = now;
        }
        was_up
    }

    /// Returns the reason to eject the endpoint, if there is one.
    pub fn should_eject(&self, policy: &outlier::Policy) -> Option<String> {
        let (window, in_a_row) = (policy.window.as_secs(), self.consecutive_failures);
        if policy.consecutive_max.is_some_and(|max| in_a_row >= max) {
            return Some(format!("{in_a_row} failed requests in a row"));
        }
        let failures = self.outlier.failures();
        self.outlier.should_eject(policy).then(|| format!("{failures} failed requests within {window} s"))
    }

    fn count_failure(&mut self, answered: u64, now: Instant) {
        self.outlier.failure(now);
        self.count_consecutive_failure(answered);
    }

    fn count_consecutive_failure(&mut self, answered: u64) {
        if std::mem::replace(&mut self.responses_seen, answered) != answered {
            self.consecutive_failures = 0;
        }
        self.consecutive_failures += 1;
    }

    /// Adds the requests since the last call to the outlier window.
    pub fn count_requests(&mut self, now: Instant) {
        let served = self.endpoint.served();
        self.outlier.requests(served - self.served_seen, now);
        self.served_seen = served;
    }
}
