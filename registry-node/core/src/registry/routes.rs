//! Stored routes, on any node. `plan` turns a request into commands, and `restore` saves and restores routes.
//!
//! A plan is made from a linearizable read, and the catalog refuses its commands if the service's routes or the claims
//! have changed since. The node then plans again, which also gives the error for a conflict.

mod plan;
mod protection;
mod regex_budget;
mod restore;

use std::sync::Arc;

use registry_catalog::{
    Command, Effect, Outcome, Refusal, Role, ServiceName,
    routes::{Route, RoutesChange, route_key},
    tables::{Row, RowWrite, Table, WRITE_BYTES_MAX, WRITES_MAX},
};
use tokio::time::Instant;

use self::plan::{Objection, Plan};
pub use self::{regex_budget::check_regex_memory, restore::SavedRoute};
use super::{Answer, Caller, Core, Error, Registry, tables::write_refused};
use crate::{
    access::{CHANGE_STATUS, Need},
    consensus,
};

/// The routes that a service is to have.
#[derive(Clone, Debug)]
pub struct RoutesRequest {
    /// The service.
    pub service: ServiceName,
    /// The validated routes.
    pub routes: Vec<Route>,
    /// Whether the service keeps its routes, and gets only those whose match it lacks.
    pub add: bool,
    /// Whether the routes may use the hosts of other services.
    pub share_host: bool,
    /// Whether requests may lose their policy.
    pub allow_public: bool,
    /// Whether `add` brings back the routes that were removed.
    pub add_removed: bool,
    /// Whether to check the request without changing anything.
    pub dry_run: bool,
}

/// The result of [`Registry::set_routes`].
#[derive(Clone, Debug, Default)]
pub struct RoutesChanged {
    /// A revision of the routes that has the result.
    pub revision: u64,
    /// The names of the new routes.
    pub added: Vec<String>,
    /// The names of the routes that kept their match.
    pub changed: Vec<String>,
    /// The names of the removed routes.
    pub removed: Vec<String>,
    /// Why routes were not added.
    pub skipped: Vec<String>,
    /// How the change affects policies.
    pub warnings: Vec<String>,
    /// Whether a new or changed route has no policy.
    pub is_public: bool,
}

/// Selects stored routes.
#[derive(Clone, Debug)]
pub struct RoutesQuery {
    /// The only service.
    pub service: Option<ServiceName>,
    /// Words in lower case, each of which the service or the definition must contain.
    pub words: Vec<String>,
    /// The key of the last route of the previous page.
    pub after: String,
    /// The most routes to return.
    pub limit: usize,
}

impl RoutesQuery {
    /// Returns the start of the selected keys.
    pub fn prefix(&self) -> String {
        self.service.as_ref().map(|service| route_key(service, "")).unwrap_or_default()
    }

    /// Returns whether a route with this key and description has all the words.
    pub fn finds(&self, key: &str, description: &[u8]) -> bool {
        let service = Table::Routes.service_of(key).unwrap_or_default();
        self.words.is_empty() || {
            let text = format!("{service} {}", String::from_utf8_lossy(description)).to_lowercase();
            self.words.iter().all(|word| text.contains(word))
        }
    }
}

impl Registry {
    /// Fails unless the caller may change some routes of `service`. Call it before the work of validating them.
    pub fn may_set_routes(&self, service: &ServiceName) -> Result<(), Error> {
        self.authorize("set_routes", Need::OneOf(CHANGE_STATUS, Some(service))).map(drop)
    }

    /// Replaces or adds routes of a service. A change that fits in one command is atomic. A larger one is checked as a
    /// whole, and then adds routes before it removes any. The call can be repeated.
    pub async fn set_routes(
        &self,
        request: RoutesRequest,
        caller: Caller,
    ) -> Result<Answer<RoutesChanged>, Error> {
        let core = self.authorize("set_routes", Need::OneOf(CHANGE_STATUS, Some(&request.service)))?;
        if request.share_host {
            self.require("set_routes", Need::Service(Role::Operate, &request.service))?;
        }
        let (request, mut has_begun) = (Arc::new(request), false);
        match Box::pin(self.plan_and_store(core, &request, caller, &mut has_begun)).await {
            Err(error) if has_begun && error.had_no_effect() => {
                let why = format!("only some of the routes were changed: {error}");
                Err(consensus::Error::Unknown { why }.into())
            }
            result => Ok(core.answer(result?)),
        }
    }

