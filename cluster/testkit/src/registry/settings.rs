//! The fake registry's `Settings` service. It exists only once a test has set a deploy, so other tests use the older calls.

use proto::registry::v1 as wire;
use tonic::{Request, Status};

use super::node::{Answer, Node};

#[tonic::async_trait]
impl wire::settings_server::Settings for Node {
    async fn list_settings(
        &self,
        _: Request<wire::ListSettingsRequest>,
    ) -> Answer<wire::ListSettingsResponse> {
        let mut response = wire::ListSettingsResponse::default();
        response.header = self.header();
        let roster = self.catalog.deploys().roster();
        response.settings.push(roster.deploy.clone().ok_or_else(|| Status::unimplemented(""))?);
        response.settings_revision = roster.traffic.len() as u64;
        Ok(response.into())
    }

    async fn get_settings(&self, _: Request<wire::GetSettingsRequest>) -> Answer<wire::SettingsResponse> {
        Err(Status::unimplemented("not supported by the fake"))
    }

    async fn update_settings(
        &self,
        _: Request<wire::UpdateSettingsRequest>,
    ) -> Answer<wire::SettingsResponse> {
        Err(Status::unimplemented("not supported by the fake"))
    }
}
