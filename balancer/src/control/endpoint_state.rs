//! The health state of one endpoint, and how it follows the instance's record. `probes` and `requests` change it by the
//! results of health checks and requests.

mod connections;
mod policy;
mod probes;
mod requests;
mod status;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use flux_probe::FormSearch;

pub use self::connections::ProbeConnection;
use self::connections::ProbeConnections;
pub use self::policy::Policy;
pub use self::probes::ProbeResult;
use super::outlier::Outlier;
use super::record::{InstanceStatus, Record};
use super::sessions::KeptSessions;
use crate::pool::{Endpoint, Protocol, RAMP_FULL};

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

/// The record, health and probe schedule of one endpoint. Large fields that few endpoints need are boxed.
pub struct EndpointState {
    /// Shared with a save in progress.
    pub record: Arc<Record>,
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
    pub connections: ProbeConnections,
    /// The form in which it passes its probe. Only the probes change it.
    pub form_search: Arc<Mutex<FormSearch>>,
    /// Whether the last probe failed only after a long wait, as that of a silent host does.
    pub is_probe_slow: bool,
    /// Whether the endpoint had open requests when that happened. A single worker answers no probe while it serves one.
    pub was_busy: bool,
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
    pub superseded: Option<Box<Superseded>>,
    /// When this incarnation last refused a connection.
    pub refused_at: Option<Instant>,
    /// When the verdict last ceased to be [`Verdict::Down`].
    pub down_at: Option<Instant>,
    /// When this incarnation registered, if the balancer saw that and no probe has passed since.
    pub starting_since: Option<Instant>,
    /// Whether a probe of this incarnation has passed. `verdict` may still be that of the previous one.
    pub is_verified: bool,
    /// Describes the last probe if it failed, as the reason for an unconfirmed ready barrier.
    pub probe_failure: Option<(flux_records::Cause, String)>,
    /// Set while the endpoint is draining and keeps its sticky sessions.
    pub sessions: Option<Box<KeptSessions>>,
    /// Set while the endpoint is draining and [admits TCP connections](crate::pool::HeldDrain). It is examined again then.
    pub held_drain_check: Option<Instant>,
    /// Whether it was in service and not known to fail, when the vacancies were last reviewed.
    pub was_serving: bool,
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
            record: Arc::new(record),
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
            connections: ProbeConnections::default(),
            form_search: Arc::default(),
            is_probe_slow: false,
            was_busy: false,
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
            held_drain_check: None,
            was_serving: false,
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
        self.superseded = superseded.map(Box::new);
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
        self.record = Arc::new(record);
        self.expires_at = None;
        self.expired_at = None;
        if is_new_incarnation || self.record.intent != InstanceStatus::Drain {
            self.sessions = None;
        }
        if was_probed || self.record.intent == InstanceStatus::Serve {
            self.endpoint.forget_drain();
            self.held_drain_check = None;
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

    /// Whether the endpoint is health-checked if it is routed: its record is valid and current, and it is in service.
    pub fn is_probed(&self) -> bool {
        self.unusable.is_none() && self.superseded.is_none() && self.record.intent == InstanceStatus::Serve
    }

    /// Whether any request may be sent to the endpoint, even as a fallback or in its drain.
    pub fn takes_requests(&self) -> bool {
        self.is_probed() || self.sessions.is_some() || self.held_drain_check.is_some()
    }

    /// Whether nothing speaks against sending it requests in its drain, in which it is not probed.
    pub fn can_serve(&self) -> bool {
        matches!(self.verdict, Verdict::Up | Verdict::Unproven)
            && self.outlier.ejected_until().is_none()
            && self.superseded.is_none()
    }

    /// Returns two deadlines: the next probe, and the next timer (end of ejection, removal as stale, slow-start step,
    /// return of a superseded record, or check of a drain that still takes requests).
    pub fn due(&self, slow_start: Duration) -> [Option<Instant>; 2] {
        let awaits_probe = self.is_probed() && self.is_routed && self.probe_running.is_none();
        let timers = [
            self.outlier.ejected_until(),
            self.expires_at,
            self.next_ramp(slow_start),
            self.superseded.as_ref().filter(|s| !s.is_duplicate).map(|s| s.until),
            self.sessions.as_ref().map(|sessions| sessions.check_at),
            self.held_drain_check,
        ];
        [awaits_probe.then(|| self.probe_due.max(self.probe_not_before)), timers.into_iter().flatten().min()]
    }

    /// Whether it is [`HealthStatus::Up`](crate::pool::HealthStatus::Up).
    pub fn is_up(&self) -> bool {
        let is_healthy = self.verdict == Verdict::Up && self.outlier.ejected_until().is_none();
        self.is_probed() && is_healthy && !self.record.is_being_checked
    }

    /// Whether it is up and its last probe has passed, so that another one that passes changes nothing.
    pub fn is_settled(&self) -> bool {
        self.is_up() && self.is_verified && self.probe_failure.is_none()
    }

    /// Whether its last probe, if any, has passed, and no connection has been refused since.
    pub fn passes_checks(&self) -> bool {
        matches!(self.verdict, Verdict::Up | Verdict::Unproven) && self.probe_failure.is_none()
    }

    /// Whether the registered process still seems to have the address: it has passed its last probe, or was too busy for it.
    pub fn seems_alive(&self) -> bool {
        self.verdict != Verdict::Down && (self.probe_failure.is_none() || self.was_busy)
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
}