    /// Returns the selected routes that the caller may read, in key order, with a linearizable read.
    pub async fn routes(&self, query: RoutesQuery) -> Result<Answer<Vec<(Arc<str>, Row)>>, Error> {
        let core = self.authorize("list_routes", Need::read(query.service.as_ref()))?;
        let Answer { header, value: rows } =
            core.read_fresh(|catalog| catalog.table(Table::Routes).clone()).await?;
        let registry = self.clone();
        let select = move || {
            let prefix = query.prefix();
            let rest = rows.with_prefix(&prefix).skip_while(|(key, _)| ***key <= *query.after);
            let found = rest.filter(|(key, row)| {
                registry.may_read_row(Table::Routes, key) && query.finds(key, &row.value)
            });
            found.take(query.limit).map(|(key, row)| (key.clone(), row.clone())).collect()
        };
        Ok(Answer { header, value: core.run_blocking(select).await? })
    }

    /// Sets `has_begun` once a command has been applied.
    async fn plan_and_store(
        &self,
        core: &Core,
        request: &Arc<RoutesRequest>,
        caller: Caller,
        has_begun: &mut bool,
    ) -> Result<RoutesChanged, Error> {
        let (deadline, mut first) = (Instant::now() + core.limits.call_timeout, None);
        'plan: loop {
            let Plan { removals, changes, mut version, summary } = self.plan(core, request).await?;
            // A later plan lacks what this call has already done.
            let (mut revision, summary) = (summary.revision, first.get_or_insert(summary));
            let largest = removals.iter().map(RowWrite::bytes).max().unwrap_or(1);
            let per_command = (WRITE_BYTES_MAX / largest).clamp(1, WRITES_MAX);
            for writes in removals.chunks(per_command).filter(|_| !request.dry_run) {
                let caller = Caller { repeats: true, ..caller.clone() };
                self.write_rows(core, "record_removed_routes", Table::Claims, writes.to_vec(), caller)
                    .await?;
            }
            for change in changes.into_iter().filter(|_| !request.dry_run) {
                let change = RoutesChange { expected: Some(version), ..change };
                match self.propose_routes(core, "set_routes", change, caller.clone()).await? {
                    Some(stored) => (*has_begun, (revision, version)) = (true, stored),
                    None if Instant::now() < deadline => continue 'plan,
                    None => {
                        let why = "other calls keep changing the same routes".to_owned();
                        return Err(consensus::Error::Unknown { why }.into());
                    }
                }
            }
            return Ok(RoutesChanged { revision, ..std::mem::take(summary) });
        }
    }

    async fn plan(&self, core: &Core, request: &Arc<RoutesRequest>) -> Result<Plan, Error> {
        core.read_fresh(|_| ()).await?;
        let (catalog, grants, request) =
            (core.watchable.catalog(), self.identity().grants().clone(), request.clone());
        let plan = move || Plan::new(&catalog, &grants, &request);
        let planned = core.run_blocking(plan).await?;
        planned.map_err(|objection| match objection {
            Objection::NoRouteGrant(host) => self.lacks("set_routes", Need::Route(host.as_deref())),
            Objection::NoOperateGrant(owner) => {
                self.lacks("set_routes", Need::Service(Role::Operate, &owner))
            }
            Objection::Other(error) => error,
        })
    }

    /// Returns the revision of the routes and the service's version after the change, or `None` if the catalog refused it
    /// because of another change. That may be an earlier attempt at the same one.
    async fn propose_routes(
        &self,
        core: &Core,
        operation: &'static str,
        change: RoutesChange,
        caller: Caller,
    ) -> Result<Option<(u64, u64)>, Error> {
        let (command, caller) = (Command::SetRoutes(Arc::new(change)), Caller { repeats: true, ..caller });
        let Effect { outcome, .. } = self.propose_as(core, operation, command, caller).await?;
        match outcome {
            Outcome::RowsWritten(written) => {
                Ok(Some((written.revision, written.mod_revs.first().copied().unwrap_or(0))))
            }
            Outcome::Refused(Refusal::RowChanged { .. } | Refusal::RouteTaken) => Ok(None),
            other => Err(write_refused(Table::Routes, &other)),
        }
    }
}
