//! Converts notices to and from the table, key and text under which they travel.
//!
//! These encodings are released and must not change. They use the problems of existing tables, so that a node passes on a
//! notice that it does not know. A fact that the node itself must read gets a typed field in the report instead.

use std::time::Duration;

use super::{ExpiredInstance, FloatingAddress, Notice, Topic};
use crate::certificates::STATUS_PREFIX;
use crate::{KEY_SEPARATOR, Table};

// In `Table::Deploys`, a key starts with the service and a separator. The instance id follows, which is empty in a notice
// about the whole service. Another separator and one of these words may follow that.
const EXPIRED: &str = "expired";
const OVERLOADED: &str = "overloaded";
const REFUSED: &str = "refused";

// In `Table::Placements`, a key starts with the service and ends with one of these. The service's own token can therefore
// read it.
const RESPONSE_TIMEOUT: &str = "\tresponse-timeout";
const CUT: &str = "\tcut";

// The prefixes of the keys in `Table::Hosts`.
const POLICY: &str = "policy/";
const SETTING: &str = "setting/";

// The prefixes of the keys in `Table::Claims`.
const FLOATING: &str = "float/";
const OTHER_CLUSTER: &str = "other-cluster/";
const KEPT_ROUTES: &str = "kept-routes/";
const KEPT_INTERNAL: &str = "kept-internal/";
const CLOSED_PORT: &str = "tcp-port\t";
const TCP_DEPLOY: &str = "tcp-service\t";

// One key and the prefixes of the others in `Table::Certificates`. The web interface reads them too.
const SEAL_KEYS: &str = "keys";
const EXCLUDED_HOST: &str = "excluded/";
const EXPIRING_FILE: &str = "file/";
const EXPIRED_FILE: &str = "expired/";

/// A notice in the form in which it travels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedNotice {
    /// The table of the problem.
    pub table: Table,
    /// Its key. A notice replaces an earlier one with the same table and key.
    pub key: String,
    /// Its reason.
    pub text: String,
}

impl<'a> Notice<'a> {
    /// Returns the released encoding.
    pub fn encode(&self) -> EncodedNotice {
        use Table::{Certificates, Claims, Deploys, Hosts, Placements, Routes};
        let encoded = |table, key, text: &str| EncodedNotice { table, key, text: text.to_owned() };
        match self {
            Notice::LessTraffic { service, id, reason } => {
                encoded(Deploys, format!("{service}\t{id}"), reason)
            }
            Notice::Expired(ExpiredInstance { id, service, reg_rev, weight, url, version }) => {
                // The version is last, because a long text is cut.
                let text = format!("{reg_rev} {weight} {url} {version}");
                encoded(Deploys, format!("{service}\t{id}\t{EXPIRED}"), &text)
            }
            Notice::Overloaded { service, detail } => {
                encoded(Deploys, format!("{service}\t\t{OVERLOADED}"), detail)
            }
            Notice::Refused { service, count } => {
                encoded(Deploys, format!("{service}\t\t{REFUSED}"), &count.to_string())
            }
            Notice::Route { service, source, name, rejection } => {
                encoded(Routes, format!("{service}\t\t{source}\t{name}"), rejection.unwrap_or(""))
            }
            Notice::Policy { name, digest } => encoded(Hosts, format!("{POLICY}{name}"), digest),
            Notice::Setting { key, digest } => encoded(Hosts, format!("{SETTING}{key}"), digest),
            Notice::Floating(FloatingAddress { address, is_held, can_take, guard }) => {
                // Release 0.1.4 reads the two flags, and ignores what follows.
                let json = |status| serde_json::to_string(&status).expect("the fields are plain data");
                let status = guard.map(|status| format!(" {}", json(status))).unwrap_or_default();
                encoded(Claims, format!("{FLOATING}{address}"), &format!("{is_held} {can_take}{status}"))
            }
            Notice::OtherCluster { address, cluster_id } => {
                encoded(Claims, format!("{OTHER_CLUSTER}{address}"), cluster_id)
            }
            Notice::KeptRoutes { service } => {
                encoded(Claims, format!("{KEPT_ROUTES}{service}"), "the registry was rolled back")
            }
            Notice::KeptInternal { service } => {
                encoded(Claims, format!("{KEPT_INTERNAL}{service}"), "the registry has lost the setting")
            }
            Notice::ClosedPort { service, reason } => {
                encoded(Claims, format!("{CLOSED_PORT}{service}"), reason)
            }
            Notice::TcpDeploy { service } => {
                encoded(Claims, format!("{TCP_DEPLOY}{service}"), "only connections are judged")
            }
            Notice::ResponseTimeout { service, timeout } => {
                encoded(Placements, format!("{service}{RESPONSE_TIMEOUT}"), &timeout.as_millis().to_string())
            }
            Notice::Cut { service, id, count } => {
                encoded(Placements, format!("{service}\t{id}{CUT}"), &count.to_string())
            }
            Notice::SealKeys { ids } => encoded(Certificates, SEAL_KEYS.to_owned(), &ids.join(" ")),
            Notice::UnusedCertificate { id } => {
                encoded(Certificates, format!("{STATUS_PREFIX}{id}"), "unused")
            }
            Notice::ExcludedHost { host, reason } => {
                encoded(Certificates, format!("{EXCLUDED_HOST}{host}"), reason)
            }
            Notice::ExpiringFile { host, expires_ms } => {
                encoded(Certificates, format!("{EXPIRING_FILE}{host}"), &expires_ms.to_string())
            }
            Notice::ExpiredFile { host, reason } => {
                encoded(Certificates, format!("{EXPIRED_FILE}{host}"), reason)
            }
        }
    }

