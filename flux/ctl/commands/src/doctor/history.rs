//! Finds a rollback of the registry, and the balancers that do not follow all that they are sent.

use flux_client::Client;
use flux_client::tables::notices;
use flux_input::command;
use flux_records::{Notice, Topic};

use super::checks::{About, Finding, Observations, Severity};

const GUIDE: &str = "follow /usr/share/doc/flux/docs/guides/vm-snapshots.md";

/// Returns one finding for each text of the nodes' alarms about a rollback.
pub(super) fn judge(cluster: &Observations) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for (member, facts) in cluster.responding().filter(|(_, facts)| facts.is_rolled_back()) {
        let alarm = &facts.status.alarm;
        let message = if facts.status.ready { alarm.clone() } else { format!("node {}: {alarm}", member.id) };
        if findings.iter().all(|finding| finding.message != message) {
            findings.push(Finding {
                check: "rollback",
                about: About::Cluster,
                severity: Severity::Problem,
                message,
                remedy: GUIDE.into(),
            });
        }
    }
    findings
}

/// Returns no finding if the reports cannot be read.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let mut findings = Vec::new();
    let (clusters, protection) = tokio::join!(
        client.reports_on(Topic::OtherClusters, None),
        client.reports_on(Topic::Protection, None)
    );
    for report in [clusters, protection].into_iter().flatten().flatten() {
        let name = report.participant.as_ref().map_or("", |balancer| balancer.name.as_str());
        for notice in notices(&report) {
            if let Notice::OtherCluster { address, cluster_id } = notice {
                findings.push(Finding {
                    check: "balancers", about: About::Cluster,
                    severity: Severity::Warning,
                    message: format!(
                        "the balancer {name} ignores {address}, which belongs to another cluster, {cluster_id}"
                    ),
                    remedy: "if the address is that of a member, repair that node; otherwise remove the address from the \
                             balancer's `serviceRegistryURL`, and upgrade the balancer in place with SIGUSR2"
                        .into(),
                });
            } else if let Notice::KeptRoutes { service } = notice {
                findings.push(Finding {
                    check: "rollback", about: About::Cluster,
                    severity: Severity::Problem,
                    message: format!(
                        "the balancer {name} keeps its own routes of {service}, because the registry's lack their \
                         policy and may have been rolled back"
                    ),
                    remedy: format!(
                        "add the protected routes again with `{set}`; after any change of the routes of {service}, the \
                         balancer serves the registry's",
                        set = command!("registryctl service set {} --add --route ROUTE --policy NAME", service),
                    ),
                });
            } else if let Notice::KeptInternal { service } = notice
                && lacks_internal(client, &service).await
            {
                findings.push(Finding {
                    check: "rollback",
                    about: About::Cluster,
                    severity: Severity::Problem,
                    message: format!(
                        "the balancer {name} keeps {service} internal, but the registry lacks that setting"
                    ),
                    remedy: format!(
                        "run `{set}`, and then `--internal=false` if the service should be public",
                        set = command!("registryctl service set {} --internal --wait", service),
                    ),
                });
            }
        }
    }
    findings
}

/// A balancer may also keep a service internal for an instance's old mark, although the setting is stored again.
async fn lacks_internal(client: &Client, service: &str) -> bool {
    let settings = Box::pin(client.settings()).await;
    settings.is_ok_and(|settings| !settings.value.services.get(service).is_some_and(|of| of.internal))
}
