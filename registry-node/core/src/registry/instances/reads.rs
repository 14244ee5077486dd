//! Catalog queries at the current and past revisions. Each returns only the services that the caller may read.

use std::sync::Arc;

use registry_catalog::{Catalog, Event, InstanceId, Record, Role, ServiceName, ServiceSummary};

use crate::{
    access::Need,
    registry::{Answer, Consistency, Core, Error, Registry},
    watch::InstanceHistory,
};

impl Registry {
    /// Lists the instances of one or all services, sorted by ID.
    pub async fn list(
        &self,
        service: Option<ServiceName>,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        let core = self.begin_read("list", service.as_ref(), consistency, min_revision).await?;
        let Answer { header, value } = core.read(|catalog| catalog.list(service.as_ref()));
        Ok(Answer { header, value: if service.is_some() { value } else { self.readable(value) } })
    }

    /// Lists the instances of one or all services at `revision`, sorted by ID.
    pub async fn list_at(
        &self,
        service: Option<ServiceName>,
        revision: u64,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        let core = self.begin_read("list", service.as_ref(), Consistency::Linearizable, 0).await?;
        let now = core.watchable.revision();
        if revision > now {
            let why = format!("is {revision}: the catalog is at revision {now}");
            return Err(Error::Invalid { field: "at_revision".into(), why });
        }
        let watchable = core.watchable.clone();
        match core.run_blocking(move || watchable.at(service.as_ref(), revision)).await? {
            Ok(records) => Ok(core.answer_at(revision, self.readable(records))),
            Err(oldest) => Err(Error::Compacted { asked: revision, oldest }),
        }
    }

    /// Returns up to `limit` of the latest events of an instance from this node's history. It omits the time during
    /// which the id belonged to a service that the caller may not read.
    pub async fn history(
        &self,
        id: InstanceId,
        limit: usize,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<InstanceHistory>, Error> {
        let core = self.begin_read("history", None, consistency, min_revision).await?;
        let (watchable, grants) = (core.watchable.clone(), self.identity().grants().clone());
        let visible = move |event: &Event| grants.allows(Role::Read, event.service());
        let mut past = core.run_blocking(move || watchable.past(&id, limit, visible)).await?;
        self.require(
            "history",
            Need::OfRecord(&[Role::Read], past.record.as_ref().map(|record| record.service())),
        )?;
        for event in &mut past.events {
            event.previous.take_if(|previous| !self.identity().allows(Role::Read, previous.service()));
        }
        Ok(core.answer_at(past.revision, past))
    }

    /// Lists the locally applied instances by ID for a metrics scrape, if this node has caught up. Scans the whole
    /// catalog, so call it through [`Registry::run_blocking`].
    pub fn applied(&self) -> Result<Vec<Arc<Record>>, Error> {
        let core = self.authorize("metrics", Need::read(None))?;
        core.consensus.caught_up()?;
        Ok(self.readable(core.watchable.read(|catalog| catalog.list(None))))
    }

    /// Returns one instance.
    pub async fn get(
        &self,
        id: InstanceId,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<Option<Arc<Record>>>, Error> {
        let core = self.begin_read("get", None, consistency, min_revision).await?;
        let answer = core.read(|catalog| catalog.get(&id).cloned());
        self.require(
            "get",
            Need::OfRecord(&[Role::Read], answer.value.as_ref().map(|record| record.service())),
        )?;
        Ok(answer)
    }

    /// Lists the services, sorted by name.
    pub async fn services(
        &self,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<Vec<ServiceSummary>>, Error> {
        let core = self.begin_read("list_services", None, consistency, min_revision).await?;
        let mut answer = core.read(Catalog::services);
        answer.value.retain(|service| self.identity().allows(Role::Read, &service.name));
        Ok(answer)
    }

    /// Authorizes a read of one or all services, and waits until this node is fresh enough. A linearizable read sees
    /// every earlier revocation, including that of its own token.
    pub(in crate::registry) async fn begin_read(
        &self,
        operation: &str,
        service: Option<&ServiceName>,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<&Arc<Core>, Error> {
        let core = self.authorize(operation, Need::read(service))?;
        core.fresh(consistency, min_revision).await?;
        self.check_not_revoked(operation)?;
        Ok(core)
    }

    pub(in crate::registry) fn readable(&self, mut records: Vec<Arc<Record>>) -> Vec<Arc<Record>> {
        let identity = self.identity();
        if !identity.allows_all(Role::Read) {
            records.retain(|record| identity.allows(Role::Read, record.service()));
        }
        records
    }
}
