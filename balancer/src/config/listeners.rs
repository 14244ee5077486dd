//! The `listeners` key: client addresses with their TLS and PROXY protocol settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;

use super::error::Error;
use crate::cidr::AddressRange;

/// An address that accepts client connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The address to bind. Port 0 selects a free port.
    pub address: SocketAddr,
    /// The TLS settings, or `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// If set, connections must start with a PROXY protocol header and come from these peers.
    pub proxy_protocol: Option<TrustedPeers>,
}

impl Listener {
    /// Returns a plain HTTP listener.
    pub fn plain(address: SocketAddr) -> Listener {
        Listener { address, tls: None, proxy_protocol: None }
    }

    /// Returns the warnings about the ranges in `proxyProtocolFrom`.
    pub fn range_warnings(&self) -> Vec<String> {
        let Some(TrustedPeers::Only(ranges)) = &self.proxy_protocol else { return Vec::new() };
        ranges.iter().filter_map(|range| range.warning("proxyProtocolFrom")).collect()
    }

    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

/// The TLS settings of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The certificates. The first is the default for clients that send no SNI name or an unknown one.
    pub certificates: Vec<Certificate>,
    /// Whether TLS 1.2 is accepted in addition to 1.3.
    pub allow_tls12: bool,
}

/// The PEM files of a certificate chain and its private key.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Certificate {
    /// The chain, with the leaf certificate first.
    pub cert: PathBuf,
    /// The private key: PKCS#8, PKCS#1 or SEC1.
    pub key: PathBuf,
}

/// The peers that may send PROXY protocol headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustedPeers {
    /// Any peer. Safe only if untrusted peers cannot reach the address.
    All,
    /// Only these peers. Connections from other addresses are closed.
    Only(Vec<AddressRange>),
}

/// An entry of `listeners`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ListenerFile {
    address: SocketAddr,
    tls: Option<TlsFile>,
    #[serde(default)]
    proxy_protocol: bool,
    proxy_protocol_from: Option<Vec<AddressRange>>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct TlsFile {
    certificates: Vec<Certificate>,
    #[serde(default)]
    min_version: Version,
}

#[derive(Deserialize, Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Version {
    #[default]
    #[serde(rename = "1.2")]
    V1_2,
    #[serde(rename = "1.3")]
    V1_3,
}

/// Validates the entries of `listeners`.
pub fn resolve(keys: Vec<ListenerFile>) -> Result<Vec<Listener>, Error> {
    if keys.is_empty() {
        return Err(Error::Value("listeners is empty; add an entry, or remove the key to use `port`".into()));
    }
    let mut listeners: Vec<Listener> = Vec::new();
    for key in keys {
        let listener = listener(key)?;
        let address = listener.address;
        if address.port() != 0 && listeners.iter().any(|l| l.address == address) {
            return Err(Error::Value(format!("listeners: {address} is listed twice; remove one entry")));
        }
        listeners.push(listener);
    }
    Ok(listeners)
}

fn listener(keys: ListenerFile) -> Result<Listener, Error> {
    let address = keys.address;
    let trust = match (keys.proxy_protocol, keys.proxy_protocol_from) {
        (true, None) => Some(TrustedPeers::All),
        (true, Some(from)) => Some(TrustedPeers::Only(from)),
        (false, None) => None,
        (false, Some(_)) => {
            let what = "proxyProtocolFrom requires proxyProtocol: true";
            return Err(Error::Value(format!("listeners: {address}: {what}")));
        }
    };
    let tls = keys
        .tls
        .map(|tls| Tls { certificates: tls.certificates, allow_tls12: tls.min_version == Version::V1_2 });
    if tls.as_ref().is_some_and(|tls| tls.certificates.is_empty()) {
        return Err(Error::Value(format!(
            "listeners: {address}: tls needs at least one entry in certificates, with cert and key"
        )));
    }
    Ok(Listener { address, tls, proxy_protocol: trust })
}
