//! A node's Prometheus metrics. Counters are updated as events occur. Gauges are read from the node at scrape time
//! (`api/scrape.rs`), so they cannot drift. Metric names and labels are a stable API.

pub mod availability;
pub mod keys;
pub mod traffic;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry as Exposition, proto::MetricFamily,
};
use registry_storage::FsyncObserver;

/// Histogram buckets in seconds, from a local round trip to the call timeout.
const SECONDS: [f64; 12] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 4.0];

/// Histogram buckets in seconds for deploy barriers, which can wait for slow requests and slow starts.
const DEPLOY_SECONDS: [f64; 15] =
    [0.001, 0.0025, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 15.0, 30.0, 120.0];

/// A node's metrics.
#[derive(Debug)]
pub struct Metrics {
    exposition: Exposition,
    pub(crate) keys: keys::KeyMetrics,
    /// Completed calls, by operation, protocol (`grpc`, `pipeline`, `rest`, `legacy`) and result (`ok` or an error
    /// code).
    requests: IntCounterVec,
    /// Call duration, by operation and protocol.
    request_duration: HistogramVec,
    /// Heartbeats, by result: `renewed`, `lost`.
    heartbeats: IntCounterVec,
    /// Expired leases.
    expirations: IntCounter,
    /// Leases tracked by this node. 0 unless it is the leader.
    leases: IntGauge,
    /// 1 while the expiry brake delays a mass expiry.
    expiry_brake: IntGauge,
    /// The time from the start of a batch write to the end of its fsync.
    fsync_duration: Histogram,
    /// Read index rounds, by target: `quorum` on the leader, `leader` on other nodes.
    read_rounds: IntCounterVec,
    /// The totals already added to `read_rounds`, in the order of [`NodeGauges::read_rounds`].
    read_rounds_seen: [AtomicU64; 2],
    /// 1 while this node needs operator action.
    alarm: IntGauge,
    /// 1 while that alarm is about a rollback.
    rolled_back: IntGauge,
    /// The catalog's revision.
    revision: IntGauge,
    /// Registered instances.
    instances: IntGauge,
    /// Raft's term.
    term: IntGauge,
    /// 1 for the role that this node has, 0 for the others.
    role: IntGaugeVec,
    /// Log indices: `last`, `committed`, `applied`, `snapshot`, `purged`.
    log_index: IntGaugeVec,
    /// 1 if this node expects to be able to serve linearizable reads.
    ready: IntGauge,
    /// 1 while this node is quarantined and waiting for its peers to repair it.
    quarantined: IntGauge,
    /// Open watch streams and long polls.
    watchers: IntGauge,
    /// Connections, streams (watches and pipelines) and reads refused at a limit, by limit.
    limit_refusals: IntCounterVec,
    /// The estimated memory use of the event history.
    watch_ring_bytes: IntGauge,
    /// The number of times that a change woke a watcher.
    watch_wake_ups: IntCounter,
    /// The total already added to `watch_wake_ups`.
    watch_wake_ups_seen: AtomicU64,
    /// Seconds since the last contact with a leader. 0 on a leader that is in contact with a quorum.
    leader_age: GaugeVec,
    /// Bytes free on the disk of the node's directory.
    disk_free: IntGauge,
    /// 1 while proposals are refused because the disk is nearly full.
    disk_full: IntGauge,
    /// 1 while the disk is too slow for the election timeouts.
    disk_slow: IntGauge,
    /// The age of the pending fsync.
    fsync_age: Gauge,
    /// For how long entries have waited without any being applied.
    stalled: Gauge,
    /// The links to the other members, by state.
    links: IntGaugeVec,
    /// The time from the commit of a revision to a participant's acknowledgement of it.
    acknowledgement_duration: Histogram,
    /// The time from a commit until its barrier holds, by barrier: `ready`, `drained`, `settings`.
    barrier_duration: HistogramVec,
    /// Participants on the roster, by state. 0 unless this node is the leader.
    participants: IntGaugeVec,
    /// Barriers that ended on this node as the leader, by barrier and result.
    barriers: IntCounterVec,
    /// Calls refused by access control, by one of [`DENIAL_REASONS`].
    denied: IntCounterVec,
    /// Calls and watch updates that anonymous grants allowed.
    anonymous_requests: IntCounter,
    /// Audit lines that did not fit in the buffer or could not be written.
    audit_dropped: IntCounter,
    /// Tokens in the catalog.
    tokens: IntGauge,
    /// 1 if this node checks tokens.
    authentication_enabled: IntGauge,
    /// When each certificate in use expires, by certificate: `node`, `ca`, `client_ca`.
    certificate_expiry: IntGaugeVec,
}

