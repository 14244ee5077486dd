//! The `Hosts` service: hosts, their invitations and the tokens of their services.

use proto::registry::v1 as pb;
use registry_core::registry::{Answer, Error};

use super::client::Client;
use crate::api::convert::header;

/// Puts the header of an [`Answer`] into its message.
macro_rules! with_header {
    ($answer:expr) => {{
        let Answer { header: own, mut value } = $answer;
        value.header = Some(header(&own));
        value
    }};
}

pub async fn list_hosts(
    request: pb::ListHostsRequest,
    client: Client,
) -> Result<pb::ListHostsResponse, Error> {
    let registry = &client.registry;
    let mut list =
        with_header!(if request.brief { registry.brief_hosts().await? } else { registry.hosts().await? });
    if request.states {
        list.states = Box::pin(registry.host_states()).await?;
    }
    Ok(list)
}

pub async fn remove_host(
    request: pb::RemoveHostRequest,
    client: Client,
) -> Result<pb::RemoveHostResponse, Error> {
    let caller = client.caller(request.by, request.why)?;
    Ok(with_header!(client.registry.remove_host(&request.name, request.keep_invitations, caller).await?))
}

pub async fn create_invitation(
    request: pb::CreateInvitationRequest,
    client: Client,
) -> Result<pb::CreateInvitationResponse, Error> {
    let caller = client.caller(request.by.clone(), request.why.clone())?;
    Ok(with_header!(client.registry.create_invitation(&request, caller).await?))
}

pub async fn revoke_invitation(
    request: pb::RevokeInvitationRequest,
    client: Client,
) -> Result<pb::RevokeInvitationResponse, Error> {
    let caller = client.caller(request.by, request.why)?;
    Ok(with_header!(client.registry.revoke_invitation(&request.id, caller).await?))
}

pub async fn add_service_token(
    request: pb::AddServiceTokenRequest,
    client: Client,
) -> Result<pb::AddServiceTokenResponse, Error> {
    let caller = client.caller(String::new(), String::new())?;
    Ok(with_header!(client.registry.add_service_token(&request, caller).await?))
}

pub async fn revoke_service_tokens(
    request: pb::RevokeServiceTokensRequest,
    client: Client,
) -> Result<pb::RevokeServiceTokensResponse, Error> {
    let caller = client.caller(String::new(), String::new())?;
    Ok(with_header!(client.registry.revoke_service_tokens(&request, caller).await?))
}
