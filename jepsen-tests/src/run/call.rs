//! The parameters, results and errors of registry calls, shared by all clients.

use std::collections::BTreeMap;
use std::time::Duration;

use flux::{Code, Instance};

use crate::artifacts::DENIED;
use crate::history::{Entry, VALUE, service_of};

/// A result and its revision, if the response has one.
#[derive(Debug)]
pub(super) struct Reply<T> {
    pub(super) revision: Option<u64>,
    pub(super) value: T,
}

/// A failed call.
#[derive(Debug)]
pub(super) struct CallError {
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

impl CallError {
    pub(super) fn unknown(message: impl Into<String>) -> Self {
        Self { no_effect: false, code: String::new(), message: message.into() }
    }

    pub(super) fn refused(message: impl Into<String>) -> Self {
        Self { no_effect: true, code: String::new(), message: message.into() }
    }
}

impl From<flux::Error> for CallError {
    fn from(error: flux::Error) -> Self {
        Self {
            no_effect: error.had_no_effect(),
            code: error.code().as_str().into(),
            message: match error.code() {
                Code::Unauthenticated | Code::PermissionDenied => format!("{DENIED}: {error}"),
                _ => error.to_string(),
            },
        }
    }
}

impl<'a> Write<'a> {
    pub(super) fn new(key: &'a str, value: u64, ttl: Duration, expected: Option<u64>) -> Self {
        Self { key, service: service_of(key), value, ttl, expected }
    }

    pub(super) fn instance(&self) -> Instance {
        let port = port_of(self.value);
        let mut instance = Instance::new(self.service, "127.0.0.1", port).id(self.key).ttl(self.ttl);
        instance.metadata.insert(VALUE.into(), self.value.to_string());
        instance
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