impl Metrics {
    /// Creates and registers all metrics.
    pub fn new() -> Self {
        let exposition = Exposition::new();
        #[cfg(target_os = "linux")]
        exposition
            .register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))
            .expect("the process collector is registered once");
        let gauge =
            |name: &str, help: &str| add(&exposition, IntGauge::new(name, help).expect("a valid name"));
        let gauges = |name: &str, help: &str, labels: &[&str]| {
            add(&exposition, IntGaugeVec::new(Opts::new(name, help), labels).expect("valid names"))
        };
        let counters = |name: &str, help: &str, labels: &[&str]| {
            add(&exposition, IntCounterVec::new(Opts::new(name, help), labels).expect("valid names"))
        };
        let seconds = |name: &str, help: &str| HistogramOpts::new(name, help).buckets(SECONDS.into());
        let durations = seconds("registry_request_duration_seconds", "Duration of client calls");
        let fsyncs =
            seconds("registry_storage_barrier_duration_seconds", "Time to make a batch of writes durable");
        let age = GaugeVec::new(
            Opts::new(
                "registry_leader_age_seconds",
                "Seconds since the last contact with a leader; 0 on a leader with a quorum",
            ),
            &[],
        );
        let limit_refusals = counters(
            "registry_limit_refusals_total",
            "Clients that were refused because a limit was reached",
            &["limit"],
        );
        for limit in ["connections", "address_connections", "streams", "cpu"] {
            limit_refusals.with_label_values(&[limit]);
        }
        let deploy_seconds =
            |name: &str, help: &str| HistogramOpts::new(name, help).buckets(DEPLOY_SECONDS.into());
        let acknowledgements = deploy_seconds(
            "registry_acknowledgement_duration_seconds",
            "Time from the commit of a revision to a participant's acknowledgement",
        );
        let barriers = deploy_seconds(
            "registry_barrier_duration_seconds",
            "Time from a commit until its deploy barrier holds",
        );
        let barrier_duration =
            add(&exposition, HistogramVec::new(barriers, &["barrier"]).expect("valid names"));
        let participants = gauges(
            "registry_participants",
            "Participants in deploy barriers, by state; 0 unless this node is the leader",
            &["state"],
        );
        for (barrier, state) in BARRIERS.into_iter().zip(PARTICIPANT_STATES) {
            barrier_duration.with_label_values(&[barrier]);
            participants.with_label_values(&[state]);
        }
        let barriers = counters(
            "registry_barriers_total",
            "Deploy barriers that ended on this node as the leader",
            &["barrier", "result"],
        );
        for barrier in BARRIERS {
            for result in ["confirmed", "timed_out", "budget_not_met", "failed"] {
                barriers.with_label_values(&[barrier, result]);
            }
        }
        let denied =
            counters("registry_denied_requests_total", "Calls refused by access control", &["reason"]);
        for reason in DENIAL_REASONS {
            denied.with_label_values(&[reason]);
        }
        let counter =
            |name: &str, help: &str| add(&exposition, IntCounter::new(name, help).expect("a valid name"));
        Self {
            keys: keys::KeyMetrics::new(gauge, counter),
            barriers,
            denied,
            certificate_expiry: gauges(
                "registry_certificate_expiry_timestamp_seconds",
                "When the certificate in use expires, in Unix seconds",
                &["certificate"],
            ),
            anonymous_requests: counter(
                "registry_anonymous_requests_total",
                "Calls and watch updates that anonymous grants allowed",
            ),
            audit_dropped: counter("registry_audit_dropped_lines_total", "Audit lines that were not written"),
            tokens: gauge("registry_tokens", "Tokens in the catalog, including expired ones"),
            authentication_enabled: gauge("registry_authentication_enabled", "1 if this node checks tokens"),
            acknowledgement_duration: add(
                &exposition,
                Histogram::with_opts(acknowledgements).expect("a valid name"),
            ),
            barrier_duration,
            participants,
            limit_refusals,
            requests: counters(
                "registry_requests_total",
                "Completed client calls",
                &["operation", "protocol", "result"],
            ),
            request_duration: add(
                &exposition,
                HistogramVec::new(durations, &["operation", "protocol"]).expect("valid names"),
            ),
            heartbeats: counters("registry_heartbeats_total", "Heartbeats, by result", &["result"]),
            expirations: add(
                &exposition,
                IntCounter::new("registry_expirations_total", "Expired leases").expect("a valid name"),
            ),
            leases: gauge("registry_leases", "Leases tracked by this node; 0 unless it is the leader"),
            expiry_brake: gauge(
                "registry_expiry_brake",
                "1 while a mass expiry is delayed, or Eureka's self-preservation applies",
            ),
            fsync_duration: add(&exposition, Histogram::with_opts(fsyncs).expect("a valid name")),
            read_rounds: counters(
                "registry_read_rounds_total",
                "Read index rounds; concurrent reads share a round",
                &["asked"],
            ),
            read_rounds_seen: Default::default(),
            watch_wake_ups_seen: AtomicU64::default(),
            alarm: gauge("registry_alarm", "1 while operator action is required: see alarm in /v1/status"),
            rolled_back: gauge(
                "registry_rolled_back",
                "1 while the rollback alarm is raised, or this node keeps lost writes",
            ),
            revision: gauge("registry_revision", "The catalog's revision"),
            instances: gauge("registry_instances", "Registered instances"),
            term: gauge("registry_raft_term", "Raft's term"),
            role: gauges(
                "registry_raft_role",
                "1 for the current Raft role of this node, 0 for the other roles",
                &["role"],
            ),
            log_index: gauges("registry_raft_log_index", "Raft log indices, by position", &["mark"]),
            ready: gauge("registry_ready", "1 if the node serves linearizable reads"),
            quarantined: gauge(
                "registry_quarantined",
                "1 while the node is quarantined and waiting for repair by its peers",
            ),
            watchers: gauge("registry_watchers", "Open watch streams and long polls"),
            watch_ring_bytes: gauge("registry_watch_ring_bytes", "Estimated memory use of the event history"),
            watch_wake_ups: add(
                &exposition,
                IntCounter::new("registry_watch_wakeups_total", "Watcher wake-ups caused by catalog changes")
                    .expect("a valid name"),
            ),
            leader_age: add(&exposition, age.expect("valid names")),
            disk_free: gauge("registry_disk_free_bytes", "Bytes free on the disk of the node's directory"),
            disk_full: gauge(
                "registry_disk_full",
                "1 while writes are refused because the disk is nearly full",
            ),
            disk_slow: gauge("registry_disk_slow", "1 while the disk is too slow for the election timeouts"),
            fsync_age: add(
                &exposition,
                Gauge::new("registry_disk_pending_seconds", "Age of the pending fsync; 0 if there is none")
                    .expect("a valid name"),
            ),
            stalled: add(
                &exposition,
                Gauge::new(
                    "registry_raft_stalled_seconds",
                    "For how long log entries have waited while none was committed or applied",
                )
                .expect("a valid name"),
            ),
            links: gauges(
                "registry_peer_links",
                "Links to the other nodes: good, small_packets or lost",
                &["state"],
            ),
            exposition,
        }
    }

    /// Records a call. All three labels must come from small fixed sets.
    pub fn request(
        &self,
        operation: &'static str,
        protocol: &'static str,
        result: &'static str,
        took: Duration,
    ) {
        self.requests.with_label_values(&[operation, protocol, result]).inc();
        self.request_duration.with_label_values(&[operation, protocol]).observe(took.as_secs_f64());
    }

    /// Records `count` calls of one kind and similar duration, with a single histogram observation.
    pub fn requests(
        &self,
        operation: &'static str,
        protocol: &'static str,
        result: &'static str,
        count: usize,
        took: Duration,
    ) {
        self.requests.with_label_values(&[operation, protocol, result]).inc_by(count as u64);
        self.request_duration.with_label_values(&[operation, protocol]).observe(took.as_secs_f64());
    }

    /// Records heartbeat results.
    pub fn heartbeats(&self, renewed: usize, lost: usize) {
        self.heartbeats.with_label_values(&["renewed"]).inc_by(renewed as u64);
        self.heartbeats.with_label_values(&["lost"]).inc_by(lost as u64);
    }

    /// Records a refusal at the `connections` or `streams` limit and returns the total for that limit.
    pub fn refused(&self, limit: &'static str) -> u64 {
        let refused = self.limit_refusals.with_label_values(&[limit]);
        refused.inc();
        refused.get()
    }

    /// Records expired leases.
    pub fn expired(&self, count: usize) {
        self.expirations.inc_by(count as u64);
    }

    /// Sets the number of leases and whether the expiry brake is engaged.
    pub fn leases(&self, count: usize, braked: bool) {
        self.leases.set(count as i64);
        self.expiry_brake.set(braked.into());
    }

    /// Records the time from a commit to its acknowledgement.
    pub fn acknowledged(&self, took: Duration) {
        self.acknowledgement_duration.observe(took.as_secs_f64());
    }

    /// Records the time from a commit until its barrier held.
    pub fn barrier(&self, barrier: &'static str, took: Duration) {
        self.barrier_duration.with_label_values(&[barrier]).observe(took.as_secs_f64());
    }

    /// Records the end of a barrier.
    pub fn barrier_ended(&self, barrier: &'static str, result: &'static str) {
        self.barriers.with_label_values(&[barrier, result]).inc();
    }

    /// Sets when a certificate expires, as Unix time in seconds. `None` removes its series.
    pub fn certificate_expiry(&self, certificate: &str, seconds: Option<u64>) {
        match seconds {
            Some(seconds) => self.certificate_expiry.with_label_values(&[certificate]).set(seconds as i64),
            None => drop(self.certificate_expiry.remove_label_values(&[certificate])), // it may not exist
        }
    }

    /// Records a call that access control refused.
    pub(crate) fn denied(&self, reason: &'static str) {
        self.denied.with_label_values(&[reason]).inc();
    }

    /// Records a call or watch update that an anonymous grant allowed.
    pub(crate) fn anonymous_request(&self) {
        self.anonymous_requests.inc();
    }

    /// Records audit lines that were not written.
    pub(crate) fn audit_dropped(&self, lines: u64) {
        self.audit_dropped.inc_by(lines);
    }

    /// Sets the numbers of connected, unreachable and lost participants.
    pub fn participants(&self, counts: [usize; 3]) {
        for (state, count) in PARTICIPANT_STATES.into_iter().zip(counts) {
            self.participants.with_label_values(&[state]).set(count as i64);
        }
    }

    /// Updates the metrics from the node's current state before a scrape.
    pub fn note(&self, facts: &NodeGauges) {
        self.revision.set(facts.revision as i64);
        self.instances.set(facts.instances as i64);
        self.keys.note(&facts.keys);
        self.tokens.set(facts.tokens as i64);
        self.authentication_enabled.set(facts.authentication_enabled.into());
        self.term.set(facts.term as i64);
        self.ready.set(facts.ready.into());
        self.quarantined.set(facts.quarantined.into());
        self.alarm.set(facts.alarm.into());
        self.rolled_back.set(facts.rolled_back.into());
        for ((asked, rounds), seen) in facts.read_rounds.into_iter().zip(&self.read_rounds_seen) {
            self.read_rounds.with_label_values(&[asked]).inc_by(new_in(rounds, seen));
        }
        self.watchers.set(facts.watchers as i64);
        self.watch_ring_bytes.set(facts.watch_ring_bytes as i64);
        self.watch_wake_ups.inc_by(new_in(facts.watch_wake_ups, &self.watch_wake_ups_seen));
        self.leader_age.with_label_values::<&str>(&[]).set(facts.leader_age.as_secs_f64());
        self.disk_free.set(facts.disk_free.map_or(i64::MAX, |bytes| bytes as i64));
        self.disk_full.set(facts.disk_full.into());
        self.disk_slow.set(facts.disk_slow.into());
        self.fsync_age.set(facts.fsync_age.as_secs_f64());
        self.stalled.set(facts.stalled_for.as_secs_f64());
        for (state, count) in facts.links {
            self.links.with_label_values(&[state]).set(count as i64);
        }
        for role in ROLES {
            self.role.with_label_values(&[role]).set((role == facts.role).into());
        }
        for (mark, index) in facts.log {
            self.log_index.with_label_values(&[mark]).set(index as i64);
        }
    }

    /// Collects all metrics.
    pub fn gather(&self) -> Vec<MetricFamily> {
        self.exposition.gather()
    }
}

