//! The queries of the Consul, Eureka and DNS adapters: lookups by name, blocking queries, and recent changes.

use std::{collections::HashSet, net::IpAddr, sync::Arc, time::Duration};

use registry_catalog::{Catalog, Check, Event, EventKind, Protocol, Record, Role, Scope, ServiceName};
use tokio::time::{Instant, timeout_at};

use crate::{
    access::Need,
    registry::{Answer, Batch, Consistency, Error, Registry, cluster::histories::WATCH_CATCH_UP},
    watch::Recent,
};

/// The largest number of revisions that [`Registry::recent_changes`] scans without the blocking thread.
const INLINE_BATCHES_MAX: usize = 4_096;

/// The instances of the services with one name, or of all services.
#[derive(Debug, Clone)]
pub struct Lookup {
    /// One more than the revision at which these services last changed, so it is never 0. It is the same on every node
    /// that has applied that change.
    pub revision: u64,
    /// The instances that the caller may read, sorted by id. A deploy's new version is left out until it is recorded,
    /// because these clients ignore shares.
    pub records: Vec<Arc<Record>>,
}

/// The services that a caller may read. Callers with equal values get the same lookups, so it can be a cache key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Visibility(Option<Vec<Scope>>);

/// The catalog and the changes that led to it, at the revision in the response header.
#[derive(Debug, Clone)]
pub struct RecentChanges {
    /// The instances that the caller may read, sorted by id.
    pub records: Vec<Arc<Record>>,
    /// The last event of each instance in each service, oldest first, without the previous records. `None` if this
    /// node's history does not reach back far enough.
    pub changes: Option<Vec<Event>>,
}

impl Registry {
    /// Returns the instances of the services that have `name`, ignoring ASCII case, or of all services. Fails unless
    /// [`Registry::may_look_up`] allows the name, and also if the name has instances but the caller may read none.
    pub async fn lookup(
        &self,
        name: Option<&str>,
        consistency: Consistency,
    ) -> Result<Answer<Lookup>, Error> {
        let Answer { header, value } = self.lookup_if_changed(name, consistency, 0).await?;
        Ok(Answer { header, value: value.expect("the revision of a lookup is never 0") })
    }

    /// Like [`Registry::lookup`], and includes a deploy's new version. It is for clients that ask about their own instances.
    pub async fn lookup_registered(&self, name: Option<&str>) -> Result<Lookup, Error> {
        self.require_name("list", name)?;
        let core = self.begin_read("list", None, Consistency::Linearizable, 0).await?;
        let Lookup { revision, records } = core.read(|catalog| full_lookup(catalog, name)).value;
        Ok(Lookup { revision, records: self.readable(records) })
    }

    /// Like [`Registry::lookup`], but returns `None` if the lookup's revision is `known`.
    pub async fn lookup_if_changed(
        &self,
        name: Option<&str>,
        consistency: Consistency,
        known: u64,
    ) -> Result<Answer<Option<Lookup>>, Error> {
        let answer = self.unfiltered_lookup(name, consistency, known).await?;
        // A grant can differ from the service in case alone. An empty list would hide that mistake.
        if let (Some(_), Some(Lookup { records, .. })) = (name, &answer.value)
            && let Some(first) = records.first()
            && !records.iter().any(|record| self.identity().allows(Role::Read, record.service()))
        {
            return Err(self.lacks("list", Need::read(Some(first.service()))));
        }
        Ok(self.filter_lookup(answer))
    }

    /// Like [`Registry::lookup_if_changed`], but returns no records, and records no denial, if the caller may read none
    /// of the instances. DNS uses it, because any datagram could otherwise write a line to the audit log.
    pub async fn lookup_readable(
        &self,
        name: &str,
        consistency: Consistency,
        known: u64,
    ) -> Result<Answer<Option<Lookup>>, Error> {
        Ok(self.filter_lookup(self.unfiltered_lookup(Some(name), consistency, known).await?))
    }

