//! Reports expired certificate files to the registry, where `registryctl doctor` finds them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use flux_records::{Notice, Topic};

use crate::net::listeners::Listeners;

/// How often the files' dates are compared with the time.
pub const INTERVAL: Duration = Duration::from_secs(10);

pub fn expired(listeners: &Listeners) -> Vec<Notice> {
    let expired = listeners.certificates().into_iter().flat_map(|set| set.expired(SystemTime::now()));
    expired.map(|(host, reason)| Notice::ExpiredFile { host, reason }).collect()
}

/// Keeps the report of a balancer without `acme` current. Never returns.
pub async fn report_expired_files(listeners: Arc<Listeners>, participant: flux_client::Participant) {
    loop {
        let notices = expired(&listeners);
        participant.report(|report| report.set_notices(Topic::Certificates, notices));
        tokio::time::sleep(INTERVAL).await;
    }
}
