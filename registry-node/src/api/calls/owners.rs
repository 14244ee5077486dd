//! The `Owners` service.

use proto::registry::v1 as pb;
use registry_catalog::InstanceId;
use registry_core::registry::Error;

use super::{client::Client, deploys::await_drain};
use crate::api::convert::{barriers::deadline, reg_rev};

pub async fn retire(request: pb::RetireRequest, client: Client) -> Result<pb::BarrierResponse, Error> {
    let id = InstanceId::new(request.id)?;
    let timeout = deadline(request.deadline_ms)?;
    let caller = client.caller(request.by, request.why)?;
    await_drain(&client, client.registry.retire(id, reg_rev(request.reg_rev), request.force, timeout, caller))
        .await
}
