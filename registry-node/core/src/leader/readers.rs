//! The clients that have recently read a service through Consul's API, Eureka's API or DNS. They cache its instances and
//! take no part in barriers, so the result of a drain names them, and a supervisor outwaits their caches. Each node remembers its own, and the node that serves a
//! drain asks the others.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::MutexGuard,
    time::Duration,
};

use flux_input::command;
use futures_util::future::join_all;
use registry_catalog::{Grants, Role, ServiceName, fold_name};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Call, Coordinator, Response};

/// How long a read counts as recent. A blocking query of Consul may take this long.
const RECENT: Duration = Duration::from_mins(10);
/// The maximum number of services whose readers a node remembers.
const SERVICES_MAX: usize = 10_000;
/// The maximum number of readers that a node remembers, and a warning names, for one service and API.
const READERS_MAX: usize = 5;
/// The maximum number of readers of all services that a node remembers. Their grants differ.
const CATALOG_READERS_MAX: usize = 256;
/// How long a drain waits for another node's readers. It then ends without them.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// An API whose clients take no part in barriers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReadApi {
    /// Consul's HTTP API.
    Consul,
    /// Eureka's REST API.
    Eureka,
    /// DNS.
    Dns,
}

impl ReadApi {
    fn name(self) -> &'static str {
        match self {
            ReadApi::Consul => "Consul",
            ReadApi::Eureka => "Eureka",
            ReadApi::Dns => "DNS",
        }
    }

    /// Returns the least drain time that covers the default caches of common clients. Spring's load balancer keeps a list
    /// for 35 s, on top of the 30 s between Eureka's fetches. Java keeps an address for 30 s, whatever its TTL.
    fn cache_time(self) -> Duration {
        Duration::from_secs(if self == ReadApi::Eureka { 70 } else { 40 })
    }
}

/// A client's API and address.
pub type Reader = (ReadApi, IpAddr);

/// The recent readers on one node.
#[derive(Default)]
pub(super) struct Readers {
    /// By folded service name.
    services: HashMap<String, Vec<Read>>,
    /// The readers of all services that their grants allow.
    catalog: Vec<Read>,
    swept: Option<Instant>,
}

struct Read {
    reader: Reader,
    grants: Grants,
    at: Instant,
}

impl Read {
    fn is_recent(&self, now: Instant) -> bool {
        now < self.at + RECENT
    }
}

impl Readers {
    /// Returns the list for a folded name, unless there is no room for another service.
    fn add_service(&mut self, name: &str, now: Instant) -> Option<&mut Vec<Read>> {
        if self.swept.is_none_or(|swept| now >= swept + RECENT) {
            self.swept = Some(now);
            self.services.retain(|_, reads| reads.iter().any(|read| read.is_recent(now)));
        }
        (self.services.len() < SERVICES_MAX).then(|| self.services.entry(name.to_owned()).or_default())
    }

    fn of(&self, service: &ServiceName, now: Instant) -> Vec<Reader> {
        let named = self.services.get(&*fold_name(service.as_str())).into_iter().flatten();
        let reads = named.chain(&self.catalog).filter(|read| read.is_recent(now));
        reads.filter(|read| read.grants.allows(Role::Read, service)).map(|read| read.reader).collect()
    }
}

/// Records a read. If its API already has `max` readers, it replaces the oldest.
fn remember(reads: &mut Vec<Read>, max: usize, reader: Reader, grants: &Grants, at: Instant) {
    if let Some(known) = reads.iter_mut().find(|read| read.reader == reader && read.grants == *grants) {
        known.at = at;
        return;
    }
    let (new, same_api) =
        (Read { reader, grants: grants.clone(), at }, |read: &Read| read.reader.0 == reader.0);
    let is_full = reads.iter().filter(|read| same_api(read)).count() >= max;
    match reads.iter_mut().filter(|read| is_full && same_api(read)).min_by_key(|read| read.at) {
        Some(oldest) => *oldest = new,
        None => reads.push(new),
    }
}

