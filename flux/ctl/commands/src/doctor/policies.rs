//! Finds the access policies that differ between balancers.

use std::collections::BTreeMap;

use flux_client::Client;
use flux_client::tables::notices;
use flux_records::{Notice, Topic};

use super::checks::{About, Finding, Severity};

const REMEDY: &str = "compare `policies` in their balancer.yaml and the users in its password files, and reload the \
                      balancers that you correct";

/// Returns no finding if the reports cannot be read. The check of the routes names a policy that a balancer lacks.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let Ok(reports) = client.reports_on(Topic::Policies, None).await else {
        return Vec::new();
    };
    // The names of the balancers, by policy and by its digest.
    let mut policies: BTreeMap<String, BTreeMap<String, Vec<&str>>> = BTreeMap::new();
    for report in &reports {
        let Some(balancer) = &report.participant else { continue };
        for notice in notices(report) {
            let Notice::Policy { name, digest } = notice else { continue };
            policies.entry(name).or_default().entry(digest).or_default().push(&balancer.name);
        }
    }
    let finding = |(name, variants): (String, BTreeMap<String, Vec<&str>>)| {
        let groups: Vec<String> = variants.values().map(|names| names.join(", ")).collect();
        let message = format!("the policy {name} admits other clients at {}", groups.join(" than at "));
        Finding {
            check: "policies",
            about: About::Cluster,
            severity: Severity::Warning,
            message,
            remedy: REMEDY.to_owned(),
        }
    };
    policies.into_iter().filter(|(_, variants)| variants.len() > 1).map(finding).collect()
}
