//! Catalog queries at the current and past revisions.

use std::sync::Arc;

use registry_catalog::{Catalog, InstanceId, Record, ServiceName, ServiceSummary};

use super::{Answer, Consistency, Registry, error::Error};
use crate::watch::InstanceHistory;

impl Registry {
    /// Lists the instances of one or all services, sorted by ID.
    pub async fn list(
        &self,
        service: Option<ServiceName>,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        self.fresh(consistency, min_revision).await?;
        Ok(self.read(|catalog| catalog.list(service.as_ref())))
    }

    /// Lists the instances of one or all services at `revision`, sorted by ID.
    pub async fn list_at(
        &self,
        service: Option<ServiceName>,
        revision: u64,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        self.fresh(Consistency::Linearizable, 0).await?;
        let now = self.watchable.revision();
        if revision > now {
            let why = format!("is {revision}: the catalog is at revision {now}");
            return Err(Error::Invalid { field: "at_revision".into(), why });
        }
        let watchable = self.watchable.clone();
        match self.run_blocking(move || watchable.at(service.as_ref(), revision)).await? {
            Ok(records) => Ok(self.answer_at(revision, records)),
            Err(oldest) => Err(Error::Compacted { asked: revision, oldest }),
        }
    }

    /// Returns up to `limit` of the latest events of an instance from this node's history.
    pub async fn history(
        &self,
        id: InstanceId,
        limit: usize,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<InstanceHistory>, Error> {
        self.fresh(consistency, min_revision).await?;
        let watchable = self.watchable.clone();
        let past = self.run_blocking(move || watchable.past(&id, limit)).await?;
        Ok(self.answer_at(past.revision, past))
    }

    /// Lists all locally applied instances by ID, if this node has caught up. Scans the whole catalog, so call it
    /// through [`Registry::run_blocking`].
    pub fn applied(&self) -> Result<Vec<Arc<Record>>, Error> {
        self.consensus.caught_up()?;
        Ok(self.watchable.read(|catalog| catalog.list(None)))
    }

    /// Returns one instance.
    pub async fn get(
        &self,
        id: InstanceId,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<Option<Arc<Record>>>, Error> {
        self.fresh(consistency, min_revision).await?;
        Ok(self.read(|catalog| catalog.get(&id).cloned()))
    }

    /// Lists the services, sorted by name.
    pub async fn services(
        &self,
        consistency: Consistency,
        min_revision: u64,
    ) -> Result<Answer<Vec<ServiceSummary>>, Error> {
        self.fresh(consistency, min_revision).await?;
        Ok(self.read(Catalog::services))
    }
}
