//! Reads and describes the records of a backup. A description has no header, private key, value or hash, which may be secret.

use flux_client::ServiceSettings;
use flux_records::{KEY_SEPARATOR, Pause, Table, recorded_version};
use flux_session::flags::calls::describe;
use proto::backup::SavedKey;
use proto::registry::v1 as wire;
use serde::Serialize;
use serde_json::Value;

/// The prefix of the key of a host's row.
pub(super) const HOST: &str = "host/";

/// A record as users see it.
#[derive(Serialize)]
pub(super) struct Record {
    pub kind: &'static str,
    pub name: String,
    pub detail: String,
}

impl Record {
    pub fn new(kind: &'static str, name: &str, detail: impl Into<String>) -> Record {
        Record { kind, name: name.to_owned(), detail: detail.into() }
    }

    pub fn instance(instance: &wire::Instance) -> Record {
        Record::new("instance", &instance.id, format!("{} {}", instance.service, instance.version).trim_end())
    }

    pub fn token(info: &wire::TokenInfo) -> Record {
        Record::new("token", &info.name, info.grants.join(", "))
    }

    pub fn settings(service: &str, settings: &ServiceSettings) -> Record {
        let drain = humantime::format_duration(settings.min_drain);
        let mut text = format!("min-ready {}, min-drain {drain}", settings.min_ready);
        text.extend((settings.max_requests > 0).then(|| format!(", max-requests {}", settings.max_requests)));
        text.extend(settings.alerts_off.then_some(", alerts off"));
        text.extend(settings.internal.then_some(", internal"));
        let calls = describe(&settings.calls).into_iter();
        text.extend(
            calls.map(|(name, value)| format!(", {} {value}", name.to_lowercase().replace(' ', "-"))),
        );
        Record::new("settings", service, text)
    }

    pub fn shares(service: &str, settings: &ServiceSettings) -> Record {
        let shares = settings.traffic.iter().map(|(version, share)| format!("{version}={share}"));
        Record::new("shares", service, shares.collect::<Vec<_>>().join(","))
    }

    pub fn key(row: &wire::TableRow) -> Record {
        match SavedKey::read(row) {
            Some(SavedKey::State { revision, lifetime_ms }) => Record::new(
                "fencing",
                "locks",
                format!("revision {revision}, longest session {lifetime_ms} ms"),
            ),
            Some(SavedKey::Entry { key, value, .. }) => {
                Record::new("key", key, format!("{} bytes", value.len()))
            }
            None => Record::new("key", &row.key, "unreadable"),
        }
    }

    pub fn row(table: Table, row: &wire::TableRow) -> Record {
        let (name, id) = row.key.split_once(KEY_SEPARATOR).unwrap_or((&row.key, ""));
        match table {
            Table::Routes => Record::new("route", name, Route::read(&row.value).describe()),
            Table::Deploys if id.is_empty() => {
                Record::new("version", name, recorded_version(&row.value).unwrap_or_default())
            }
            Table::Deploys => Record::new("deploy", name, id),
            Table::Pauses => {
                let pause = serde_json::from_slice::<Pause>(&row.value);
                Record::new("pause", name, pause.map(|pause| pause.to_string()).unwrap_or_default())
            }
            Table::Hosts => match row.key.strip_prefix(HOST) {
                Some(name) => Record::new("host", name, Host::read(&row.value).address),
                None => Record::new("cluster", &row.key, ""),
            },
            Table::Orders => Record::new("order", name, id),
            Table::Jobs => Record::new("job", name, ""),
            Table::Placements => Record::new("placement", name, id),
            Table::Certificates => Record::new("certificate", &row.key, ""),
            Table::Claims => Record::new(
                "removal",
                &id.replace(KEY_SEPARATOR, " "),
                "a route that restarts do not add again",
            ),
        }
    }
}

/// What a restore needs of a stored route. It also reads a route with the keys of a later release.
pub(super) struct Route {
    /// Whether a backup marks it as being on another service's host.
    pub is_shared: bool,
    pub policy: Option<String>,
    /// Whether the balancer answers its requests itself, so that they reach no service.
    pub is_closed: bool,
    /// Its conditions, as JSON.
    pub conditions: String,
    pub hosts: Vec<String>,
    paths: Vec<String>,
}

impl Route {
    /// Returns a row's value without the mark of a shared route.
    pub fn json(value: &[u8]) -> &[u8] {
        value.strip_prefix(proto::backup::SHARED_ROUTE).unwrap_or(value)
    }

    pub fn read(value: &[u8]) -> Route {
        let json: Value = serde_json::from_slice(Route::json(value)).unwrap_or_default();
        Route {
            is_shared: value.starts_with(proto::backup::SHARED_ROUTE),
            policy: texts(&json["policy"]).pop(),
            is_closed: !json["respond"].is_null() || !json["redirect"].is_null(),
            conditions: json["match"].to_string(),
            hosts: texts(&json["match"]["host"]),
            paths: texts(&json["match"]["path"]),
        }
    }

    fn describe(&self) -> String {
        let (host, path) =
            (self.hosts.first().map_or("", String::as_str), self.paths.first().map_or("/", String::as_str));
        let more = if self.hosts.len() > 1 || self.paths.len() > 1 { " and others" } else { "" };
        let policy = self.policy.as_ref().map(|name| format!(", policy {name}")).unwrap_or_default();
        format!("{host}{path}{more}{policy}")
    }
}

/// What a restore needs of a host's row.
pub(super) struct Host {
    pub address: String,
    /// The hash of the host's own token, which identifies its installation.
    pub token: String,
}

impl Host {
    pub fn read(value: &[u8]) -> Host {
        let json: Value = serde_json::from_slice(value).unwrap_or_default();
        Host {
            address: texts(&json["host"]["address"]).concat(),
            token: texts(&json["tokenSha256"]).concat(),
        }
    }
}

/// Returns the scalars in `value` as text.
fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(fields) => fields.values().flat_map(texts).collect(),
        other => vec![other.to_string()],
    }
}