    /// Returns whether a grant of the caller covers `name` in some ASCII case. Records no denial.
    pub fn may_look_up(&self, name: &str) -> bool {
        // Every role for services includes `read`.
        self.identity().grants().iter().any(|grant| match &grant.scope {
            Scope::All => true,
            Scope::Hosts(_) | Scope::Keys(_) | Scope::Port(_) => false,
            Scope::Service(service) => service.as_str().eq_ignore_ascii_case(name),
            Scope::Prefix(prefix) => {
                name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
            }
        })
    }

    /// Returns the services that the caller may read.
    pub fn visibility(&self) -> Visibility {
        Visibility((!self.identity().allows_all(Role::Read)).then(|| {
            let mut scopes: Vec<_> =
                self.identity().grants().iter().map(|grant| grant.scope.clone()).collect();
            scopes.sort();
            scopes.dedup();
            scopes
        }))
    }

    /// Returns once the lookup of `name` on this node no longer has `revision`, or at the deadline. For a revision that
    /// this node has not reached, it waits up to two seconds to catch up.
    ///
    /// The call counts as a watcher of the client at `peer`. It fails if the caller's token ends or the node stops
    /// serving.
    pub async fn wait_for_change(
        &self,
        name: Option<&str>,
        revision: u64,
        deadline: Instant,
        peer: Option<IpAddr>,
    ) -> Result<(), Error> {
        self.require_name("watch", name)?;
        let core = self.authorize("watch", Need::read(None))?;
        let _permit = core.watcher_permit(peer)?;
        let mut waiter = core.watchable.waiter(name).ok_or_else(|| core.too_many_watchers())?;
        let wait = async {
            core.consensus.caught_up()?;
            let catch_up = deadline.min(Instant::now() + WATCH_CATCH_UP);
            let _ = core.watchable.reached(revision.saturating_sub(1), catch_up).await; // else the revision differs
            while core.watchable.read(|catalog| lookup_revision(catalog, name)) == revision
                && timeout_at(deadline, waiter.changed()).await.is_ok()
            {
                core.consensus.caught_up()?;
            }
            Ok(())
        };
        self.while_valid(wait).await
    }

    /// Returns the readable instances that clients of `protocol` know as `client_id`, sorted by id.
    pub async fn find_foreign(
        &self,
        protocol: Protocol,
        client_id: &str,
        consistency: Consistency,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        self.find(consistency, |catalog| catalog.find_foreign(protocol, client_id).cloned().collect()).await
    }

    /// Returns the readable instances of a Consul node or a Eureka application, sorted by id.
    pub async fn list_node(
        &self,
        protocol: Protocol,
        node: &str,
        consistency: Consistency,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        self.find(consistency, |catalog| catalog.list_node(protocol, node).cloned().collect()).await
    }

    /// Returns the readable instances that have a check with this id, sorted by id.
    pub async fn find_check(
        &self,
        check_id: &str,
        consistency: Consistency,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        self.find(consistency, |catalog| catalog.find_check(check_id).cloned().collect()).await
    }

    /// Returns the instance that has this client id on a Consul node, if the caller may read it.
    pub async fn find_on_node(&self, node: &str, client_id: &str) -> Result<Option<Arc<Record>>, Error> {
        let find = |catalog: &Catalog| Vec::from_iter(catalog.find_on_node(node, client_id).cloned());
        Ok(self.find(Consistency::Linearizable, find).await?.value.pop())
    }

    /// Returns the first readable instance on a Consul node that has a check with this id, in this node's copy.
    pub async fn find_check_on_node(&self, node: &str, check_id: &str) -> Result<Option<Arc<Record>>, Error> {
        let find = |catalog: &Catalog| catalog.find_check_on_node(node, check_id).cloned().collect();
        Ok(self.find(Consistency::Stale, find).await?.value.into_iter().next())
    }

    /// Returns the readable instances of [`Catalog::unweighted_beside_weighted`].
    pub async fn unweighted_beside_weighted(&self, service: &ServiceName) -> Result<Vec<Arc<Record>>, Error> {
        let find = |catalog: &Catalog| catalog.unweighted_beside_weighted(service);
        Ok(self.find(Consistency::Linearizable, find).await?.value)
    }