impl Coordinator {
    /// Records that a client with `grants` has read the service `name`, or all services.
    pub fn note_read(&self, reader: Reader, grants: &Grants, name: Option<&str>) {
        let now = Instant::now();
        let Some(name) = name.map(fold_name) else {
            return remember(&mut self.readers().catalog, CATALOG_READERS_MAX, reader, grants, now);
        };
        if let Some(reads) = self.readers().services.get_mut(&*name) {
            return remember(reads, READERS_MAX, reader, grants, now);
        }
        // Queries for unknown names must not fill the table.
        if self.0.watchable.read(|catalog| catalog.services_named(&name).next().is_some())
            && let Some(reads) = self.readers().add_service(&name, now)
        {
            remember(reads, READERS_MAX, reader, grants, now);
        }
    }

    /// Describes the recent readers of `service` on all nodes, unless its least drain time covers their caches. Also returns
    /// how long those caches last, or zero if an operator has chosen the least drain time.
    pub async fn readers_warning(&self, service: &ServiceName) -> Option<(String, Duration)> {
        let min_drain = self.0.watchable.read(|catalog| catalog.settings().min_drain(service));
        if min_drain >= ReadApi::Eureka.cache_time() {
            return None;
        }
        let (own, members) = (self.0.consensus.header(0, 0).node_id, self.0.consensus.members());
        let others = members.iter().filter(|member| member.id != own);
        let calls = others.map(|member| self.call(member, Call::Readers(service.clone()), ANSWER_TIMEOUT));
        let mut readers = self.own_readers(service);
        for reply in join_all(calls.collect::<Vec<_>>()).await.into_iter().flatten() {
            if let Ok(Response::Readers(more)) = reply.result {
                readers.extend(more);
            }
        }
        let cache_time =
            readers.iter().map(|(api, _)| api.cache_time()).max().filter(|_| min_drain.is_zero());
        Some((warning(service, &readers, min_drain)?, cache_time.unwrap_or_default()))
    }

    pub(super) fn own_readers(&self, service: &ServiceName) -> Vec<Reader> {
        self.readers().of(service, Instant::now())
    }

    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.0.readers.lock().expect("the lock of the readers is not poisoned")
    }
}

fn warning(service: &ServiceName, readers: &[Reader], min_drain: Duration) -> Option<String> {
    let mut by_api: BTreeMap<ReadApi, BTreeSet<IpAddr>> = BTreeMap::new();
    for (api, address) in readers.iter().filter(|(api, _)| api.cache_time() > min_drain) {
        by_api.entry(*api).or_default().insert(*address);
    }
    let seconds = by_api.keys().map(|api| api.cache_time().as_secs()).max()?;
    let describe = |(api, addresses): (&ReadApi, &BTreeSet<IpAddr>)| {
        let named: Vec<_> = addresses.iter().take(READERS_MAX).map(IpAddr::to_string).collect();
        let more = if addresses.len() > READERS_MAX { " and others" } else { "" };
        format!("{} ({}{more})", api.name(), named.join(", "))
    };
    let apis = by_api.iter().map(describe).collect::<Vec<_>>().join(", ");
    Some(format!(
        "clients have recently read {service} through {apis}, and may still call the instance from their caches: `{set}` \
         makes every drain wait for them",
        set = command!("registryctl service set {} --min-drain {}s", service, seconds),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_bounded_and_follows_grants_and_time() {
        let (mut readers, now) = (Readers::default(), Instant::now());
        let (all, only_db) = (Grants::admin(), Grants::parse(["register:db"]).expect("valid"));
        let address = |number: u8| IpAddr::from([10, 0, 0, number]);
        let reads = readers.add_service("web", now).expect("room");
        remember(reads, READERS_MAX, (ReadApi::Consul, address(1)), &all, now);
        (0..=255).for_each(|number| remember(reads, READERS_MAX, (ReadApi::Dns, address(number)), &all, now));
        remember(&mut readers.catalog, CATALOG_READERS_MAX, (ReadApi::Eureka, address(2)), &only_db, now);
        let of = |name, at| readers.of(&ServiceName::new(name).expect("valid"), at);
        assert_eq!(
            (of("WEB", now).len(), of("web", now)[0]),
            (1 + READERS_MAX, (ReadApi::Consul, address(1)))
        );
        assert_eq!((of("db", now), of("db", now + RECENT)), (vec![(ReadApi::Eureka, address(2))], vec![]));

        let added =
            (0..SERVICES_MAX).filter(|number| readers.add_service(&number.to_string(), now).is_some());
        assert_eq!(added.count(), SERVICES_MAX - 1);
        assert!(readers.add_service("late", now + RECENT).is_some());
    }
}
