//! What a restore remembers of the backup and of the cluster. It keeps digests, so its memory depends on the number of
//! records and not on their size.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::{Error, SUPERVISOR_ID_KEY, ServiceSettings, Settings};
use flux_records::history::DataSource;
use flux_records::{KEY_SEPARATOR, Pause, Table, recorded_version};
use flux_routes::tags::Format;
use flux_session::{CliError, Session};
use proto::backup::{KEYS_TABLE, Part, REMOVED_ROUTE};
use proto::registry::v1 as wire;
use ring::digest::SHA256;

use super::file::BackupFile;
use super::record::{HOST, Host, Record, Route};
use super::supervised::Supervised;

const PAGE_INSTANCES: u32 = 1_000;

pub(super) type Digest = [u8; 10];

pub(super) fn digest(bytes: impl AsRef<[u8]>) -> Digest {
    *ring::digest::digest(&SHA256, bytes.as_ref()).as_ref().first_chunk().expect("a hash has 32 bytes")
}

pub(super) struct Row {
    pub value: Digest,
    /// The length of the key and the value.
    pub bytes: u32,
    /// The policy of a route, or the recorded version of a service.
    pub label: Option<Box<str>>,
    /// Whether it keeps requests from a service, as a stop does, or a route with a fixed response.
    pub is_closed: bool,
    /// The conditions of a route.
    pub conditions: Option<Digest>,
}

impl Row {
    /// Returns whether a service's row records a version. A restart or `--before-deploy` creates one that does not.
    pub fn has_version(&self) -> bool {
        self.label.as_deref() != Some("")
    }

    pub fn of(table: Table, row: &wire::TableRow) -> Row {
        let (value, label) = match table {
            Table::Routes => (Route::json(&row.value), Route::read(&row.value).policy.map(Into::into)),
            Table::Deploys if !row.key.contains(KEY_SEPARATOR) => {
                (&row.value[..], recorded_version(&row.value).map(Into::into))
            }
            _ => (&row.value[..], None),
        };
        let is_closed = match table {
            Table::Routes => Route::read(&row.value).is_closed,
            Table::Pauses => matches!(serde_json::from_slice::<Pause>(value), Ok(Pause::Stopped { .. })),
            _ => false,
        };
        let conditions = (table == Table::Routes).then(|| digest(Route::read(&row.value).conditions));
        Row {
            value: digest(value),
            bytes: (row.key.len() + value.len()) as u32,
            label,
            is_closed,
            conditions,
        }
    }
}

/// The records of a backup or of a cluster.
#[derive(Default)]
pub(super) struct Index {
    pub cluster_id: String,
    pub instances: BTreeSet<Digest>,
    /// The [`route_tags`] of each instance that has any, by its id.
    route_tags: BTreeMap<Digest, Digest>,
    /// The services that have stored routes.
    pub routed: BTreeSet<Digest>,
    pub settings: BTreeMap<String, ServiceSettings>,
    /// The hosts by key.
    pub hosts: BTreeMap<String, Host>,
    rows: BTreeMap<(Table, Digest), Row>,
    /// The service and the key of each route.
    routes: BTreeSet<(Digest, Digest)>,
    /// Each service with each version of its instances.
    versions: BTreeSet<(Digest, Box<str>)>,
}

impl Index {
    pub fn row(&self, table: Table, key: &str) -> Option<&Row> {
        self.rows.get(&(table, digest(key)))
    }

    pub fn rows(&self, table: Table) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |(key, _)| key.0 == table).map(|(_, row)| row)
    }

    /// Iterates over the versions of a service's instances. One of them may be empty.
    pub fn versions<'a>(&'a self, service: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let service = digest(service);
        let from_first = self.versions.range((service, Box::<str>::default())..);
        from_first.take_while(move |entry| entry.0 == service).map(|entry| &*entry.1)
    }

    pub fn has_version(&self, service: &str, version: &str) -> bool {
        self.versions.contains(&(digest(service), Box::from(version)))
    }

    pub fn has_instances(&self, service: &str) -> bool {
        self.versions(service).next().is_some()
    }

    pub fn is_internal(&self, service: &str) -> bool {
        self.settings.get(service).is_some_and(|settings| settings.internal)
    }

    /// Returns whether the instance with this id declares the same routes in its tags here.
    pub fn has_route_tags_of(&self, instance: &wire::Instance) -> bool {
        self.route_tags.get(&digest(&instance.id)).copied() == route_tags(instance)
    }

    pub fn add_instance(&mut self, instance: &wire::Instance) {
        self.instances.insert(digest(&instance.id));
        self.route_tags.extend(route_tags(instance).map(|tags| (digest(&instance.id), tags)));
        self.versions.insert((digest(&instance.service), instance.version.as_str().into()));
    }

    pub fn add_row(&mut self, table: Table, row: &wire::TableRow) {
        self.rows.insert((table, digest(&row.key)), Row::of(table, row));
        if table == Table::Routes {
            self.routed.extend(table.service_of(&row.key).map(digest));
            self.routes.extend(table.service_of(&row.key).map(|service| (digest(service), digest(&row.key))));
        } else if table == Table::Hosts && row.key.starts_with(HOST) {
            self.hosts.insert(row.key.clone(), Host::read(&row.value));
        }
    }
}

