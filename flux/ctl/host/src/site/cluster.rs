//! What the registry and the hosts have of a site, and the connections to those hosts.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::{Deploy, DeployPhase, Placement, RouteInfo, ServiceDeploys, ServiceSettings};
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use futures_util::future::try_join_all;
use proto::registry::v1 as wire;
use wire::host_status::State;

use crate::installed::Installed;
use crate::remote::protocol::Request;
use crate::remote::ssh::{self, Connection, Scope};

/// The start of the key that marks a service as one that `apply` has created.
pub(super) const LABEL_PREFIX: &str = "flux/apply/services/";

/// A host that is neither down nor off.
pub(super) struct Host {
    pub record: wire::Host,
    pub is_drained: bool,
    pub connection: Connection,
    pub services: BTreeMap<String, Installed>,
}

pub(super) struct Cluster {
    /// Every host.
    pub records: Vec<wire::Host>,
    pub hosts: Vec<Host>,
    /// The services that `apply` has created.
    pub labelled: BTreeSet<String>,
    deploys: Vec<ServiceDeploys>,
    placements: Vec<Placement>,
    settings: BTreeMap<String, ServiceSettings>,
    /// The stored ones.
    pub routes: Vec<RouteInfo>,
}

impl Cluster {
    /// Connects to the hosts, and names those that it skips.
    pub async fn read(session: &Session<'_>) -> Result<Cluster, CliError> {
        let client = &session.client;
        let (records, deploys, placements, settings, routes, labels) = tokio::try_join!(
            host_list::fetch_brief(session),
            Box::pin(client.deploys(None)),
            Box::pin(client.placements(None)),
            Box::pin(client.settings()),
            Box::pin(client.routes(None)),
            Box::pin(async { client.keys().list_without_values(LABEL_PREFIX).await }),
        )
        .map_err(|error| CliError::call("cannot read the site from the registry", error))?;
        let (states, mut hosts) = (host_list::states(session).await, Vec::new());
        for record in &records {
            let state = states.iter().find(|status| status.name == record.name).map(wire::HostStatus::state);
            let absence = match state {
                Some(State::Down) => "down",
                Some(State::Off) => "drained and off",
                _ => {
                    let connection = Box::pin(ssh::connect(session, record, Scope::Site)).await?;
                    let is_drained = state == Some(State::Drained);
                    hosts.push(Host {
                        record: record.clone(),
                        is_drained,
                        connection,
                        services: BTreeMap::new(),
                    });
                    continue;
                }
            };
            session.log(&format!(
                "warning: skipping {}, which is {absence}; repeat the command once it is back",
                record.name
            ));
        }
        try_join_all(hosts.iter_mut().map(async |host| {
            host.services = host.connection.ask(session, &Request::ListServices).await?;
            Ok::<(), CliError>(())
        }))
        .await?;
        let labelled = labels.value.iter().filter_map(|entry| entry.key.strip_prefix(LABEL_PREFIX));
        Ok(Cluster {
            records,
            hosts,
            labelled: labelled.map(str::to_owned).collect(),
            deploys: deploys.value,
            placements: placements.value,
            settings: settings.value.services,
            routes: routes.value.routes.into_iter().filter(|route| !route.definition.is_empty()).collect(),
        })
    }

    pub async fn close(mut self, session: &Session<'_>) {
        futures_util::future::join_all(self.hosts.iter_mut().map(|host| host.connection.close(session)))
            .await;
    }

    /// Returns the service as the host has it on which it was changed last. Other hosts may have missed that change.
    pub fn latest(&self, service: &str) -> Option<&Installed> {
        self.hosts
            .iter()
            .filter_map(|host| host.services.get(service))
            .max_by_key(|found| found.changed_at_ms)
    }

    /// Iterates over all hosts that have `service`, including those that are down.
    pub fn records_with<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a wire::Host> {
        self.records.iter().filter(move |record| record.installed.iter().any(|name| name == service))
    }

    pub fn settings_of(&self, service: &str) -> ServiceSettings {
        self.settings.get(service).cloned().unwrap_or_default()
    }

    pub fn routes_of(&self, service: &str) -> Vec<&RouteInfo> {
        self.routes.iter().filter(|route| route.service == service).collect()
    }

    fn deploys_of(&self, service: &str) -> Option<&ServiceDeploys> {
        self.deploys.iter().find(|found| found.service == service)
    }

    pub fn recorded_version(&self, service: &str) -> Option<&str> {
        Some(self.deploys_of(service)?.current_version.as_str()).filter(|version| !version.is_empty())
    }

    pub fn previous_version(&self, service: &str) -> Option<&str> {
        Some(self.deploys_of(service)?.previous_version.as_str()).filter(|version| !version.is_empty())
    }

    /// Returns the version of an installed service.
    pub fn running_version(&self, service: &str) -> Option<&str> {
        let installed = self.latest(service)?;
        self.recorded_version(service).filter(|_| installed.follows).or(installed.first_version())
    }

    /// Iterates over the versions that have served before the present one, from the latest.
    pub fn earlier_versions(&self, service: &str) -> impl Iterator<Item = &str> {
        let deploys = self.deploys_of(service).into_iter().flat_map(|found| &found.deploys);
        self.previous_version(service).into_iter().chain(deploys.map(|deploy| deploy.from_version.as_str()))
    }

    pub fn running_deploy(&self, service: &str) -> Option<&Deploy> {
        self.deploys_of(service)?.deploys.iter().find(|deploy| deploy.phase != DeployPhase::Done)
    }

    /// Returns whether `host` has a ready copy of that version.
    pub fn serves(&self, host: &Host, service: &str, version: &str) -> bool {
        self.placements.iter().any(|placement| {
            (&*placement.service, &placement.host, &*placement.version)
                == (service, &host.record.address, version)
                && placement.ready > 0
        })
    }
}
