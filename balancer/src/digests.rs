//! Reports a digest of each policy and each shared setting to the registry, so that `registryctl doctor` can compare the balancers.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use flux_records::{Notice, Topic};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use crate::cidr::AddressRange;
use crate::config::Config;
use crate::policy::{BasicAuth, Policy};
use crate::table::Table;

/// How soon a reload or a changed password file is reported.
const INTERVAL: Duration = Duration::from_secs(2);
/// The most policies that are reported, in name order.
const POLICIES_MAX: usize = 256;

/// Keeps the report current. Never returns.
pub async fn report(
    table: Arc<ArcSwap<Table>>,
    config: watch::Receiver<Arc<Config>>,
    participant: flux_client::Participant,
) {
    loop {
        let routes = table.load().routes.clone();
        let policies = routes.policies().iter().take(POLICIES_MAX);
        let digests: Vec<_> = policies.map(|policy| (policy.name.to_string(), digest(policy))).collect();
        drop(routes);
        let settings = config.borrow().digests.clone();
        participant.report(|report| {
            report.set_notices(
                Topic::Settings,
                settings
                    .iter()
                    .map(|(key, digest)| Notice::Setting { key: key.to_string(), digest: digest.clone() }),
            );
            report.set_notices(
                Topic::Policies,
                digests.into_iter().map(|(name, digest)| Notice::Policy { name, digest }),
            );
        });
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Hashes what decides who is admitted. It omits the passwords, whose hashes differ if each host made its own file.
fn digest(policy: &Policy) -> String {
    let sorted = |ranges: &[AddressRange]| {
        let mut ranges: Vec<String> = ranges.iter().map(ToString::to_string).collect();
        ranges.sort();
        ranges.join(" ")
    };
    let users = |basic: &BasicAuth| basic.users.current().map(|users| users.names()).unwrap_or_default();
    let parts = serde_json::json!([
        policy.allow.as_deref().map(sorted),
        sorted(&policy.deny),
        policy.satisfy_any,
        policy.basic_auth.as_ref().map(users),
        policy.forward_auth.as_ref().map(|auth| format!("{} {}", auth.service, auth.path)),
    ]);
    let hash = Sha256::digest(parts.to_string());
    format!("{:016x}", u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes")))
}
