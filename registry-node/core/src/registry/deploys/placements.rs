//! Lists and ends placements, on any node. The leader adds them when it hears from a supervisor.

use std::time::Duration;

use flux_records::{Placement, PlacementRow};
use registry_catalog::{
    Role, ServiceName,
    tables::{RowWrite, Table},
};

use crate::{
    access::Need,
    leader::{DeployCall, DeployResponse},
    registry::{Answer, Caller, Error, Registry, unexpected},
};

impl Registry {
    /// Lists a page of the readable placements after the key `after`. Also returns the key to go on from, which is empty
    /// at the end.
    pub async fn list_placements(
        &self,
        service: Option<ServiceName>,
        mut after: String,
    ) -> Result<Answer<(Vec<Placement>, String)>, Error> {
        let core = self.authorize("list_placements", Need::read(service.as_ref()))?;
        let last_key = |page: &[Placement]| page.last().map(|it| PlacementRow::key(&it.service, &it.host));
        loop {
            let call = DeployCall::Placements { service: service.clone(), after };
            let (revision, DeployResponse::Placements { mut page, more }) =
                core.ask_engine(call, Duration::ZERO, &mut false).await?
            else {
                return Err(unexpected());
            };
            after = last_key(&page).unwrap_or_default();
            // The key that is returned must not name a service that the caller cannot read.
            page.retain(|it| self.may_read_row(Table::Placements, &it.service));
            if !more || !page.is_empty() {
                let next = last_key(&page).filter(|_| more).unwrap_or_default();
                return Ok(core.answer_at(revision, (page, next)));
            }
        }
    }

    /// Ends a placement, and returns whether it existed.
    pub async fn remove_placement(
        &self,
        service: &ServiceName,
        host: &str,
        caller: Caller,
    ) -> Result<Answer<bool>, Error> {
        let core =
            self.authorize("remove_placement", Need::OneOf(&[Role::Register, Role::Operate], Some(service)))?;
        let key = PlacementRow::key(service.as_str(), host);
        let found = core.read_fresh(|catalog| catalog.table(Table::Placements).get(&key).is_some()).await?;
        if found.value {
            let (writes, caller) = (vec![RowWrite::delete(key)], Caller { repeats: true, ..caller });
            self.write_rows(core, "remove_placement", Table::Placements, writes, caller).await?;
        }
        Ok(found)
    }
}
