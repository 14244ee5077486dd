//! One interface over three ways to call the registry: flux calls, a flux pipeline, and one node's REST API.

use flux::{Code, WriteOptions};

use super::call::{CallError, Reply, Write, entry};
use super::rest::Rest;
use crate::history::{Consistency, Entry};

/// A client of the registry.
#[derive(Clone, Debug)]
pub(super) enum RegistryClient {
    /// The SDK, which fails over between nodes and prefers the leader.
    Flux(flux::Client),
    /// The SDK, with registrations sent through a pipeline that numbers and retries them.
    Pipeline {
        /// Used for all other calls, because the response to a retried deregistration lacks the revision that it
        /// created.
        client: flux::Client,
        /// Has a timeout long enough for one retry.
        writes: flux::Pipeline,
    },
    /// One node's REST API, without failover.
    Node(Box<Rest>),
}

impl RegistryClient {
    pub(super) async fn put(&self, write: &Write<'_>) -> Result<Reply<Entry>, CallError> {
        let options = WriteOptions { expected_revision: write.expected, ..WriteOptions::default() };
        let answer = match self {
            Self::Node(node) => return node.put(write).await,
            Self::Flux(client) => client.put(&write.instance(), options).await?,
            Self::Pipeline { writes, .. } => writes.register(&write.instance(), options).await?,
        };
        Ok(Reply { revision: Some(answer.value.mod_rev), value: entry(&answer.value) })
    }

    pub(super) async fn deregister(&self, key: &str, reg_rev: Option<u64>) -> Result<Reply<bool>, CallError> {
        match self {
            Self::Node(node) => node.deregister(key, reg_rev).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => {
                let answer = client.deregister(key, reg_rev).await?;
                Ok(Reply { revision: Some(answer.revision), value: answer.value })
            }
        }
    }

    pub(super) async fn renew(&self, key: &str, reg_rev: u64) -> Result<Reply<bool>, CallError> {
        match self {
            Self::Node(node) => node.renew(key, reg_rev).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => {
                let answer = client.heartbeat(key, reg_rev).await?;
                Ok(Reply { revision: Some(answer.revision), value: answer.value })
            }
        }
    }

    pub(super) async fn get(&self, key: &str) -> Result<Reply<Option<Entry>>, CallError> {
        match self {
            Self::Node(node) => node.get(key).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => match client.get(key).await {
                Ok(answer) => {
                    Ok(Reply { revision: Some(answer.revision), value: Some(entry(&answer.value)) })
                }
                Err(error) if error.code() == Code::NotFound => Ok(Reply { revision: None, value: None }),
                Err(error) => Err(error.into()),
            },
        }
    }

    pub(super) async fn list(
        &self,
        service: Option<&str>,
        consistency: Consistency,
    ) -> Result<Reply<Vec<Entry>>, CallError> {
        match self {
            Self::Node(node) => node.list(service, consistency).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => {
                let answer = match consistency {
                    Consistency::Linearizable => client.list(service).await?,
                    Consistency::Stale => client.list_stale(service).await?,
                };
                Ok(Reply { revision: Some(answer.revision), value: answer.value.iter().map(entry).collect() })
            }
        }
    }
}
