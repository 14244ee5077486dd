//! The instances that balancers serve although their leases have expired. `instances` and `doctor` show them.

use std::collections::BTreeMap;
use std::time::Duration;

use flux_client::Client;
use flux_client::internal::within;
use flux_client::tables::notices;
use flux_records::{ExpiredInstance, Notice, Topic};
use flux_session::output::table;
use proto::registry::v1::participant::State;
use serde::Serialize;

/// The lists are useful without these instances, so they do not wait longer for the leader.
const TIMEOUT: Duration = Duration::from_secs(3);

/// An expired instance, and the names of the balancers that serve it.
#[derive(Serialize)]
pub(crate) struct Served {
    #[serde(flatten)]
    pub instance: ExpiredInstance,
    pub balancers: Vec<String>,
}

/// Lists those of one service or of all, by id. Returns none without a leader.
pub(crate) async fn read(client: &Client, service: Option<&str>) -> Vec<Served> {
    let call = Box::pin(client.reports_on(Topic::Traffic, service));
    let Some(Ok(reports)) = within(client, TIMEOUT, call).await else { return Vec::new() };
    let mut all = BTreeMap::new();
    for report in &reports {
        let Some(balancer) = report.participant.as_ref().filter(|it| it.state() != State::Lost) else {
            continue;
        };
        for notice in notices(report) {
            let Notice::Expired(instance) = notice else { continue };
            let served = all.entry(instance.id.clone()).or_insert(Served { instance, balancers: Vec::new() });
            served.balancers.push(balancer.name.clone());
        }
    }
    all.into_values().collect()
}

pub(crate) fn to_table(all: &[Served]) -> String {
    let row = |Served { instance, balancers }: &Served| {
        let ExpiredInstance { id, service, url, version, .. } = instance.clone();
        vec![id, service, "expired, serving".to_owned(), url, version, balancers.join(", ")]
    };
    table(&["ID", "SERVICE", "STATUS", "URL", "VERSION", "BALANCERS"], all.iter().map(row).collect())
}
