//! Finds the keys of `balancer.yaml` that differ between the hosts that serve visitors.
//!
//! Balancers that were set up by hand are not compared, because they may have different jobs.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::tables::notices;
use flux_records::{Notice, Topic};
use flux_session::Session;
use flux_session::registry::host_list::{fetch_brief, has_role};
use proto::registry::v1::participant::State;

use super::checks::{About, Finding, Severity};

const REMEDY: &str = "unless that is intended, make the key equal in /etc/flux/balancer.yaml on these hosts, because a visitor \
                      may reach any of them";

/// Returns no finding if the reports cannot be read.
pub(super) async fn examine(session: &Session<'_>) -> Vec<Finding> {
    let (Ok(hosts), Ok(reports)) =
        tokio::join!(fetch_brief(session), Box::pin(session.client.reports_on(Topic::Settings, None)))
    else {
        return Vec::new();
    };
    let mut digests: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
    for report in &reports {
        let Some(balancer) = report.participant.as_ref().filter(|it| it.state() == State::Connected) else {
            continue;
        };
        let is_public = hosts.iter().any(|host| host.name == balancer.name && has_role(host, "balancer"));
        for notice in notices(report).filter(|_| is_public) {
            let Notice::Setting { key, digest } = notice else { continue };
            digests.entry(&balancer.name).or_default().insert(key, digest);
        }
    }
    let finding = |key: &String| {
        let mut variants: BTreeMap<Option<&String>, Vec<&str>> = BTreeMap::new();
        for (host, own) in &digests {
            variants.entry(own.get(key)).or_default().push(host);
        }
        let mut groups = Vec::from_iter(variants.into_values());
        groups.sort_by_key(|hosts| (hosts.len(), hosts[0]));
        let groups = Vec::from_iter(groups.iter().map(|hosts| hosts.join(", ")));
        (groups.len() > 1).then(|| Finding {
            check: "balancers",
            about: About::Cluster,
            severity: Severity::Warning,
            message: format!(
                "`{key}` in balancer.yaml has one value on {}",
                groups.join(", and another on ")
            ),
            remedy: REMEDY.to_owned(),
        })
    };
    BTreeSet::from_iter(digests.values().flat_map(BTreeMap::keys)).into_iter().filter_map(finding).collect()
}
