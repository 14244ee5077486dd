//! Turns [`Options`] into process specs with ports, arguments and directories. Does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
};

use crate::launcher::{
    adapters::reserved_ports,
    options::{Host, Options},
    ports::{self, Assigned, PortRequest, Ports},
    spec::{Kind, ProcessSpec, node_urls},
};

#[cfg(test)]
mod tests;

/// The limits follow from the size of one machine and from the default ports. Node n uses 8081 + 100 (n - 1), and with
/// more processes the port ranges of nodes, balancers and backends would overlap.
const NODES_MAX: usize = 9;
const BALANCERS_MAX: usize = 9;
pub(crate) const BACKENDS_MAX: usize = 90;

/// The reason why a cluster cannot be planned.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    /// A process count is out of range.
    #[error("the number of {what} must be between {min} and {max}, but is {count}")]
    Count {
        /// The kind of process: `nodes`, `balancers` or `backends`.
        what: &'static str,
        /// The requested number.
        count: usize,
        /// The minimum.
        min: usize,
        /// The maximum.
        max: usize,
    },
    /// A port could not be assigned.
    #[error(transparent)]
    Port(#[from] ports::Error),
}

/// The processes to start, and the listeners that did not get their default ports.
#[derive(Debug)]
pub(crate) struct Plan {
    pub specs: Vec<ProcessSpec>,
    pub moved: Vec<Assigned>,
}

/// Plans all processes of a cluster in `dir`, run by `exe`.
pub(crate) fn plan(
    options: &Options,
    dir: &Path,
    exe: &Path,
    free_below: u16,
    is_free: impl FnMut(u16) -> bool,
) -> Result<Plan, Error> {
    within("nodes", options.nodes, 1, NODES_MAX)?;
    within("balancers", options.balancers, 0, BALANCERS_MAX)?;
    within("backends", options.backends, 0, BACKENDS_MAX)?;
    let slots = slots(options.nodes, options.balancers, 0..options.backends);
    let wants: Vec<PortRequest> = slots.iter().flat_map(Slot::wants).collect();
    let assigned = ports::assign(&wants, options.ports, &BTreeSet::new(), free_below, is_free)?;
    let mut ports = assigned.iter().map(|one| one.port);
    let addressed: Vec<(Slot, Vec<u16>)> =
        slots.into_iter().map(|slot| (slot, ports.by_ref().take(slot.ports().len()).collect())).collect();
    let members = members(options, &addressed);
    let registry = registry(options, &addressed);
    let context = Context { options, dir, exe, members: &members, registry: &registry };
    let specs = addressed.iter().map(|(slot, ports)| context.spec(*slot, ports)).collect();
    let moved = assigned.into_iter().filter(|one| options.ports != Ports::Free && one.moved()).collect();
    Ok(Plan { specs, moved })
}

/// Plans one more sample backend in addition to `existing`.
pub(crate) fn plan_backend(
    options: &Options,
    existing: &[ProcessSpec],
    dir: &Path,
    exe: &Path,
    free_below: u16,
    is_free: impl FnMut(u16) -> bool,
) -> Result<ProcessSpec, Error> {
    let index = (0..).find(|index| !existing.iter().any(|spec| spec.name == Slot::Backend(*index).name()));
    let slot = Slot::Backend(index.expect("some backend index is unused"));
    within(
        "backends",
        existing.iter().filter(|spec| matches!(spec.kind, Kind::Backend { .. })).count() + 1,
        0,
        BACKENDS_MAX,
    )?;
    let reserved = reserved_ports(existing);
    let assigned = ports::assign(&slot.wants(), options.ports, &reserved, free_below, is_free)?;
    let ports: Vec<u16> = assigned.iter().map(|one| one.port).collect();
    let registry = node_urls(existing).join(",");
    let context = Context { options, dir, exe, members: "", registry: &registry };
    Ok(context.spec(slot, &ports))
}

fn within(what: &'static str, count: usize, min: usize, max: usize) -> Result<(), Error> {
    if (min..=max).contains(&count) { Ok(()) } else { Err(Error::Count { what, count, min, max }) }
}

/// The role of a process and its zero-based index within that role.
#[derive(Clone, Copy, Debug)]
enum Slot {
    Node(usize),
    Balancer(usize),
    Backend(usize),
}

fn slots(nodes: usize, balancers: usize, backends: std::ops::Range<usize>) -> Vec<Slot> {
    let nodes = (0..nodes).map(Slot::Node);
    nodes.chain((0..balancers).map(Slot::Balancer)).chain(backends.map(Slot::Backend)).collect()
}

impl Slot {
    fn name(self) -> String {
        match self {
            Slot::Node(n) => format!("node-{}", n + 1),
            Slot::Balancer(n) => format!("lb-{}", n + 1),
            Slot::Backend(n) => format!("backend-{}", n + 1),
        }
    }

    /// Returns the address that the process listens on.
    fn host(self, options: &Options) -> IpAddr {
        self.own_host(options).map_or(options.host.into(), |host| host.address)
    }

    fn own_host(self, options: &Options) -> Option<&Host> {
        match self {
            Slot::Node(index) => options.hosts.get(index),
            Slot::Balancer(_) | Slot::Backend(_) => None,
        }
    }

