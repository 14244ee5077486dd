//! Builds the response of a catalog or health read from records.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use registry_catalog::{Health, Record, Status};
use serde::Serialize;

use super::{
    Error, Instance, Query,
    filter::{Filter, Subject},
    node::{self, one_per_node},
    view::{self, CatalogEntry, Check, HealthEntry, Node, Service},
};

/// A read that lists records. The paths are under `/v1/`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// `catalog/services`.
    Services,
    /// `catalog/service/NAME`.
    CatalogService(String),
    /// `catalog/nodes`.
    Nodes,
    /// `catalog/node/NODE`.
    Node(String),
    /// `catalog/node-services/NODE`.
    NodeServices(String),
    /// `health/service/NAME`.
    HealthService(String),
    /// `health/checks/NAME`.
    ServiceChecks(String),
    /// `health/node/NODE`.
    NodeChecks(String),
    /// `health/state/STATE`. `None` stands for `any`.
    State(Option<Health>),
}

/// An endpoint and the parameters that select among its results. Equal listings of equal records have equal bodies, so
/// a listing can be a cache key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Listing {
    endpoint: Endpoint,
    tags: Vec<String>,
    passing: bool,
    node_meta: Vec<(String, String)>,
    filter: Filter,
    /// The caller's node, for the endpoints that list it even without an instance.
    agent: Option<IpAddr>,
    /// The hosts of the service [`node::SERVERS`].
    servers: BTreeSet<String>,
}

/// The response of `catalog/node/NODE` and `catalog/node-services/NODE`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeWith<'a, S> {
    node: Node<'a>,
    services: S,
}

impl Listing {
    /// Reads `tag`, `passing`, `node-meta` and `filter`. As in Consul, the first two apply only to the instances of one
    /// service, and `passing` only to the health endpoint.
    pub fn new(endpoint: Endpoint, query: &Query) -> Result<Listing, Error> {
        let subject = match endpoint {
            Endpoint::Services | Endpoint::CatalogService(_) => Subject::CatalogEntry,
            Endpoint::Nodes => Subject::Node,
            Endpoint::Node(_) | Endpoint::NodeServices(_) => Subject::Service,
            Endpoint::HealthService(_) => Subject::HealthEntry,
            Endpoint::ServiceChecks(_) | Endpoint::NodeChecks(_) | Endpoint::State(_) => Subject::Check,
        };
        let is_health = matches!(endpoint, Endpoint::HealthService(_));
        let has_tags = is_health || matches!(endpoint, Endpoint::CatalogService(_));
        let pairs = query.all("node-meta").map(|pair| pair.split_once(':').unwrap_or((pair, "")));
        Ok(Listing {
            tags: query.all("tag").filter(|_| has_tags).map(str::to_owned).collect(),
            passing: is_health && query.flag("passing")?.unwrap_or(false),
            node_meta: pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            filter: query.filter(subject)?,
            endpoint,
            agent: None,
            servers: BTreeSet::new(),
        })
    }

    /// Adds the node of the caller at `agent`, which `agent/self` names, if the listing has a place for it.
    pub fn with_agent(self, agent: Option<IpAddr>) -> Listing {
        let agent = agent.filter(|agent| match &self.endpoint {
            Endpoint::Nodes => true,
            Endpoint::Node(name) | Endpoint::NodeServices(name) | Endpoint::NodeChecks(name) => {
                name.eq_ignore_ascii_case(&agent.to_string())
            }
            _ => false,
        });
        Listing { agent, ..self }
    }

    /// Adds the registry's own nodes as the service [`node::SERVERS`]. Calls `hosts` only if the listing has that service.
    pub fn with_servers(self, hosts: impl FnOnce() -> BTreeSet<String>) -> Listing {
        let is_named = self.service().is_some_and(|name| name.eq_ignore_ascii_case(node::SERVERS));
        match is_named || self.endpoint == Endpoint::Services {
            true => Listing { servers: hosts(), ..self },
            false => self,
        }
    }

    /// Returns the service whose records the listing needs, or `None` if it needs all records.
    pub fn service(&self) -> Option<&str> {
        match &self.endpoint {
            Endpoint::CatalogService(name)
            | Endpoint::HealthService(name)
            | Endpoint::ServiceChecks(name) => Some(name),
            _ => None,
        }
    }

    /// Returns whether encoding evaluates a filter expression, which takes several times longer.
    pub fn has_filter(&self) -> bool {
        !self.filter.is_empty()
    }