/// Returns a digest of the tags that declare routes, if there are any.
fn route_tags(instance: &wire::Instance) -> Option<Digest> {
    let tags = instance.tags.iter().map(String::as_str).filter(|tag| Format::of(tag).is_some());
    let tags = Vec::from_iter(tags.collect::<BTreeSet<_>>());
    (!tags.is_empty()).then(|| digest(tags.join("\n")))
}

/// The backup beside the cluster, as it was before the restore.
#[derive(Default)]
pub(super) struct Comparison {
    /// The backup's position in its cluster's log.
    pub saved_index: u64,
    /// Set if the cluster was rebuilt or recovered.
    pub source: Option<DataSource>,
    pub saved: Index,
    pub live: Index,
    /// The services that `run --follow` ran when the backup was taken, each with its longest TTL in milliseconds.
    pub followed: BTreeMap<String, u32>,
    /// The policies that only one side has, which a restored route must not bypass, by service and by host.
    pub new_policies: BTreeMap<Digest, String>,
    /// The id, the service and the `reg_rev` of the instances that only the cluster has. Only for `--replace`.
    pub other_instances: Vec<(Box<str>, Box<str>, u64)>,
    /// The routes and pauses that only the cluster has, by key. Only for `--replace`.
    pub other_rows: BTreeMap<(Table, String), Record>,
    pub supervised: Supervised,
    /// The deletions that the cluster remembers.
    deleted: BTreeSet<(Table, Digest)>,
}

impl Comparison {
    pub async fn read(
        session: &Session<'_>,
        file: &mut BackupFile,
        replace: bool,
    ) -> Result<Comparison, CliError> {
        let (mut both, failed) = (Comparison::default(), |error| CliError::call("cannot restore", error));
        both.read_file(file)?;
        let add = |instance: wire::Instance| {
            both.add_live(&instance);
            if replace && !both.saved.instances.contains(&digest(&instance.id)) {
                both.other_instances.push((instance.id.into(), instance.service.into(), instance.reg_rev));
            }
        };
        both.live.cluster_id = each_instance(session, add).await.map_err(failed)?;
        both.live.settings = session.client.settings().await.map_err(failed)?.value.services;
        for table in Table::ALL {
            let is_replaced = replace && matches!(table, Table::Routes | Table::Pauses);
            let guards_routes = table == Table::Claims && file.has(Table::Routes);
            let has_source = table == Table::Hosts && !both.is_same_cluster();
            if is_replaced || guards_routes || has_source || file.has(table) {
                both.read_table(session, table, is_replaced).await.map_err(failed)?;
            }
        }
        Ok(both)
    }

    /// Notes an instance of the cluster.
    pub fn add_live(&mut self, instance: &wire::Instance) {
        self.live.add_instance(instance);
        self.supervised.add(instance, self.saved.instances.contains(&digest(&instance.id)));
    }

    /// Returns whether the backup was taken from this cluster.
    pub fn is_same_cluster(&self) -> bool {
        self.saved.cluster_id == self.live.cluster_id
    }

    /// Returns whether the backup comes from this cluster, or precedes the data that it was rebuilt or recovered from.
    /// The cluster has then removed whatever it lacks.
    pub fn is_own_past(&self) -> bool {
        let is_later = |source: &DataSource| {
            source.cluster_id == self.saved.cluster_id && source.index > self.saved_index
        };
        self.is_same_cluster() || self.source.as_ref().is_some_and(is_later)
    }

    /// Returns whether the cluster has had this row of the backup, and has removed it.
    pub fn was_removed(&self, table: Table, key: &str) -> bool {
        self.is_gone(table, digest(key))
    }

    /// Returns whether the cluster has removed a route that the service has in the backup.
    pub fn has_removed_route(&self, service: &str) -> bool {
        let service = digest(service);
        let mut routes = self.saved.routes.range((service, Digest::default())..=(service, [u8::MAX; 10]));
        routes.any(|(_, key)| self.is_gone(Table::Routes, *key))
    }