    /// Returns the default ports, in the order that [`Context::spec`] expects.
    fn ports(self) -> Vec<(&'static str, u16)> {
        let n = |index: usize| u16::try_from(index).expect("counts are checked to be small");
        match self {
            Slot::Node(i) => {
                let step = 100 * n(i);
                vec![("rest", 8081 + step), ("grpc", 9091 + step), ("peer", 7091 + step)]
            }
            Slot::Balancer(i) => {
                let http = if i == 0 { 8080 } else { 8069 + n(i) };
                vec![("http", http), ("admin", 8060 + n(i))]
            }
            Slot::Backend(i) => vec![("http", 8082 + n(i)), ("metrics", 9092 + n(i))],
        }
    }

    fn wants(&self) -> Vec<PortRequest> {
        let want = |(what, port)| PortRequest { owner: format!("{} {what}", self.name()), port };
        self.ports().into_iter().map(want).collect()
    }
}

fn members(options: &Options, addressed: &[(Slot, Vec<u16>)]) -> String {
    let peers = addressed.iter().filter_map(|(slot, ports)| match slot {
        Slot::Node(index) => Some(format!("{}={}", index + 1, address(slot.host(options), ports[2]))),
        _ => None,
    });
    peers.collect::<Vec<_>>().join(",")
}

fn registry(options: &Options, addressed: &[(Slot, Vec<u16>)]) -> String {
    let rests = addressed.iter().filter_map(|(slot, ports)| match slot {
        Slot::Node(_) => Some(url(slot.host(options), ports[0])),
        _ => None,
    });
    rests.collect::<Vec<_>>().join(",")
}

fn url(host: impl Into<IpAddr>, port: u16) -> String {
    format!("http://{}", address(host, port))
}

fn address(host: impl Into<IpAddr>, port: u16) -> String {
    SocketAddr::from((host, port)).to_string()
}

/// The settings that all processes of a cluster share.
struct Context<'a> {
    options: &'a Options,
    dir: &'a Path,
    exe: &'a Path,
    members: &'a str,
    registry: &'a str,
}

impl Context<'_> {
    fn spec(&self, slot: Slot, ports: &[u16]) -> ProcessSpec {
        let name = slot.name();
        let dir = self.dir.join(&name);
        let (kind, role, args, extra) = match slot {
            Slot::Node(index) => self.node(index, &name, ports),
            Slot::Balancer(_) => self.balancer(&name, ports),
            Slot::Backend(_) => self.backend(ports),
        };
        let argv = [self.exe.display().to_string(), role.to_string()];
        let args = args.into_iter().flat_map(|(flag, value)| [flag.to_string(), value]);
        let argv = argv.into_iter().chain(args).chain(extra.iter().cloned()).collect();
        let netns = slot.own_host(self.options).and_then(|host| host.netns.clone());
        let open_to = matches!(slot, Slot::Node(_)).then(|| self.open_to()).flatten();
        ProcessSpec { name, kind, argv, env: BTreeMap::from_iter(open_to), dir, netns }
    }

    /// Returns the variable that lets nodes beyond loopback serve the cluster's own addresses. A flag overrides it.
    fn open_to(&self) -> Option<(String, String)> {
        let all =
            [self.options.host.into()].into_iter().chain(self.options.hosts.iter().map(|host| host.address));
        let addresses =
            Vec::from_iter(all.filter(|address| !address.is_loopback()).map(|address| address.to_string()));
        (!addresses.is_empty()).then(|| ("REGISTRY_OPEN_TO".to_owned(), addresses.join(",")))
    }

    fn node(&self, index: usize, name: &str, ports: &[u16]) -> Planned<'_> {
        let id = u64::try_from(index + 1).expect("counts are checked to be small");
        let host = Slot::Node(index).host(self.options);
        let [rest, grpc, peer] = [ports[0], ports[1], ports[2]].map(|port| address(host, port));
        let kind = Kind::Node {
            id,
            rest: url(host, ports[0]),
            grpc: url(host, ports[1]),
            peer: url(host, ports[2]),
        };
        let args = vec![
            ("--id", id.to_string()),
            ("--name", name.to_string()),
            ("--dir", "data".to_string()),
            ("--rest", rest),
            ("--grpc", grpc),
            ("--peer", peer),
            ("--members", self.members.to_string()),
        ];
        (kind, "node", args, &self.options.node_args)
    }

    fn balancer(&self, name: &str, ports: &[u16]) -> Planned<'_> {
        let host = self.options.host;
        let kind = Kind::Balancer { http: url(host, ports[0]), admin: url(host, ports[1]) };
        let mut args = vec![
            ("--name", name.to_string()),
            ("--host", host.to_string()),
            ("--port", ports[0].to_string()),
            ("--admin", address(host, ports[1])),
            ("--registry", self.registry.to_string()),
            ("--state-dir", "data".to_string()),
        ];
        args.extend(self.options.strategy.clone().map(|strategy| ("--strategy", strategy)));
        (kind, "balancer", args, &self.options.balancer_args)
    }

    fn backend(&self, ports: &[u16]) -> Planned<'_> {
        let (host, service) = (self.options.host, self.options.service.clone());
        let id = format!("{service}-{host}-{}", ports[0]);
        let kind = Kind::Backend {
            service: service.clone(),
            id,
            url: url(host, ports[0]),
            metrics: url(host, ports[1]),
        };
        let args = vec![
            ("--service", service),
            ("--host", host.to_string()),
            ("--port", ports[0].to_string()),
            ("--metrics-port", ports[1].to_string()),
            ("--registry", self.registry.to_string()),
        ];
        (kind, "backend", args, &self.options.backend_args)
    }
}

/// A process's kind, subcommand, generated flags and extra arguments.
type Planned<'a> = (Kind, &'static str, Vec<(&'static str, String)>, &'a Vec<String>);