    /// Encodes the response from the records of [`Listing::service`].
    pub fn encode(&self, records: &[Arc<Record>], datacenter: &str) -> Vec<u8> {
        let servers: Vec<_> = self.servers.iter().map(|host| node::server(host)).collect();
        let instances = records.iter().chain(&servers).map(|record| Instance::of(record));
        let instances = instances.filter(|&one| self.selects(one));
        // Only the node of this record is shown.
        let agent = self.agent.map(|agent| node::server(&agent.to_string()));
        let agent = agent.as_deref().map(Instance::of).filter(|&one| self.selects(one));
        match &self.endpoint {
            Endpoint::Services => {
                let mut services: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
                let matches = |&one: &Instance<'_>| {
                    self.filter.is_empty() || self.filter.matches(&CatalogEntry::of(one, datacenter))
                };
                for spec in instances.filter(matches).map(Instance::spec) {
                    services.entry(spec.service.as_str()).or_default().extend(&spec.tags);
                }
                json(&services)
            }
            Endpoint::CatalogService(_) => self.choices(instances, |one| CatalogEntry::of(one, datacenter)),
            Endpoint::HealthService(_) => self.choices(instances, |one| HealthEntry::of(one, datacenter)),
            Endpoint::Nodes => {
                self.array(one_per_node(instances.chain(agent)).map(|one| Node::of(one, datacenter)))
            }
            Endpoint::Node(_) | Endpoint::NodeServices(_) => {
                self.node(instances.collect(), agent, datacenter)
            }
            Endpoint::ServiceChecks(_) => self.array(instances.flat_map(view::checks)),
            Endpoint::NodeChecks(_) | Endpoint::State(None) => {
                self.array(all_checks(instances.collect(), agent))
            }
            Endpoint::State(Some(health)) => {
                self.array(all_checks(instances.collect(), agent).filter(|check| check.health == *health))
            }
        }
    }

    fn selects(&self, instance: Instance<'_>) -> bool {
        let is_listed = match &self.endpoint {
            // Callers choose instances from these lists, and by default Spring's ignore the checks. An instance in
            // maintenance stays, as in Consul.
            Endpoint::HealthService(_) | Endpoint::CatalogService(_) => {
                instance.spec().status != Status::Draining
            }
            Endpoint::Node(name) | Endpoint::NodeServices(name) | Endpoint::NodeChecks(name) => {
                instance.node().eq_ignore_ascii_case(name)
            }
            _ => true,
        };
        let has_pair = |(key, value): &(String, String)| {
            instance.node_meta().any(|pair| pair == (key.as_str(), value.as_str()))
        };
        is_listed
            && (!self.passing || instance.health() == Health::Passing)
            && self.tags.iter().all(|tag| instance.has_tag(tag))
            && self.node_meta.iter().all(has_pair)
    }

    /// Encodes a list from which callers choose an instance.
    fn choices<'a, T: Serialize>(
        &self,
        instances: impl Iterator<Item = Instance<'a>>,
        view: impl Fn(Instance<'a>) -> T,
    ) -> Vec<u8> {
        let mut matching = Vec::from_iter(
            instances.filter(|&one| self.filter.is_empty() || self.filter.matches(&view(one))),
        );
        crate::passing::prefer_passing(&mut matching, |instance| instance.spec());
        json_array(matching.into_iter().map(view))
    }

    /// Encodes the items that match the filter.
    fn array<T: Serialize>(&self, items: impl Iterator<Item = T>) -> Vec<u8> {
        json_array(items.filter(|item| self.filter.matches(item)))
    }

    /// Encodes a node with its instances. An unknown node is `null`, as in Consul.
    fn node(&self, instances: Vec<Instance<'_>>, agent: Option<Instance<'_>>, datacenter: &str) -> Vec<u8> {
        let Some(latest) = one_per_node(instances.iter().copied().chain(agent)).next() else {
            return match self.endpoint {
                Endpoint::Node(_) => b"null".to_vec(),
                _ => br#"{"Node":null,"Services":null}"#.to_vec(),
            };
        };
        let node = Node::of(latest, datacenter);
        let services = instances.iter().map(|&instance| (instance.id(), Service::of(instance)));
        let services = services.filter(|(_, service)| self.filter.matches(service));
        match self.endpoint {
            Endpoint::Node(_) => json(&NodeWith { node, services: services.collect::<BTreeMap<_, _>>() }),
            _ => json(&NodeWith { node, services: services.map(|(_, service)| service).collect::<Vec<_>>() }),
        }
    }
}

/// Returns the checks of the nodes, then those of the instances. The node of `agent` may have no instance.
fn all_checks<'a>(
    instances: Vec<Instance<'a>>,
    agent: Option<Instance<'a>>,
) -> impl Iterator<Item = Check<'a>> {
    let with_agent = instances.iter().copied().filter(|instance| !instance.is_external()).chain(agent);
    let of_nodes: Vec<_> = one_per_node(with_agent).flat_map(view::node_checks).collect();
    of_nodes.into_iter().chain(instances.into_iter().flat_map(view::checks))
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the views have only string keys")
}

fn json_array<T: Serialize>(items: impl Iterator<Item = T>) -> Vec<u8> {
    let mut body = Vec::new();
    serde::Serializer::collect_seq(&mut serde_json::Serializer::new(&mut body), items)
        .expect("the views have only string keys");
    body
}
