//! Finds the balancers that cannot open the cluster's certificates.

use flux_client::Client;
use flux_session::registry::seal_keys::SealKeys;

use super::checks::{About, Finding, Severity};

const REMEDY: &str = "copy the file of acme.sealKeyFile to it from a balancer that works; if the key is lost, run \
                      `registryctl certs renew --all`";

/// Returns no finding if the client may not read the certificates.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let Ok(keys) = SealKeys::read(client).await else { return Vec::new() };
    let finding = |(name, ids): &(String, Vec<String>)| {
        let message = format!("the balancer {name} {}", keys.flaw(ids)?);
        Some(Finding {
            check: "acme",
            about: About::Cluster,
            severity: Severity::Problem,
            message,
            remedy: REMEDY.to_owned(),
        })
    };
    keys.balancers.iter().filter_map(finding).collect()
}
