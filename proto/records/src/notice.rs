//! What a balancer tells the registry about itself and its traffic. No barrier waits for a notice.
//!
//! A notice travels as the JSON of [`Notice`]. A reader skips the kinds that it does not know.

#[cfg(test)]
mod tests;

use std::str::FromStr;

use serde::de::IntoDeserializer;
use serde::{Deserialize, Serialize};

use crate::FloatingAddress;

/// The limit on the JSON of one notice.
pub const NOTICE_BYTES_MAX: usize = 8 << 10;

/// The length to which [`Notice::shorten`] cuts a description.
const TEXT_BYTES_MAX: usize = 512;

/// A fact that one balancer reports for as long as it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Notice {
    /// The instance `id` is in rotation, but gets less traffic or is at its request limit.
    LessTraffic { service: String, id: String, reason: String },
    /// The balancer serves an instance although its lease has expired.
    Expired(ExpiredInstance),
    /// The balancer keeps refusing the requests of a service at their limit. `detail` says how many.
    Overloaded { service: String, detail: String },
    /// The number of requests that the balancer has refused for any reason. It only grows while the notice exists.
    Refused { service: String, count: u64 },
    /// A route from the balancer's file or from tags, which the registry does not store. `rejection` says why the balancer
    /// does not serve it.
    Route { service: String, source: String, name: String, rejection: Option<String> },
    /// A hash of the settings by which an access policy admits clients.
    Policy { name: String, digest: String },
    /// A hash of a top-level key of the balancer's file that should be the same on all hosts.
    Setting { key: String, digest: String },
    /// The state of the floating address on the balancer's host.
    Floating(FloatingAddress),
    /// The balancer ignores one of its registry addresses, because the node there belongs to the cluster `cluster_id`.
    OtherCluster { address: String, cluster_id: String },
    /// The balancer keeps routes that a rollback of the registry would have made public.
    KeptRoutes { service: String },
    /// The balancer keeps a service internal, because the registry has lost that setting.
    KeptInternal { service: String },
    /// The balancer cannot open the TCP port of a service.
    ClosedPort { service: String, reason: String },
    /// The balancer forwards TCP connections to a service that is being deployed.
    TcpDeploy { service: String },
    /// A caller that uses the SDK reports the results of its calls to a service.
    JudgedCalls { service: String },
    /// A body of a request or a response at the draining instance `id` is still moving.
    MovingBody { service: String, id: String },
    /// A draining instance of a service still has requests, and a route lets them await their response for this long.
    ResponseTimeout { service: String, timeout_ms: u64 },
    /// The balancer has cut `count` calls, streams or busy TCP connections in the drain of the instance `id`.
    Cut { service: String, id: String, count: u32 },
    /// The ids of the balancer's sealing keys, in the order of its file.
    SealKeys { ids: Vec<String> },
    /// No route of the balancer needs the stored certificate `id`, which is `NAME/AUTHORITY`.
    UnusedCertificate { id: String },
    /// A host has no certificate yet, and no order for it has failed.
    Ordering { host: String },
    /// The balancer serves a valid certificate for a host, but cannot take over or order the next one.
    BlockedRenewal { host: String, reason: String },
    /// The balancer orders no certificate for a routed host.
    ExcludedHost { host: String, reason: String },
    /// The certificate file of a routed host needs a successor by the Unix time `expires_ms`.
    ExpiringFile { host: String, expires_ms: u64 },
    /// A listener without `tls.auto` has only an expired certificate file for a host.
    ExpiredFile { host: String, reason: String },
}

/// A group of notices that are listed or replaced together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Topic {
    /// [`Notice::LessTraffic`], [`Notice::Expired`], [`Notice::Overloaded`] and [`Notice::Refused`].
    Traffic,
    /// [`Notice::Route`].
    Routes,
    /// [`Notice::Policy`].
    Policies,
    /// [`Notice::Setting`].
    Settings,
    /// [`Notice::Floating`].
    FloatingAddresses,
    /// [`Notice::OtherCluster`].
    OtherClusters,
    /// [`Notice::KeptRoutes`] and [`Notice::KeptInternal`].
    Protection,
    /// [`Notice::ClosedPort`].
    ClosedPorts,
    /// [`Notice::TcpDeploy`].
    TcpDeploys,
    /// [`Notice::JudgedCalls`].
    Callers,
    /// [`Notice::ResponseTimeout`], [`Notice::MovingBody`] and [`Notice::Cut`].
    Drains,
    /// All notices about certificates and their keys.
    Certificates,
}

/// Identifies a notice. A notice replaces the one that has the same key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NoticeKey {
    /// The notice's topic.
    pub topic: Topic,
    /// The service that it is about, or empty.
    pub service: String,
    kind: &'static str,
    subject: String,
}

/// An instance that a balancer keeps under `keepExpired`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredInstance {
    /// The instance id.
    pub id: String,
    /// The service.
    pub service: String,
    /// The registration that has expired.
    pub reg_rev: u64,
    /// The weight.
    pub weight: u32,
    /// The base URL.
    pub url: String,
    /// The version, or empty.
    pub version: String,
}

