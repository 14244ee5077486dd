//! Keeps the listeners of the internal services' TCP ports in step with their settings, and reports those that cannot open.

use std::collections::BTreeMap;
use std::sync::Arc;

use flux_records::{Notice, Topic};
use tracing::warn;

use super::Control;

/// Makes these services, and no others, have a port. The argument before them is the cluster's id. It returns why a service's
/// port is not open, or `None` if the listeners cannot change now.
pub type OpenPorts = Box<dyn Fn(&str, &[(Arc<str>, u16)]) -> Option<PortFailures> + Send + Sync>;

/// A reason for each service.
pub type PortFailures = BTreeMap<Arc<str>, String>;

impl Control {
    /// Reports the deploys in which this balancer sees connections instead of requests.
    pub(super) fn report_tcp_deploys(&self) {
        let routes = self.table.load().routes.clone();
        let services = self.state.deploys().keys().filter(|service| routes.is_tcp_service(service));
        let notices = services.map(|service| Notice::TcpDeploy { service: service.clone() });
        self.participant.report(|report| report.set_notices(Topic::TcpDeploys, notices));
    }

    /// Opens and closes ports for the published routes. It also tries again those that have failed.
    pub(super) fn update_tcp_ports(&mut self) {
        // Without settings, the ports that an upgrade has passed on would be closed.
        if !self.internal.has_settings() && self.internal.calls().is_empty() {
            return;
        }
        let routes = self.table.load().routes.clone();
        let with_port = routes.internal_services().filter(|(_, calls)| calls.tcp_port > 0);
        let wanted: Vec<_> = with_port.map(|(service, calls)| (service.clone(), calls.tcp_port)).collect();
        let cluster_id = self.position.as_ref().map_or("", |position| &position.cluster_id);
        let Some(failures) = (self.open_ports)(cluster_id, &wanted) else { return };
        if failures == self.port_failures {
            return;
        }
        for (service, reason) in &failures {
            if self.port_failures.get(service) != Some(reason) {
                warn!(%service, reason, "cannot open the TCP port of a service");
            }
        }
        let notices = failures.iter().map(|(service, reason)| Notice::ClosedPort {
            service: service.to_string(),
            reason: reason.clone(),
        });
        self.participant.report(|report| report.set_notices(Topic::ClosedPorts, notices));
        self.port_failures = failures;
    }
}