    /// Reads a problem. Returns `None` if it is the problem of a row, or a notice that this release does not know.
    pub fn decode(table: Table, key: &'a str, text: &'a str) -> Option<Notice<'a>> {
        match table {
            Table::Deploys => decode_traffic(key, text),
            Table::Routes => decode_route(key, text),
            Table::Hosts => match split_prefix(key)? {
                (POLICY, name) => Some(Notice::Policy { name, digest: text }),
                (SETTING, key) => Some(Notice::Setting { key, digest: text }),
                _ => None,
            },
            Table::Claims => decode_balancer(key, text),
            Table::Certificates => decode_certificate(key, text),
            Table::Placements => decode_drain(key, text),
            Table::Pauses | Table::Orders => None,
        }
    }
}

fn decode_traffic<'a>(key: &'a str, text: &'a str) -> Option<Notice<'a>> {
    let (service, rest) = key.split_once(KEY_SEPARATOR)?;
    match rest.split_once(KEY_SEPARATOR) {
        None => Some(Notice::LessTraffic { service, id: rest, reason: text }),
        Some(("", OVERLOADED)) => Some(Notice::Overloaded { service, detail: text }),
        Some(("", REFUSED)) => Some(Notice::Refused { service, count: text.parse().ok()? }),
        Some((id, EXPIRED)) => {
            let mut words = text.splitn(4, ' ');
            Some(Notice::Expired(ExpiredInstance {
                id: id.to_owned(),
                service: service.to_owned(),
                reg_rev: words.next()?.parse().ok()?,
                weight: words.next()?.parse().ok()?,
                url: words.next()?.to_owned(),
                version: words.next().unwrap_or("").to_owned(),
            }))
        }
        Some(_) => None,
    }
}

fn decode_drain<'a>(key: &'a str, text: &str) -> Option<Notice<'a>> {
    if let Some(service) = key.strip_suffix(RESPONSE_TIMEOUT) {
        return Some(Notice::ResponseTimeout { service, timeout: Duration::from_millis(text.parse().ok()?) });
    }
    let (service, id) = key.strip_suffix(CUT)?.split_once(KEY_SEPARATOR)?;
    Some(Notice::Cut { service, id, count: text.parse().ok()? })
}

