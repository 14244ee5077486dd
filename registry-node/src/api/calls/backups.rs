//! The `Backups` service: the key and the results of the hosts' backups.

use proto::registry::v1 as pb;
use registry_core::registry::{Answer, Error};

use super::client::Client;
use crate::api::convert::header;

pub async fn report_backup(
    request: pb::ReportBackupRequest,
    client: Client,
) -> Result<pb::ReportBackupResponse, Error> {
    let caller = client.caller(String::new(), String::new())?;
    let Answer { header: own, mut value } = client.registry.report_backup(&request, caller).await?;
    value.header = Some(header(&own));
    Ok(value)
}
