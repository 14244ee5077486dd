//! The same reads and writes of keys, for each system.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use proto::registry::v1::{self as pb, keys_client::KeysClient};
use tonic::{Status, transport::Channel};

use crate::{
    consul::Http,
    etcd,
    load::Caller,
    net::connect,
    registry::nodes::{Nodes, VALUE_BYTES, key, name},
};

/// A way to reach the leader of a cluster.
#[derive(Clone)]
pub(crate) enum System {
    /// One client, which batches concurrent calls.
    Sdk(flux::Client),
    /// One gRPC call for each operation.
    Unary(Vec<KeysClient<Channel>>),
    Etcd(Vec<etcd::Client>),
    Consul(SocketAddr),
}

#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Put,
    /// A linearizable read of a key that exists.
    Get,
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "writes",
            Self::Get => "linearizable reads",
        }
    }
}

impl System {
    /// Opens `connections` connections to the leader, once it serves keys.
    pub(in crate::registry) async fn unary(nodes: &Nodes, connections: usize) -> Result<Self> {
        nodes.sdk().await?;
        let leader = nodes.leader().await?.grpc;
        let channels = try_join_all((0..connections).map(|_| connect(&leader))).await?;
        Ok(Self::Unary(channels.into_iter().map(KeysClient::new).collect()))
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Sdk(_) | Self::Unary(_) => "flux",
            Self::Etcd(_) => "etcd",
            Self::Consul(_) => "Consul",
        }
    }

    pub async fn callers(&self, operation: Operation, count: usize) -> Result<Vec<KeyCaller>> {
        let mut callers = Vec::new();
        for nth in 0..count {
            let connection = match self {
                Self::Sdk(client) => Connection::Sdk(client.keys()),
                Self::Unary(clients) => Connection::Unary(clients[nth % clients.len()].clone()),
                Self::Etcd(clients) => Connection::Etcd(clients[nth % clients.len()].clone()),
                Self::Consul(address) => Connection::Consul(Http::connect(*address).await?),
            };
            callers.push(KeyCaller { connection, operation, name: name(), seq: 0 });
        }
        Ok(callers)
    }
}

enum Connection {
    Sdk(flux::Keys),
    Unary(KeysClient<Channel>),
    Etcd(etcd::Client),
    Consul(Http),
}

pub(crate) struct KeyCaller {
    connection: Connection,
    operation: Operation,
    /// With `seq`, numbers the unary writes as the SDK does.
    name: String,
    seq: u64,
}

impl KeyCaller {
    async fn put(&mut self, key: String) -> Result<()> {
        // Writing the same value again would change nothing in flux and Consul.
        let mut value = vec![0; VALUE_BYTES];
        fastrand::fill(&mut value);
        match &mut self.connection {
            Connection::Sdk(keys) => drop(keys.put(&key, value).await?),
            Connection::Unary(client) => {
                self.seq += 1;
                let mut request = pb::PutKeyRequest::default();
                (request.key, request.value) = (key, value);
                (request.client, request.seq) = (self.name.clone(), self.seq);
                client.put_key(request).await?;
            }
            Connection::Etcd(client) => client.put(key.into_bytes(), value).await?,
            Connection::Consul(http) => drop(http.put(&format!("/v1/kv/{key}"), value).await?),
        }
        Ok(())
    }

    async fn get(&mut self, key: String) -> Result<()> {
        let found = match &mut self.connection {
            Connection::Sdk(keys) => keys.get(&key).await?.value.is_some(),
            Connection::Unary(client) => {
                let request = pb::GetKeyRequest { key, ..Default::default() };
                client.get_key(request).await?.into_inner().entry.is_some()
            }
            Connection::Etcd(client) => client.get(key.into_bytes()).await?,
            Connection::Consul(http) => http.get(&format!("/v1/kv/{key}?consistent&raw")).await? > 0,
        };
        ensure!(found, "a key that was written is missing");
        Ok(())
    }
}

impl Caller for KeyCaller {
    async fn call(&mut self, nth: u64) -> Result<(), Status> {
        let result = match self.operation {
            Operation::Put => self.put(key(nth)).await,
            Operation::Get => self.get(key(nth)).await,
        };
        result.map_err(|error| Status::unknown(format!("{error:#}")))
    }
}