fn decode_route<'a>(key: &'a str, text: &'a str) -> Option<Notice<'a>> {
    let (service, rest) = key.split_once(KEY_SEPARATOR)?;
    // The key of a stored route has the route's id in place of the empty part.
    let (source, name) = rest.strip_prefix(KEY_SEPARATOR)?.split_once(KEY_SEPARATOR)?;
    let rejection = if text.is_empty() { None } else { Some(text) };
    Some(Notice::Route { service, source, name, rejection })
}

fn decode_balancer<'a>(key: &'a str, text: &'a str) -> Option<Notice<'a>> {
    let (prefix, name) = split_prefix(key)?;
    match prefix {
        FLOATING => {
            let mut parts = text.splitn(3, ' ');
            Some(Notice::Floating(FloatingAddress {
                address: name.parse().ok()?,
                is_held: parts.next()?.parse().ok()?,
                can_take: parts.next()?.parse().ok()?,
                guard: parts.next().and_then(|status| serde_json::from_str(status).ok()),
            }))
        }
        OTHER_CLUSTER => Some(Notice::OtherCluster { address: name, cluster_id: text }),
        KEPT_ROUTES => Some(Notice::KeptRoutes { service: name }),
        KEPT_INTERNAL => Some(Notice::KeptInternal { service: name }),
        CLOSED_PORT => Some(Notice::ClosedPort { service: name, reason: text }),
        TCP_DEPLOY => Some(Notice::TcpDeploy { service: name }),
        _ => None,
    }
}

fn decode_certificate<'a>(key: &'a str, text: &'a str) -> Option<Notice<'a>> {
    if key == SEAL_KEYS {
        return Some(Notice::SealKeys { ids: text.split(' ').collect() });
    }
    let (prefix, name) = split_prefix(key)?;
    match prefix {
        STATUS_PREFIX => Some(Notice::UnusedCertificate { id: name }),
        EXCLUDED_HOST => Some(Notice::ExcludedHost { host: name, reason: text }),
        EXPIRING_FILE => Some(Notice::ExpiringFile { host: name, expires_ms: text.parse().ok()? }),
        EXPIRED_FILE => Some(Notice::ExpiredFile { host: name, reason: text }),
        _ => None,
    }
}

/// Splits a key after its first slash or separator.
fn split_prefix(key: &str) -> Option<(&str, &str)> {
    Some(key.split_at(key.find(['/', KEY_SEPARATOR])? + 1))
}

impl Topic<'_> {
    /// Returns the table of the topic's notices.
    pub fn table(self) -> Table {
        match self {
            Topic::Traffic | Topic::TrafficOf(_) => Table::Deploys,
            Topic::RoutesOf(_) => Table::Routes,
            Topic::Policies | Topic::Settings => Table::Hosts,
            Topic::Drains => Table::Placements,
            Topic::Balancer
            | Topic::FloatingAddresses
            | Topic::OtherClusters
            | Topic::ClosedPorts
            | Topic::TcpDeploys => Table::Claims,
            Topic::Certificates | Topic::SealKeys | Topic::ExcludedHosts => Table::Certificates,
        }
    }

    /// Returns the prefix of their keys.
    pub fn prefix(self) -> String {
        match self {
            Topic::Traffic | Topic::Balancer | Topic::Certificates | Topic::Drains => String::new(),
            Topic::TrafficOf(service) => format!("{service}\t"),
            Topic::RoutesOf(service) => format!("{service}\t\t"),
            Topic::Policies => POLICY.to_owned(),
            Topic::Settings => SETTING.to_owned(),
            Topic::FloatingAddresses => FLOATING.to_owned(),
            Topic::OtherClusters => OTHER_CLUSTER.to_owned(),
            Topic::ClosedPorts => CLOSED_PORT.to_owned(),
            Topic::TcpDeploys => TCP_DEPLOY.to_owned(),
            Topic::SealKeys => SEAL_KEYS.to_owned(),
            Topic::ExcludedHosts => EXCLUDED_HOST.to_owned(),
        }
    }
}
