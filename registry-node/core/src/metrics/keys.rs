//! The metrics of keys, sessions and locks.

use prometheus::{IntCounter, IntGauge};
use registry_catalog::keys::Keys;

/// The name and the help of each gauge, in the order of [`KeyUsage`].
const GAUGES: [(&str, &str); 8] = [
    ("registry_keys", "Keys in the key-value store"),
    ("registry_key_store_bytes", "The size of the key-value store"),
    ("registry_key_store_limit_bytes", "This node's limit for the size of the key-value store"),
    ("registry_key_revision", "The revision of the key-value store"),
    ("registry_sessions", "Sessions that can hold locks"),
    ("registry_locks", "Keys that a session holds"),
    ("registry_lock_waiters", "Places in the queues of locks"),
    ("registry_lock_recovery_wait", "1 while no lock is granted after a rebuild or a recovery"),
];

/// The values of the gauges at scrape time.
#[derive(Debug, Default)]
pub struct KeyUsage([u64; GAUGES.len()]);

impl KeyUsage {
    pub(crate) fn of(keys: &Keys, bytes_max: u64) -> KeyUsage {
        KeyUsage([
            keys.len() as u64,
            keys.bytes(),
            bytes_max,
            keys.revision(),
            keys.session_count() as u64,
            keys.lock_count() as u64,
            keys.waiter_count() as u64,
            keys.recovery_wait().is_some().into(),
        ])
    }
}

#[derive(Debug)]
pub(crate) struct KeyMetrics {
    gauges: [IntGauge; GAUGES.len()],
    expirations: IntCounter,
}

impl KeyMetrics {
    /// Takes the functions that register a metric with a name and a help.
    pub fn new(gauge: impl Fn(&str, &str) -> IntGauge, counter: impl Fn(&str, &str) -> IntCounter) -> Self {
        let expirations =
            counter("registry_session_expirations_total", "Sessions that this node expired as the leader");
        Self { gauges: GAUGES.map(|(name, help)| gauge(name, help)), expirations }
    }

    pub fn note(&self, usage: &KeyUsage) {
        self.gauges.iter().zip(usage.0).for_each(|(gauge, value)| gauge.set(value as i64));
    }

    pub fn session_expired(&self) {
        self.expirations.inc();
    }
}
