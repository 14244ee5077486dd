//! Reads one page of the catalog at a fixed revision.

use std::sync::Arc;

use registry_catalog::{Catalog, InstanceId, Record, Role, ServiceName};

use crate::registry::{Answer, Consistency, Error, Registry};

/// Selects a page of instances.
#[derive(Debug, Clone)]
pub struct PageRequest {
    /// The service to list, or `None` for all.
    pub service: Option<ServiceName>,
    /// How fresh this node must be.
    pub consistency: Consistency,
    /// The revision that this node must have applied.
    pub min_revision: u64,
    /// The revision to list, or `None` for the current one.
    pub revision: Option<u64>,
    /// The page starts after this ID.
    pub after: Option<InstanceId>,
    /// The maximum number of records.
    pub limit: usize,
}

impl Registry {
    /// Lists a page of instances, sorted by ID. The header has the revision that the page shows.
    pub async fn list_page(&self, request: PageRequest) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        let PageRequest { service, consistency, min_revision, revision, after, limit } = request;
        let core = self.begin_read("list", service.as_ref(), consistency, min_revision).await?;
        let now = core.watchable.read(Catalog::revision);
        let revision = revision.unwrap_or(now);
        if revision > now {
            let why = format!("is {revision}: the catalog is at revision {now}");
            return Err(Error::Invalid { field: "at_revision".into(), why });
        }
        let (watchable, grants) = (core.watchable.clone(), self.identity().grants().clone());
        let visible = move |record: &Record| grants.allows(Role::Read, record.service());
        let page = move || watchable.page_at(service.as_ref(), revision, after.as_ref(), limit, visible);
        match core.run_blocking(page).await? {
            Ok(records) => Ok(core.answer_at(revision, records)),
            Err(oldest) => Err(Error::Compacted { asked: revision, oldest }),
        }
    }
}