    /// Returns the check `check_id` of any instance on a Consul node. It is for checks that belong to the node, so the
    /// caller need not be allowed to read that instance.
    pub async fn node_check(&self, node: &str, check_id: &str) -> Result<Option<Check>, Error> {
        let core = self.begin_read("list", None, Consistency::Linearizable, 0).await?;
        let find = |catalog: &Catalog| {
            catalog.find_check_on_node(node, check_id).find_map(|record| record.spec.check(check_id).cloned())
        };
        Ok(core.read(find).value)
    }

    /// Returns all readable instances, and the changes that this node applied within the given time.
    pub async fn recent_changes(
        &self,
        within: Duration,
        consistency: Consistency,
    ) -> Result<Answer<RecentChanges>, Error> {
        let core = self.begin_read("list", None, consistency, 0).await?;
        let Recent { revision, mut records, batches } = core.watchable.recent(within);
        let changes = match batches {
            Some(batches) if batches.len() > INLINE_BATCHES_MAX => {
                Some(core.run_blocking(move || last_events(&batches)).await?)
            }
            batches => batches.as_deref().map(last_events),
        };
        let catalog = core.watchable.catalog();
        let mut is_released = catalog.released();
        records.retain(|record| is_released(record));
        let changes = changes.map(|mut events| {
            events.retain(|event| self.identity().allows(Role::Read, event.service()));
            events
                .iter_mut()
                .filter(|event| !is_released(&event.record))
                .for_each(|event| event.kind = EventKind::Delete);
            events
        });
        Ok(core.answer_at(revision, RecentChanges { records: self.readable(records), changes }))
    }

    async fn unfiltered_lookup(
        &self,
        name: Option<&str>,
        consistency: Consistency,
        known: u64,
    ) -> Result<Answer<Option<Lookup>>, Error> {
        self.require_name("list", name)?;
        let core = self.begin_read("list", None, consistency, 0).await?;
        Ok(core.read(|catalog| {
            (lookup_revision(catalog, name) != known).then(|| {
                let (mut lookup, mut is_released) = (full_lookup(catalog, name), catalog.released());
                lookup.records.retain(|record| is_released(record));
                lookup
            })
        }))
    }

    fn filter_lookup(&self, Answer { header, value }: Answer<Option<Lookup>>) -> Answer<Option<Lookup>> {
        let value = value.map(|lookup| Lookup { records: self.readable(lookup.records), ..lookup });
        Answer { header, value }
    }

    async fn find(
        &self,
        consistency: Consistency,
        query: impl FnOnce(&Catalog) -> Vec<Arc<Record>>,
    ) -> Result<Answer<Vec<Arc<Record>>>, Error> {
        let core = self.begin_read("list", None, consistency, 0).await?;
        let Answer { header, value } = core.read(query);
        Ok(Answer { header, value: self.readable(value) })
    }

    /// Fails if `name` is not a valid service name, or if the caller may not look it up.
    fn require_name(&self, operation: &str, name: Option<&str>) -> Result<(), Error> {
        match name.map(ServiceName::new).transpose()? {
            Some(name) if !self.may_look_up(name.as_str()) => {
                Err(self.lacks(operation, Need::read(Some(&name))))
            }
            _ => Ok(()),
        }
    }
}

fn full_lookup(catalog: &Catalog, name: Option<&str>) -> Lookup {
    let records = name.map_or_else(|| catalog.list(None), |name| catalog.list_named(name));
    Lookup { revision: lookup_revision(catalog, name), records }
}

/// Returns the value of [`Lookup::revision`]. Consul's clients treat 0 as no index. Raising only 0 to 1 would hide the
/// first registration from them.
fn lookup_revision(catalog: &Catalog, name: Option<&str>) -> u64 {
    name.map_or_else(|| catalog.revision(), |name| catalog.service_revision(name)).saturating_add(1)
}

/// Returns the last event of each instance in each service, oldest first.
fn last_events(batches: &[Arc<Batch>]) -> Vec<Event> {
    let mut seen = HashSet::new();
    let newest_first = batches.iter().rev().flat_map(|batch| batch.events.iter().rev());
    let last = newest_first.filter(|&event| seen.insert((event.service(), &event.record.spec.id)));
    let mut events: Vec<_> = last.map(|event| Event { previous: None, ..event.clone() }).collect();
    events.reverse();
    events
}