    fn is_gone(&self, table: Table, key: Digest) -> bool {
        !self.live.rows.contains_key(&(table, key))
            && (self.is_own_past() || self.deleted.contains(&(table, key)))
    }

    fn read_file(&mut self, file: &mut BackupFile) -> Result<(), CliError> {
        self.saved.cluster_id.clone_from(&file.summary.head.cluster_id);
        self.saved_index = file.summary.head.index;
        self.saved.settings = Settings::new(0, file.extras.settings.clone()).services;
        for part in file.parts()? {
            match part? {
                Part::Instances(instances) => {
                    for instance in instances {
                        self.saved.add_instance(&instance);
                        if instance.metadata.contains_key(SUPERVISOR_ID_KEY) {
                            let ttl_ms = self.followed.entry(instance.service).or_default();
                            *ttl_ms = instance.ttl_ms.max(*ttl_ms);
                        }
                    }
                }
                Part::Rows(saved) if saved.table == KEYS_TABLE => {}
                Part::Rows(saved) => {
                    let table: Table = saved.table.parse().map_err(|_| CliError::Refused {
                        what: format!(
                            "the backup has the table {}, which this release does not know",
                            saved.table
                        ),
                        hint: "nothing was restored; upgrade registryctl".to_owned(),
                    })?;
                    saved.rows.iter().for_each(|row| self.saved.add_row(table, row));
                }
            }
        }
        Ok(())
    }

    pub async fn read_table(
        &mut self,
        session: &Session<'_>,
        table: Table,
        is_replaced: bool,
    ) -> Result<(), Error> {
        let mut request = wire::ReadRowsRequest::default();
        (request.table, request.with_deleted) = (table.as_str().to_owned(), true);
        if table == Table::Claims {
            request.prefix = REMOVED_ROUTE.to_owned();
        }
        loop {
            let page = session.call(request.clone()).await?.value;
            if page.reset_rows {
                self.live.rows.retain(|key, _| key.0 != table);
            }
            // The drain of a host and the gap of a service are in no backup, and a restore leaves them alone.
            let is_transient = |key: &str| table == Table::Pauses && key.contains(KEY_SEPARATOR);
            for row in page.rows.into_iter().filter(|row| !is_transient(&row.key)) {
                if row.deleted {
                    self.live.rows.remove(&(table, digest(&row.key)));
                    self.deleted.insert((table, digest(&row.key)));
                    continue;
                }
                self.live.add_row(table, &row);
                if table == Table::Routes {
                    self.add_policy(&row.key, &row.value);
                } else if table == Table::Hosts && row.key == DataSource::KEY {
                    self.source = serde_json::from_slice(&row.value).ok();
                } else if table == Table::Claims
                    && self.saved.row(table, &row.key).is_none()
                    && let [_, service, "policy", id] = Vec::from_iter(row.key.split(KEY_SEPARATOR))[..]
                {
                    // A protected route was removed after the backup.
                    self.add_policy(&format!("{service}{KEY_SEPARATOR}{id}"), &row.value);
                }
                if is_replaced && self.saved.row(table, &row.key).is_none() {
                    self.other_rows.insert((table, row.key.clone()), Record::row(table, &row));
                }
            }
            if !page.more {
                return Ok(());
            }
            request.cursor = page.cursor;
        }
    }

    fn add_policy(&mut self, key: &str, value: &[u8]) {
        let (route, saved) = (Route::read(value), self.saved.row(Table::Routes, key));
        if saved.and_then(|saved| saved.label.as_deref()) != route.policy.as_deref() {
            self.protect(key, &route);
        }
    }

    /// Requires the policy of `route` from the routes that the restore adds to its hosts or its service.
    pub fn protect(&mut self, key: &str, route: &Route) {
        let Some(policy) = &route.policy else { return };
        let names = route.hosts.iter().map(String::as_str).chain(Table::Routes.service_of(key));
        self.new_policies.extend(names.map(|name| (digest(name), policy.clone())));
    }
}

/// Passes the cluster's instances to `each`, and returns the cluster's id.
pub(super) async fn each_instance(
    session: &Session<'_>,
    mut each: impl FnMut(wire::Instance),
) -> Result<String, Error> {
    let mut request = wire::ListInstancesRequest { page_size: PAGE_INSTANCES, ..Default::default() };
    loop {
        let page = session.call(request.clone()).await?;
        page.value.instances.into_iter().for_each(&mut each);
        if page.value.next_page_token.is_empty() {
            return Ok(page.cluster_id);
        }
        request.page_token = page.value.next_page_token;
    }
}
