//! One interface over three ways to call the registry: flux calls, a flux pipeline, and one node's REST API.

use std::collections::BTreeMap;
use std::time::Duration;

use flux::{Code, Instance, WriteOptions};

use super::rest::Rest;
use crate::history::{Consistency, Entry, VALUE, service_of};

/// A client of the registry.
#[derive(Clone, Debug)]
pub(super) enum Door {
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

/// A result and its revision, if the response has one.
#[derive(Debug)]
pub(super) struct Found<T> {
    pub(super) revision: Option<u64>,
    pub(super) value: T,
}

/// A failed call.
#[derive(Debug)]
pub(super) struct Trouble {
    /// Whether the call certainly changed nothing.
    pub(super) no_effect: bool,
    /// The registry's error code, or empty.
    pub(super) code: String,
    pub(super) message: String,
}

/// The parameters of a registration.
#[derive(Debug)]
pub(super) struct Write<'a> {
    pub(super) key: &'a str,
    pub(super) service: &'a str,
    pub(super) value: u64,
    pub(super) ttl: Duration,
    pub(super) expected: Option<u64>,
}

impl Trouble {
    pub(super) fn unknown(message: impl Into<String>) -> Self {
        Self { no_effect: false, code: String::new(), message: message.into() }
    }

    pub(super) fn refused(message: impl Into<String>) -> Self {
        Self { no_effect: true, code: String::new(), message: message.into() }
    }
}

impl From<flux::Error> for Trouble {
    fn from(error: flux::Error) -> Self {
        Self {
            no_effect: error.had_no_effect(),
            code: error.code().as_str().into(),
            message: error.to_string(),
        }
    }
}

impl<'a> Write<'a> {
    pub(super) fn new(key: &'a str, value: u64, ttl: Duration, expected: Option<u64>) -> Self {
        Self { key, service: service_of(key), value, ttl, expected }
    }

    fn instance(&self) -> Instance {
        let port = port_of(self.value);
        let mut instance = Instance::new(self.service, "127.0.0.1", port).id(self.key).ttl(self.ttl);
        instance.metadata.insert(VALUE.into(), self.value.to_string());
        instance
    }
}

impl Door {
    pub(super) async fn put(&self, write: &Write<'_>) -> Result<Found<Entry>, Trouble> {
        let options = WriteOptions { expected_revision: write.expected, ..WriteOptions::default() };
        let answer = match self {
            Self::Node(node) => return node.put(write).await,
            Self::Flux(client) => client.put(&write.instance(), options).await?,
            Self::Pipeline { writes, .. } => writes.register(&write.instance(), options).await?,
        };
        Ok(Found { revision: Some(answer.value.mod_rev), value: entry(&answer.value) })
    }

    pub(super) async fn deregister(&self, key: &str, reg_rev: Option<u64>) -> Result<Found<bool>, Trouble> {
        match self {
            Self::Node(node) => node.deregister(key, reg_rev).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => {
                let answer = client.deregister(key, reg_rev).await?;
                Ok(Found { revision: Some(answer.revision), value: answer.value })
            }
        }
    }

    pub(super) async fn renew(&self, key: &str, reg_rev: u64) -> Result<Found<bool>, Trouble> {
        match self {
            Self::Node(node) => node.renew(key, reg_rev).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => {
                let answer = client.heartbeat(key, reg_rev).await?;
                Ok(Found { revision: Some(answer.revision), value: answer.value })
            }
        }
    }

    pub(super) async fn get(&self, key: &str) -> Result<Found<Option<Entry>>, Trouble> {
        match self {
            Self::Node(node) => node.get(key).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => match client.get(key).await {
                Ok(answer) => {
                    Ok(Found { revision: Some(answer.revision), value: Some(entry(&answer.value)) })
                }
                Err(error) if error.code() == Code::NotFound => Ok(Found { revision: None, value: None }),
                Err(error) => Err(error.into()),
            },
        }
    }

    pub(super) async fn list(
        &self,
        service: Option<&str>,
        consistency: Consistency,
    ) -> Result<Found<Vec<Entry>>, Trouble> {
        match self {
            Self::Node(node) => node.list(service, consistency).await,
            Self::Flux(client) | Self::Pipeline { client, .. } => {
                let answer = match consistency {
                    Consistency::Linearizable => client.list(service).await?,
                    Consistency::Stale => client.list_stale(service).await?,
                };
                Ok(Found { revision: Some(answer.revision), value: answer.value.iter().map(entry).collect() })
            }
        }
    }
}

/// Converts an instance to its history form.
pub(super) fn entry(instance: &Instance) -> Entry {
    let value = value_of(&instance.metadata, instance.port);
    Entry(instance.id.clone(), value, instance.reg_rev, instance.mod_rev)
}

/// Derives an instance's port from `value`, as a redundant copy for [`value_of`].
pub(super) fn port_of(value: u64) -> u16 {
    (value % u64::from(u16::MAX)) as u16 + 1
}

/// Returns the value in `metadata`, or `None` if `port` does not match it, which means that records were mixed up.
pub(super) fn value_of(metadata: &BTreeMap<String, String>, port: u16) -> Option<u64> {
    let value = metadata.get(VALUE)?.parse().ok()?;
    (port == port_of(value)).then_some(value)
}