impl FsyncObserver for Metrics {
    fn observe_fsync(&self, took: Duration) {
        self.fsync_duration.observe(took.as_secs_f64());
    }
}

/// Every value of the label `barrier`.
const BARRIERS: [&str; 3] = ["ready", "drained", "settings"];

/// Every value of the label `reason`.
const DENIAL_REASONS: [&str; 5] =
    ["missing_token", "invalid_token", "expired_token", "missing_grant", "not_owner"];

/// Every value of the label `state`.
const PARTICIPANT_STATES: [&str; 3] = ["connected", "unreachable", "lost"];

/// Every value of the label `role`.
pub const ROLES: [&str; 4] = ["leader", "follower", "learner", "candidate"];

/// A node's state at scrape time.
#[derive(Debug)]
pub struct NodeGauges {
    /// The state of the key-value store.
    pub keys: keys::KeyUsage,
    /// The catalog's revision.
    pub revision: u64,
    /// Registered instances.
    pub instances: usize,
    /// Raft's term.
    pub term: u64,
    /// One of [`ROLES`].
    pub role: &'static str,
    /// Log indices with their label values.
    pub log: [(&'static str, u64); 5],
    /// Whether the node expects to be able to serve linearizable reads.
    pub ready: bool,
    /// Whether the node is quarantined and waiting for its peers to repair it.
    pub quarantined: bool,
    /// Whether the node needs operator action.
    pub alarm: bool,
    /// Whether the cluster's rollback alarm is raised, or the node keeps writes that the cluster has lost.
    pub rolled_back: bool,
    /// Read index rounds since startup, by target.
    pub read_rounds: [(&'static str, u64); 2],
    /// Open watch streams and long polls.
    pub watchers: usize,
    /// The estimated memory use of the event history.
    pub watch_ring_bytes: usize,
    /// The number of times since startup that a change woke a watcher.
    pub watch_wake_ups: u64,
    /// The time since the last contact with a leader.
    pub leader_age: Duration,
    /// Free disk space in bytes, or `None` if it is unlimited.
    pub disk_free: Option<u64>,
    /// Whether proposals are refused because the disk is nearly full.
    pub disk_full: bool,
    /// Whether the disk is too slow for the election timeouts.
    pub disk_slow: bool,
    /// The age of the pending fsync.
    pub fsync_age: Duration,
    /// For how long entries have waited without any being applied.
    pub stalled_for: Duration,
    /// The number of links to other members, by state.
    pub links: [(&'static str, usize); 3],
    /// Tokens in the catalog.
    pub tokens: usize,
    /// Whether the node checks tokens.
    pub authentication_enabled: bool,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the increase of a monotonic `number` since `seen`. Concurrent scrapes count each increase once.
fn new_in(number: u64, seen: &AtomicU64) -> u64 {
    number.saturating_sub(seen.fetch_max(number, Ordering::Relaxed))
}

fn add<C: prometheus::core::Collector + Clone + 'static>(exposition: &Exposition, collector: C) -> C {
    exposition.register(Box::new(collector.clone())).expect("every name is registered once");
    collector
}

#[cfg(test)]
mod tests;
