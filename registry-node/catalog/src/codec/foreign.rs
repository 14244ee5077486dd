//! The frozen version 4 encoding of the foreign part of a spec. It is written beside the version 1 encoding of the spec.

use std::{borrow::Cow, sync::Arc};

use registry_envelope::{self as envelope, Kind};
use serde::{Deserialize, Serialize};

use crate::{Check, CheckKind, Foreign, Health, Metadata, Protocol};

/// The newest version of a foreign part in an envelope of its own. Its payload is a [`ForeignV4`]. Version 2 adds
/// gRPC checks, and HTTP checks that disable redirects.
const SEALED_VERSION: u16 = 2;

/// Encodes a foreign part by itself, for a backup.
pub fn encode_foreign(foreign: &Foreign) -> Vec<u8> {
    envelope::seal(Kind::FOREIGN, SEALED_VERSION, &ForeignV4::from(foreign))
}

/// Decodes the output of [`encode_foreign`]. The result is not validated.
pub fn decode_foreign(bytes: &[u8]) -> Result<Arc<Foreign>, envelope::Error> {
    let (version, payload) = envelope::open(bytes, Kind::FOREIGN)?;
    envelope::require_version(Kind::FOREIGN, version, SEALED_VERSION)?;
    envelope::decode(payload).map(ForeignV4::into_foreign)
}

#[derive(Serialize, Deserialize)]
pub struct ForeignV4<'a> {
    #[serde(with = "ProtocolV4")]
    protocol: Protocol,
    node: &'a str,
    client_id: &'a str,
    persistent: bool,
    #[serde(borrow)]
    checks: Vec<CheckV4<'a>>,
    attributes: Cow<'a, Metadata>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Protocol")]
enum ProtocolV4 {
    Consul,
    Eureka,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Health")]
pub enum HealthV4 {
    Passing,
    Warning,
    Critical,
}

#[derive(Serialize, Deserialize)]
struct CheckV4<'a> {
    id: &'a str,
    name: &'a str,
    notes: &'a str,
    #[serde(borrow)]
    kind: CheckKindV4<'a>,
    #[serde(with = "HealthV4")]
    health: Health,
    output: &'a str,
    remove_after_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
enum CheckKindV4<'a> {
    Reported,
    Ttl {
        ttl_ms: u32,
    },
    #[serde(borrow)]
    Http(HttpV4<'a>),
    Tcp {
        address: &'a str,
        interval_ms: u32,
        timeout_ms: u32,
    },
    /// Since version 5, like the variant below.
    #[serde(borrow)]
    HttpWithoutRedirects(HttpV4<'a>),
    Grpc {
        address: &'a str,
        service: &'a str,
        tls: bool,
        tls_skip_verify: bool,
        tls_server_name: &'a str,
        interval_ms: u32,
        timeout_ms: u32,
    },
}

#[derive(Serialize, Deserialize)]
struct HttpV4<'a> {
    url: &'a str,
    method: &'a str,
    headers: Cow<'a, [(String, String)]>,
    tls_skip_verify: bool,
    tls_server_name: &'a str,
    interval_ms: u32,
    timeout_ms: u32,
}

impl HttpV4<'_> {
    fn into_kind(self, disable_redirects: bool) -> CheckKind {
        CheckKind::Http {
            url: self.url.into(),
            method: self.method.into(),
            headers: self.headers.into_owned(),
            tls_skip_verify: self.tls_skip_verify,
            tls_server_name: self.tls_server_name.into(),
            disable_redirects,
            interval_ms: self.interval_ms,
            timeout_ms: self.timeout_ms,
        }
    }
}

impl<'a> From<&'a Foreign> for ForeignV4<'a> {
    fn from(foreign: &'a Foreign) -> ForeignV4<'a> {
        ForeignV4 {
            protocol: foreign.protocol,
            node: &foreign.node,
            client_id: &foreign.client_id,
            persistent: foreign.persistent,
            checks: foreign.checks.iter().map(CheckV4::from).collect(),
            attributes: Cow::Borrowed(&foreign.attributes),
        }
    }
}

impl ForeignV4<'_> {
    pub fn into_foreign(self) -> Arc<Foreign> {
        Arc::new(Foreign {
            protocol: self.protocol,
            node: self.node.into(),
            client_id: self.client_id.into(),
            persistent: self.persistent,
            checks: self.checks.into_iter().map(Check::from).collect(),
            attributes: self.attributes.into_owned(),
        })
    }
}

impl<'a> From<&'a Check> for CheckV4<'a> {
    fn from(check: &'a Check) -> CheckV4<'a> {
        let kind = match &check.kind {
            CheckKind::Reported => CheckKindV4::Reported,
            CheckKind::Ttl { ttl_ms } => CheckKindV4::Ttl { ttl_ms: *ttl_ms },
            CheckKind::Http {
                url,
                method,
                headers,
                tls_skip_verify,
                tls_server_name,
                disable_redirects,
                interval_ms,
                timeout_ms,
            } => {
                let http = HttpV4 {
                    url,
                    method,
                    headers: Cow::Borrowed(headers),
                    tls_skip_verify: *tls_skip_verify,
                    tls_server_name,
                    interval_ms: *interval_ms,
                    timeout_ms: *timeout_ms,
                };
                if *disable_redirects {
                    CheckKindV4::HttpWithoutRedirects(http)
                } else {
                    CheckKindV4::Http(http)
                }
            }
            CheckKind::Grpc {
                address,
                service,
                tls,
                tls_skip_verify,
                tls_server_name,
                interval_ms,
                timeout_ms,
            } => CheckKindV4::Grpc {
                address,
                service,
                tls: *tls,
                tls_skip_verify: *tls_skip_verify,
                tls_server_name,
                interval_ms: *interval_ms,
                timeout_ms: *timeout_ms,
            },
            CheckKind::Tcp { address, interval_ms, timeout_ms } => {
                CheckKindV4::Tcp { address, interval_ms: *interval_ms, timeout_ms: *timeout_ms }
            }
        };
        let Check { id, name, notes, kind: _, health, output, remove_after_ms } = check;
        CheckV4 { id, name, notes, kind, health: *health, output, remove_after_ms: *remove_after_ms }
    }
}

impl From<CheckV4<'_>> for Check {
    fn from(check: CheckV4<'_>) -> Check {
        let kind = match check.kind {
            CheckKindV4::Reported => CheckKind::Reported,
            CheckKindV4::Ttl { ttl_ms } => CheckKind::Ttl { ttl_ms },
            CheckKindV4::Http(http) => http.into_kind(false),
            CheckKindV4::HttpWithoutRedirects(http) => http.into_kind(true),
            CheckKindV4::Grpc {
                address,
                service,
                tls,
                tls_skip_verify,
                tls_server_name,
                interval_ms,
                timeout_ms,
            } => CheckKind::Grpc {
                address: address.into(),
                service: service.into(),
                tls,
                tls_skip_verify,
                tls_server_name: tls_server_name.into(),
                interval_ms,
                timeout_ms,
            },
            CheckKindV4::Tcp { address, interval_ms, timeout_ms } => {
                CheckKind::Tcp { address: address.into(), interval_ms, timeout_ms }
            }
        };
        Check {
            id: check.id.into(),
            name: check.name.into(),
            notes: check.notes.into(),
            kind,
            health: check.health,
            output: check.output.into(),
            remove_after_ms: check.remove_after_ms,
        }
    }
}
