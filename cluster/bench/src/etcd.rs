//! The etcd baseline: three local nodes with default settings, and the few messages of its gRPC API
//! (api/etcdserverpb/rpc.proto and v3lock.proto) that the comparisons need.

mod watch;

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use http::uri::PathAndQuery;
use tonic::{Request, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

pub(crate) use self::watch::Watch;
use super::{
    external::spawn,
    load::Caller,
    machine,
    net::{connect, free_port},
    relay,
};

/// Time for the nodes to elect a leader.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// Interval between checks for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The oldest release that is worth comparing with. Debian's package is much older, and slower.
pub(crate) const OLDEST: (u32, u32) = (3, 7);

/// Returns whether `version` is at least [`OLDEST`].
pub(crate) fn is_current(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= OLDEST
}

/// Returns etcd's version, or `None` if it is not installed.
pub(crate) fn version() -> Option<String> {
    let output = Command::new("etcd").arg("--version").stderr(Stdio::null()).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Some(text.lines().next()?.rsplit(' ').next()?.to_owned())
}

/// A three-node etcd cluster, which is killed on drop.
#[derive(Debug)]
pub(crate) struct Etcd {
    nodes: Vec<Child>,
    leader: String,
}

impl Etcd {
    /// Starts three nodes on free ports, with `round_trip` added between them, and waits for a leader.
    pub async fn launch(dir: &Path, round_trip: Duration) -> Result<Self> {
        let ports: Vec<[u16; 2]> = (0..3).map(|_| Ok([free_port()?, free_port()?])).collect::<Result<_>>()?;
        let listener = |n: usize| SocketAddr::from((Ipv4Addr::LOCALHOST, ports[n][1]));
        let advertise =
            |n| if round_trip.is_zero() { Ok(listener(n)) } else { relay::start(listener(n), round_trip) };
        let advertised = [advertise(0)?, advertise(1)?, advertise(2)?];
        let peer = |n: usize| format!("http://{}", advertised[n]);
        let members = (0..3).map(|n| format!("e{n}={}", peer(n))).collect::<Vec<_>>().join(",");
        let clients: Vec<String> =
            ports.iter().map(|ports| format!("http://127.0.0.1:{}", ports[0])).collect();
        let mut etcd = Self { nodes: Vec::new(), leader: String::new() };
        for (n, client) in clients.iter().enumerate() {
            let args = [
                ("--name", format!("e{n}")),
                ("--data-dir", dir.join(format!("e{n}")).display().to_string()),
                ("--listen-client-urls", client.clone()),
                ("--advertise-client-urls", client.clone()),
                ("--listen-peer-urls", format!("http://{}", listener(n))),
                ("--initial-advertise-peer-urls", peer(n)),
                ("--initial-cluster", members.clone()),
                ("--initial-cluster-state", "new".into()),
                ("--logger", "zap".into()),
                ("--log-level", "warn".into()),
            ];
            let args = args.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
            let log = dir.join(format!("e{n}.log"));
            etcd.nodes.push(spawn("etcd", args, &log)?);
        }
        let deadline = Instant::now() + READY_WITHIN;
        while Instant::now() < deadline {
            for client in &clients {
                if is_leader(client).await {
                    etcd.leader.clone_from(client);
                    return Ok(etcd);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let output = std::fs::read_to_string(dir.join("e0.log")).unwrap_or_default();
        let last = output.lines().last().unwrap_or("(empty)").to_owned();
        bail!("etcd elected no leader within {READY_WITHIN:?}; last log line: {last}")
    }

    /// Opens `connections` connections to the leader.
    pub async fn clients(&self, connections: usize) -> Result<Vec<Client>> {
        let mut clients = Vec::with_capacity(connections);
        for _ in 0..connections {
            clients.push(Client(Grpc::new(connect(&self.leader).await?)));
        }
        Ok(clients)
    }

    /// Returns whether the first leader is still the leader.
    pub async fn leader_unchanged(&self) -> bool {
        is_leader(&self.leader).await
    }

    /// Returns the total CPU time of all nodes.
    pub fn cpu_time(&self) -> Duration {
        self.nodes.iter().filter_map(|node| i32::try_from(node.id()).ok()).map(machine::cpu_time).sum()
    }

    /// Returns the resident memory of each node, in MiB.
    pub fn rss_mib(&self) -> Vec<f64> {
        self.nodes.iter().filter_map(|node| i32::try_from(node.id()).ok()).map(machine::rss_mib).collect()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // This fails only if the process has already exited.
            drop(node.kill());
            drop(node.wait());
        }
    }
}

async fn is_leader(client: &str) -> bool {
    let asked = async {
        let mut client = Grpc::new(connect(client).await.ok()?);
        let path = PathAndQuery::from_static("/etcdserverpb.Maintenance/Status");
        client.ready().await.ok()?;
        let output =
            client.unary(Request::new(Empty {}), path, ProstCodec::<_, StatusResponse>::default()).await;
        let output = output.ok()?.into_inner();
        Some(output.leader != 0 && output.leader == output.header?.member_id)
    };
    tokio::time::timeout(Duration::from_secs(1), asked).await.ok().flatten().unwrap_or(false)
}

/// One connection to a node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Client(Grpc<Channel>);

impl Client {
    /// Puts one key.
    pub async fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), Status> {
        self.call("/etcdserverpb.KV/Put", PutRequest { key, value }).await.map(|Empty {}| ())
    }

    /// Reads one key linearizably and returns whether it exists.
    pub async fn get(&mut self, key: Vec<u8>) -> Result<bool, Status> {
        Ok(self.count(RangeRequest { key, range_end: Vec::new() }).await? == 1)
    }

    /// Reads all keys with `prefix` linearizably and returns their number.
    pub async fn range(&mut self, prefix: Vec<u8>) -> Result<usize, Status> {
        let mut range_end = prefix.clone();
        if let Some(last) = range_end.last_mut() {
            *last += 1; // the prefixes end with a slash, so this cannot overflow
        }
        self.count(RangeRequest { key: prefix, range_end }).await
    }

    async fn count(&mut self, range: RangeRequest) -> Result<usize, Status> {
        self.call("/etcdserverpb.KV/Range", range).await.map(|RangeResponse { kvs }| kvs.len())
    }

    /// Creates the lease `id`.
    pub async fn grant(&mut self, id: i64, ttl_s: i64) -> Result<(), Status> {
        self.call("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl_s, id }).await.map(|Empty {}| ())
    }

    /// Waits for a lock, and returns the key that releases it.
    pub async fn lock(&mut self, name: Vec<u8>, lease: i64) -> Result<Vec<u8>, Status> {
        self.call("/v3lockpb.Lock/Lock", LockRequest { name, lease }).await.map(|LockResponse { key }| key)
    }

    pub async fn unlock(&mut self, key: Vec<u8>) -> Result<(), Status> {
        self.call("/v3lockpb.Lock/Unlock", UnlockRequest { key }).await.map(|Empty {}| ())
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        self.0.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (path, codec) = (PathAndQuery::from_static(path), ProstCodec::<Q, A>::default());
        Ok(self.0.unary(Request::new(request), path, codec).await?.into_inner())
    }
}

/// A caller that puts values of `value_bytes` bytes.
#[derive(Clone, Debug)]
pub(crate) struct Puts {
    pub client: Client,
    pub key: fn(u64) -> String,
    pub value_bytes: usize,
}

impl Caller for Puts {
    async fn call(&mut self, nth: u64) -> Result<(), Status> {
        self.client.put((self.key)(nth).into_bytes(), vec![b'v'; self.value_bytes]).await
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LeaseGrantRequest {
    #[prost(int64, tag = "1")]
    ttl_s: i64,
    #[prost(int64, tag = "2")]
    id: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LockRequest {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LockResponse {
    #[prost(bytes = "vec", tag = "2")]
    key: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct UnlockRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

#[cfg(test)]
mod tests {
    #[test]
    fn old_releases_are_not_current() {
        let versions = ["3.4.23", "3.7.0", "3.10.1", "4.0.0-alpha.1", "unknown"];
        assert_eq!(versions.map(super::is_current), [false, true, true, true, false]);
    }
}
