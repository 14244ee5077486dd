//! The fake registry's calls for the roster, the settings, the barriers and the supervisors. Its barriers wait for no one.

use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep};

use super::node::{Answer, Node, gone, refused};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long the call of a supervisor is held if it has the current assignment.
const FOLLOW_HOLD: Duration = Duration::from_secs(1);

impl Node {
    pub(super) async fn join(self, request: wire::JoinRequest) -> Answer<wire::JoinResponse> {
        self.catalog.deploys().roster().name = Some(request.name);
        Ok(wire::JoinResponse { header: self.header() }.into())
    }

    pub(super) async fn leave(self, _: wire::LeaveRequest) -> Answer<wire::LeaveResponse> {
        let found = self.catalog.deploys().roster().name.take().is_some();
        Ok(wire::LeaveResponse { header: self.header(), found }.into())
    }

    pub(super) async fn acknowledge(
        self,
        request: wire::AcknowledgeRequest,
    ) -> Answer<wire::AcknowledgeResponse> {
        self.catalog.deploys().roster().acknowledge(request);
        let result = wire::acknowledge_response::Result::Accepted.into();
        Ok(wire::AcknowledgeResponse { header: self.header(), result }.into())
    }

    pub(super) async fn list_settings(
        self,
        request: wire::ListSettingsRequest,
    ) -> Answer<wire::ListSettingsResponse> {
        let changes = || self.catalog.deploys().roster().settings.clone();
        let end = Instant::now() + Duration::from_millis(request.wait_ms.into());
        while changes().len() as u64 == request.after_revision && Instant::now() < end {
            sleep(POLL_INTERVAL).await;
        }
        let mut changes = changes();
        let mut response = wire::ListSettingsResponse {
            header: self.header(),
            settings_revision: changes.len() as u64,
            ..Default::default()
        };
        response.settings.extend(changes.pop());
        Ok(response.into())
    }

    pub(super) async fn wait_ready(self, request: wire::WaitReadyRequest) -> Answer<wire::BarrierResponse> {
        self.registered(&request.id, request.reg_rev)?;
        Ok(self.confirmation().into())
    }

    pub(super) async fn retire(self, request: wire::RetireRequest) -> Answer<wire::BarrierResponse> {
        let draining = wire::instance::Status::Draining;
        if self.registered(&request.id, request.reg_rev)?.status() != draining {
            let status = draining.into();
            self.catalog.set_status(&wire::SetStatusRequest { id: request.id, status, ..Default::default() });
        }
        Ok(self.confirmation().into())
    }

    /// Records no version, and gives no orders.
    pub(super) async fn follow(self, request: wire::FollowRequest) -> Answer<wire::FollowResponse> {
        if self.settings().denies_supervisors {
            return Err(refused(tonic::Code::PermissionDenied, "PERMISSION_DENIED", "no grant"));
        }
        let mut response = wire::FollowResponse::default();
        response.orders.get_or_insert_default();
        if request.known_revision == response.revision {
            sleep(FOLLOW_HOLD).await;
        }
        response.header = self.header();
        Ok(response.into())
    }

    /// Returns the instance `id` if it still has the registration `reg_rev`.
    fn registered(&self, id: &str, reg_rev: u64) -> Result<wire::Instance, tonic::Status> {
        self.enter()?;
        let instance = self.catalog.lock().instances.get(id).cloned().ok_or_else(|| gone(id))?;
        if reg_rev != 0 && instance.reg_rev != reg_rev {
            return Err(refused(tonic::Code::FailedPrecondition, "SUPERSEDED", "superseded"));
        }
        Ok(instance)
    }

    fn confirmation(&self) -> wire::BarrierResponse {
        let lost = self.settings().lost_balancer.map(|name| wire::Unconfirmed { name, ..Default::default() });
        wire::BarrierResponse {
            header: self.header(),
            outcome: wire::barrier_response::Outcome::Confirmed.into(),
            lost: Vec::from_iter(lost),
            ..Default::default()
        }
    }
}