impl Notice {
    /// Returns what identifies the notice.
    pub fn key(&self) -> NoticeKey {
        let key = |topic, kind, service: &str, subject: &str| NoticeKey {
            topic,
            service: service.to_owned(),
            kind,
            subject: subject.to_owned(),
        };
        match self {
            Notice::LessTraffic { service, id, .. } => key(Topic::Traffic, "lessTraffic", service, id),
            Notice::Expired(instance) => key(Topic::Traffic, "expired", &instance.service, &instance.id),
            Notice::Overloaded { service, .. } => key(Topic::Traffic, "overloaded", service, ""),
            Notice::Refused { service, .. } => key(Topic::Traffic, "refused", service, ""),
            Notice::Route { service, source, name, .. } => {
                key(Topic::Routes, "route", service, &format!("{source} {name}"))
            }
            Notice::Policy { name, .. } => key(Topic::Policies, "policy", "", name),
            Notice::Setting { key: name, .. } => key(Topic::Settings, "setting", "", name),
            Notice::Floating(state) => {
                key(Topic::FloatingAddresses, "floating", "", &state.address.to_string())
            }
            Notice::OtherCluster { address, .. } => key(Topic::OtherClusters, "otherCluster", "", address),
            Notice::KeptRoutes { service } => key(Topic::Protection, "keptRoutes", service, ""),
            Notice::KeptInternal { service } => key(Topic::Protection, "keptInternal", service, ""),
            Notice::ClosedPort { service, .. } => key(Topic::ClosedPorts, "closedPort", service, ""),
            Notice::TcpDeploy { service } => key(Topic::TcpDeploys, "tcpDeploy", service, ""),
            Notice::ResponseTimeout { service, .. } => key(Topic::Drains, "responseTimeout", service, ""),
            Notice::JudgedCalls { service } => key(Topic::Callers, "judgedCalls", service, ""),
            Notice::MovingBody { service, id } => key(Topic::Drains, "movingBody", service, id),
            Notice::Cut { service, id, .. } => key(Topic::Drains, "cut", service, id),
            Notice::SealKeys { .. } => key(Topic::Certificates, "sealKeys", "", ""),
            Notice::UnusedCertificate { id } => key(Topic::Certificates, "unusedCertificate", "", id),
            Notice::Ordering { host } => key(Topic::Certificates, "ordering", "", host),
            Notice::BlockedRenewal { host, .. } => key(Topic::Certificates, "blockedRenewal", "", host),
            Notice::ExcludedHost { host, .. } => key(Topic::Certificates, "excludedHost", "", host),
            Notice::ExpiringFile { host, .. } => key(Topic::Certificates, "expiringFile", "", host),
            Notice::ExpiredFile { host, .. } => key(Topic::Certificates, "expiredFile", "", host),
        }
    }

    /// Returns the host name that a notice about certificates concerns.
    pub fn host(&self) -> Option<&str> {
        match self {
            Notice::UnusedCertificate { id } => id.split('/').next(),
            Notice::Ordering { host }
            | Notice::BlockedRenewal { host, .. }
            | Notice::ExcludedHost { host, .. }
            | Notice::ExpiringFile { host, .. }
            | Notice::ExpiredFile { host, .. } => Some(host),
            _ => None,
        }
    }

    /// Cuts a description that may quote a user's input.
    pub fn shorten(&mut self) {
        if let Notice::LessTraffic { reason, .. }
        | Notice::Route { rejection: Some(reason), .. }
        | Notice::ClosedPort { reason, .. }
        | Notice::BlockedRenewal { reason, .. }
        | Notice::ExpiredFile { reason, .. } = self
        {
            reason.truncate(reason.floor_char_boundary(TEXT_BYTES_MAX));
        }
    }

    /// Returns the form in which it travels.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("the fields are plain data")
    }

    /// Returns `None` for a kind that this release does not know.
    pub fn decode(json: &str) -> Option<Notice> {
        serde_json::from_str(json).ok()
    }
}

impl NoticeKey {
    /// Returns the lowest key of a topic, or of one service in it.
    pub fn first(topic: Topic, service: Option<&str>) -> NoticeKey {
        let service = service.unwrap_or_default().to_owned();
        NoticeKey { topic, service, kind: "", subject: String::new() }
    }

    /// Returns whether the key belongs to a topic, or to one service in it.
    pub fn is_in(&self, topic: Topic, service: Option<&str>) -> bool {
        self.topic == topic && service.is_none_or(|service| self.service == service)
    }
}

impl Topic {
    /// Returns the name in the API.
    pub fn name(self) -> String {
        let value = serde_json::to_value(self).expect("a variant without fields is a string");
        value.as_str().unwrap_or_default().to_owned()
    }
}

impl FromStr for Topic {
    type Err = serde::de::value::Error;

    fn from_str(name: &str) -> Result<Topic, Self::Err> {
        Topic::deserialize(name.into_deserializer())
    }
}
