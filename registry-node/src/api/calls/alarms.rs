//! The `Alarms` service.

use proto::registry::v1 as pb;
use registry_core::registry::Error;

use super::client::Client;
use crate::api::convert::header;

pub async fn clear_alarm(_: pb::ClearAlarmRequest, client: Client) -> Result<pb::ClearAlarmResponse, Error> {
    let answer = client.registry.clear_alarm(client.caller(String::new(), String::new())?).await?;
    let mut response = pb::ClearAlarmResponse::default();
    (response.header, response.found) = (Some(header(&answer.header)), answer.value);
    Ok(response)
}
