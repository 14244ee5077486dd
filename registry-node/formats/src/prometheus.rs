//! Writes the target groups of Prometheus's HTTP service discovery.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, num::NonZeroU16, sync::Arc};

use http::Uri;
use registry_catalog::{Health, Record, Spec, Status};
use serde::Serialize;

#[derive(Serialize)]
struct Group {
    targets: [String; 1],
    labels: BTreeMap<String, String>,
}

/// Returns a JSON array with one group for each of `records` that has a port, and has `tag` if one is given.
pub fn target_groups(records: &[Arc<Record>], tag: Option<&str>) -> Vec<u8> {
    let specs = records.iter().map(|record| &*record.spec);
    let tagged = specs.filter(|spec| tag.is_none_or(|tag| spec.tags.iter().any(|own| own == tag)));
    let mut json = vec![b'['];
    for (index, group) in tagged.filter_map(group).enumerate() {
        json.extend((index > 0).then_some(b','));
        serde_json::to_writer(&mut json, &group).expect("writing strings to memory cannot fail");
    }
    json.push(b']');
    json
}

fn group(spec: &Spec) -> Option<Group> {
    let url = spec.url.parse::<Uri>().unwrap_or_default();
    let is_https = url.scheme_str() == Some("https");
    let (host, port) = match url.host() {
        Some(host) => (host, url.port_u16().unwrap_or(if is_https { 443 } else { 80 })),
        None => (spec.host.as_str(), spec.port),
    };
    let metrics_port = spec.metadata.get("metrics_port").and_then(|port| port.trim().parse().ok());
    let port: NonZeroU16 = metrics_port.or(NonZeroU16::new(port))?;
    let target = match host {
        "" => return None,
        _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    };
    let status = match spec.status {
        Status::Up => "up",
        Status::Draining => "draining",
        Status::Maintenance => "maintenance",
    };
    let health = match spec.health() {
        Health::Passing => "passing",
        Health::Warning => "warning",
        Health::Critical => "critical",
    };
    // With a comma at each end, `.*,tag,.*` matches any position.
    let tags = if spec.tags.is_empty() { String::new() } else { format!(",{},", spec.tags.join(",")) };
    let fixed = [
        ("__scheme__", if is_https { "https" } else { "http" }),
        ("__metrics_path__", spec.metadata.get("metrics_path").unwrap_or_default()),
        ("__meta_flux_service", spec.service.as_str()),
        ("__meta_flux_id", spec.id.as_str()),
        ("__meta_flux_status", status),
        ("__meta_flux_health", health),
        ("__meta_flux_zone", spec.zone.as_str()),
        ("__meta_flux_version", spec.version.as_str()),
        ("__meta_flux_tags", tags.as_str()),
    ];
    let fixed = fixed.into_iter().filter(|(_, value)| !value.is_empty());
    let mut labels: BTreeMap<_, _> = fixed.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    for (key, value) in spec.metadata.iter() {
        let name = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let label = format!("__meta_flux_metadata_{name}");
        // Of keys that give the same name, one that needed no change wins, and otherwise the first.
        if name == key || !labels.contains_key(&label) {
            labels.insert(label, value.to_owned());
        }
    }
    Some(Group { targets: [target], labels })
}
