//! Formats responses as tables or JSON. The JSON is a stable interface, described in
//! `docs/reference/registryctl.md`: fields may be added, but never removed or renamed.

pub mod console;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::slice;
use std::time::SystemTime;

use self::console::{printable, printable_json};
use flux_client::{
    Answer, BarrierReport, Change, Error, Event, EventKind, Instance, Member, NodeStatus, ServiceSummary,
    Update,
};
use proto::backup::Summary;
use proto::metadata::READ_ONLY;
use serde_json::{Value, json};

#[cfg(test)]
mod tests;

/// The selected output format.
pub struct Output {
    /// Whether to print JSON instead of tables.
    pub json: bool,
}

/// A member, with the status and catalog revision that it reported.
pub struct MemberStatus {
    /// The node as the cluster's membership lists it.
    pub member: Member,
    /// The node's status and revision, or the reason why it did not respond.
    pub status: Result<(NodeStatus, u64), Error>,
    /// What the other nodes know, if `status` is an error.
    pub from_peers: FromPeers,
}

/// What the other nodes know about a member that does not respond to this machine.
pub enum FromPeers {
    /// No other node could be asked.
    Unknown,
    /// It does not respond to them either.
    Down,
    /// It has reported this status and revision to one of them.
    Running(Box<(NodeStatus, u64)>),
}

impl MemberStatus {
    /// Returns the status and the revision that the member has reported to this machine or to another node.
    pub fn reported(&self) -> Option<&(NodeStatus, u64)> {
        match (&self.status, &self.from_peers) {
            (Ok(reported), _) => Some(reported),
            (Err(_), FromPeers::Running(reported)) => Some(reported),
            (Err(_), _) => None,
        }
    }

    /// Returns the role that is shown for a member that has reported nothing, and the reason.
    fn silence(&self) -> (&'static str, &'static str) {
        match self.from_peers {
            FromPeers::Down => ("down", "unreachable from this machine and from the nodes that respond"),
            _ => ("unknown", UNREACHABLE_FROM_HERE),
        }
    }
}

const UNREACHABLE_FROM_HERE: &str = "unreachable from this machine";

impl Output {
    /// Formats a list of services.
    pub fn services(&self, answer: &Answer<Vec<ServiceSummary>>) -> String {
        if self.json {
            return line(&json!({"revision": answer.revision, "services": answer.value}));
        }
        let (header, rows) = service_rows(&answer.value);
        table(&header, rows)
    }

    /// Formats a list of instances.
    pub fn instances(&self, answer: &Answer<Vec<Instance>>) -> String {
        if self.json {
            return line(&json!({"revision": answer.revision, "instances": answer.value}));
        }
        instance_table(&answer.value)
    }

    /// Formats one instance.
    pub fn instance(&self, answer: &Answer<Instance>) -> String {
        if self.json {
            return line(&json!({"revision": answer.revision, "instance": answer.value}));
        }
        instance_table(slice::from_ref(&answer.value))
    }

    /// Formats one instance with all its fields.
    pub fn details(&self, answer: &Answer<Instance>) -> String {
        if self.json {
            return self.instance(answer);
        }
        let instance = answer.value.clone();
        let fields = [
            ("id", instance.id),
            ("service", instance.service),
            ("status", status(&answer.value).to_owned()),
            ("url", instance.url),
            ("host", instance.host),
            ("port", instance.port.to_string()),
            ("health_path", instance.health_path),
            ("ttl", humantime::format_duration(instance.ttl).to_string()),
            ("weight", instance.weight.to_string()),
            ("zone", instance.zone),
            ("version", instance.version),
            ("reg_rev", instance.reg_rev.to_string()),
            ("mod_rev", instance.mod_rev.to_string()),
        ];
        let tags = instance.tags.into_iter().map(|tag| ("tag", tag));
        let metadata = instance.metadata.into_iter().map(|(key, value)| ("meta", format!("{key}={value}")));
        let rows = fields.into_iter().chain(tags).chain(metadata);
        table(&["FIELD", "VALUE"], rows.map(|(field, value)| vec![field.to_owned(), value]).collect())
    }

    /// Formats the instance registered by `register --keep`.
    pub fn kept(&self, instance: &Instance) -> String {
        if self.json {
            return line(&json!({"revision": instance.mod_rev, "instance": instance}));
        }
        instance_table(slice::from_ref(instance))
    }

    /// Formats the result of `deregister`.
    pub fn deregistered(&self, id: &str, answer: &Answer<bool>) -> String {
        if self.json {
            return line(&json!({"revision": answer.revision, "id": id, "found": answer.value}));
        }
        table(
            &["ID", "REVISION", "STATUS"],
            vec![vec![id.to_owned(), answer.revision.to_string(), "gone".to_owned()]],
        )
    }

    /// Formats the recent changes to an instance.
    pub fn history(&self, answer: &Answer<flux_client::History>) -> String {
        let history = &answer.value;
        if self.json {
            return line(&json!({
                "revision": answer.revision, "compact_revision": history.compact_revision,
                "more": history.more, "instance": history.instance,
                "changes": history.changes.iter().map(change_json).collect::<Vec<_>>(),
            }));
        }
        let has_identities = history.changes.iter().any(|change| change.identity.is_some());
        let row = |change: &Change| {
            let what = match &change.previous {
                Some(previous) => describe(previous, &change.instance),
                None => format!(
                    "{} {} {}",
                    change.instance.service,
                    status(&change.instance),
                    change.instance.url
                ),
            };
            let revision = change.revision.to_string();
            let mut row = vec![revision, time(change.at_ms), change_label(change).to_owned(), what];
            row.extend(has_identities.then(|| change.identity.clone().unwrap_or_default()));
            row.extend([change.by.clone(), change.why.clone()]);
            row
        };
        let mut header = vec!["REVISION", "TIME", "CHANGE", "WHAT", "IDENTITY", "BY", "WHY"];
        header.retain(|column| has_identities || *column != "IDENTITY");
        table(&header, history.changes.iter().map(row).collect())
    }

    /// Formats a backup summary.
    pub fn backup(&self, file: &str, summary: &Summary) -> String {
        let Summary { head, records: count, bytes } = summary;
        if self.json {
            let value = json!({
                "file": file, "bytes": bytes, "cluster_id": head.cluster_id, "revision": head.revision,
                "index": head.index, "term": head.term, "taken_at_ms": head.taken_at_ms, "node_id": head.node_id,
                "version": head.version, "count": count,
            });
            return line(&value);
        }
        let row = vec![
            file.to_owned(),
            head.cluster_id.clone(),
            head.revision.to_string(),
            head.index.to_string(),
            time(head.taken_at_ms),
            count.to_string(),
            bytes.to_string(),
        ];
        table(&["FILE", "CLUSTER", "REVISION", "INDEX", "TAKEN", "INSTANCES", "BYTES"], vec![row])
    }

    /// Formats the result of `snapshot take`.
    pub fn taken(&self, answer: &Answer<u64>) -> String {
        if self.json {
            return line(
                &json!({"revision": answer.revision, "node_id": answer.node_id, "snapshot_index": answer.value}),
            );
        }
        table(&["NODE", "SNAPSHOT INDEX"], vec![vec![answer.node_id.to_string(), answer.value.to_string()]])
    }

    /// Formats the result of `leases release`.
    pub fn released(&self, answer: &Answer<u64>) -> String {
        if self.json {
            return line(
                &json!({"revision": answer.revision, "node_id": answer.node_id, "released": answer.value}),
            );
        }
        table(&["LEADER", "RELEASED"], vec![vec![answer.node_id.to_string(), answer.value.to_string()]])
    }

    /// Formats the member list, without per-node status.
    pub fn members(&self, answer: &Answer<Vec<Member>>) -> String {
        if self.json {
            return line(&json!({"cluster_id": answer.cluster_id, "members": answer.value}));
        }
        let row = |m: &Member| {
            vec![m.name.clone(), m.id.to_string(), m.role.as_str().to_owned(), m.rest.clone(), m.peer.clone()]
        };
        table(&["NAME", "ID", "ROLE", "REST", "PEER"], answer.value.iter().map(row).collect())
    }

    /// Formats a watch update. If `first` is true, a table includes its heading.
    pub fn update(&self, update: &Update, first: bool) -> String {
        match update {
            Update::Reset { revision, instances } if self.json => {
                line(&json!({"type": "reset", "revision": revision, "instances": instances}))
            }
            Update::Events { events, .. } if self.json => events.iter().map(event_json).collect(),
            Update::Reset { revision, instances } => {
                let rows = instances.iter().map(|i| change_row(*revision, "HELD", i));
                changes(rows.collect(), first)
            }
            Update::Events { events, .. } => {
                let rows = events.iter().map(|e| change_row(e.revision, kind(e.kind), &e.instance));
                changes(rows.collect(), first)
            }
            _ => String::new(),
        }
    }

    /// Formats the status of each node.
    pub fn cluster(&self, cluster_id: &str, members: &[MemberStatus]) -> String {
        if self.json {
            let members: Vec<Value> = members.iter().map(member_json).collect();
            return line(&json!({"cluster_id": cluster_id, "members": members}));
        }
        table(
            &["NAME", "ID", "ROLE", "TERM", "REVISION", "APPLIED", "REST", "STATE"],
            members.iter().map(member_row).collect(),
        )
    }
}

/// Returns the header and the rows of a table of services.
pub fn service_rows(services: &[ServiceSummary]) -> (Vec<&'static str>, Vec<Vec<String>>) {
    let rows = services.iter().map(|s| vec![s.name.clone(), s.instances.to_string(), s.up.to_string()]);
    (vec!["SERVICE", "INSTANCES", "UP"], rows.collect())
}

fn instance_table(instances: &[Instance]) -> String {
    let (header, rows) = instance_rows(instances);
    table(&header, rows)
}

/// Returns the header and the rows of a table of instances. The last two columns appear only if one was registered
/// through Consul's or Eureka's API.
pub fn instance_rows(instances: &[Instance]) -> (Vec<&'static str>, Vec<Vec<String>>) {
    const HEADER: [&str; 9] =
        ["ID", "SERVICE", "STATUS", "URL", "WEIGHT", "ZONE", "VERSION", "PROTOCOL", "HEALTH"];
    let is_native = instances.iter().all(|instance| instance.registered_through().is_none());
    let columns = if is_native { HEADER.len() - 2 } else { HEADER.len() };
    let row = |i: &Instance| {
        let (weight, protocol) = (i.weight.to_string(), i.registered_through());
        let health = i.health_reason().or(protocol.and(Some("passing"))).unwrap_or_default();
        let protocol = protocol.unwrap_or("native");
        let cells = [&*i.id, &i.service, status(i), &i.url, &weight, &i.zone, &i.version, protocol, health];
        cells.into_iter().take(columns).map(str::to_owned).collect()
    };
    (HEADER[..columns].to_vec(), instances.iter().map(row).collect())
}

/// Returns the status for a table, which tells a failing check from a drain.
fn status(instance: &Instance) -> &'static str {
    if instance.is_unhealthy() { "unhealthy" } else { instance.status.as_str() }
}

fn change_row(revision: u64, what: &str, instance: &Instance) -> Vec<String> {
    let status = status(instance).to_owned();
    vec![revision.to_string(), what.to_owned(), instance.id.clone(), status, instance.url.clone()]
}

/// Formats watch rows. They are printed as they arrive, so the columns have fixed minimum widths.
fn changes(rows: Vec<Vec<String>>, first: bool) -> String {
    const WIDTHS: [usize; 5] = [10, 7, 40, 12, 0];
    let header = ["REVISION", "CHANGE", "ID", "STATUS", "URL"].map(str::to_owned).to_vec();
    first.then_some(header).into_iter().chain(rows).map(|row| aligned(&row, &WIDTHS)).collect()
}

/// Returns the value of the history table's CHANGE column.
fn change_label(change: &Change) -> &'static str {
    match (change.kind, &change.previous) {
        (EventKind::Put, None) => "registered",
        (EventKind::Put, Some(_)) if change.instance.reg_rev == change.instance.mod_rev => "registered again",
        (EventKind::Delete, _) => "deregistered",
        (EventKind::Expire, _) => "expired",
        _ => "changed",
    }
}

/// Returns the value of the history table's WHAT column. It shows only the metadata that has changed, and the read-only
/// metadata as a status and a health.
fn describe(before: &Instance, now: &Instance) -> String {
    let fields = |instance: &Instance| {
        let mut value = json!(instance);
        value["status"] = json!(status(instance));
        let mut metadata = BTreeMap::from_iter(&instance.metadata);
        metadata.retain(|key, _| before.metadata.get(*key) != now.metadata.get(*key));
        if let Some(protocol) = instance.registered_through() {
            metadata.retain(|key, _| !READ_ONLY.contains(&key.as_str()));
            value["protocol"] = json!(protocol);
            value["health"] = json!(instance.health_reason().unwrap_or("passing"));
        }
        value["metadata"] = json!(metadata);
        value
    };
    differences(&fields(before), &fields(now))
        .into_iter()
        .map(|(_, text)| text)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Returns the name of each changed field, with a description of its old and new values.
fn differences(before: &Value, now: &Value) -> Vec<(String, String)> {
    let text = |value: Option<&Value>| match value {
        Some(Value::String(text)) if !text.is_empty() => text.clone(),
        Some(Value::String(_)) | None => "-".to_owned(),
        Some(value) => value.to_string(),
    };
    let own = |name: &str| name == "reg_rev" || name == "mod_rev";
    let fields = now.as_object().into_iter().flatten();
    let differs = fields.filter(|(name, value)| !own(name) && before.get(*name) != Some(value));
    differs
        .map(|(name, value)| {
            (name.clone(), format!("{name} {} -> {}", text(before.get(name)), text(Some(value))))
        })
        .collect()
}

fn change_json(change: &Change) -> Value {
    let changed =
        change.previous.iter().flat_map(|previous| differences(&json!(previous), &json!(change.instance)));
    let changed = changed.map(|(name, _)| name);
    json!({
        "revision": change.revision, "type": kind(change.kind).to_ascii_lowercase(), "at_ms": change.at_ms,
        "by": change.by, "why": change.why, "instance": change.instance, "previous": change.previous,
        "changed": changed.collect::<Vec<_>>(), "identity": change.identity,
    })
}

/// Returns a time as Unix time in milliseconds.
pub fn unix_ms(at: SystemTime) -> u64 {
    at.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Formats a Unix time in milliseconds as RFC 3339 in UTC, to the second.
pub fn time(at_ms: u64) -> String {
    let at = std::time::UNIX_EPOCH.checked_add(std::time::Duration::from_millis(at_ms));
    // RFC 3339 cannot represent years after 9999.
    let representable = at.filter(|_| at_ms < 253_402_300_800_000);
    representable.map_or("-".to_owned(), |at| humantime::format_rfc3339_seconds(at).to_string())
}

fn kind(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Put => "PUT",
        EventKind::Delete => "DELETE",
        EventKind::Expire => "EXPIRE",
        _ => "UNKNOWN",
    }
}

fn event_json(event: &Event) -> String {
    let kind = kind(event.kind).to_ascii_lowercase();
    line(&json!({"type": kind, "revision": event.revision, "instance": event.instance}))
}

fn member_row(m: &MemberStatus) -> Vec<String> {
    let mut row = vec![m.member.name.clone(), m.member.id.to_string()];
    match m.reported() {
        Some((status, revision)) => {
            let unreachable = m.status.is_err().then(|| UNREACHABLE_FROM_HERE.to_owned());
            let ready = if status.ready { "ready" } else { status.not_ready_reason.as_str() };
            // An alarm is often also the not-ready reason. Print it only once.
            let alarm =
                Some(&status.alarm).filter(|alarm| !alarm.is_empty() && **alarm != status.not_ready_reason);
            let alarm = alarm.map(|alarm| format!("alarm: {alarm}"));
            let slow = Some(&status.disk_slow)
                .filter(|slow| !slow.is_empty())
                .map(|slow| format!("slow disk: {slow}"));
            let state = [Some(ready.to_owned()), alarm, slow, unreachable]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join("; ");
            row.extend([status.role.as_str().to_owned(), status.term.to_string(), revision.to_string()]);
            row.extend([status.applied_index.to_string(), m.member.rest.clone(), state]);
        }
        None => {
            let (role, state) = m.silence();
            row.extend([role, "", "", "", &m.member.rest, state].map(str::to_owned));
        }
    }
    row
}

fn member_json(m: &MemberStatus) -> Value {
    let mut value = json!({
        "id": m.member.id, "name": m.member.name,
        "grpc": m.member.grpc, "rest": m.member.rest, "peer": m.member.peer,
    });
    match m.reported() {
        Some((status, revision)) => {
            value["role"] = json!(status.role);
            value["revision"] = json!(revision);
            value["status"] = json!(status);
        }
        None => value["role"] = json!(m.silence().0),
    }
    if let Err(error) = &m.status {
        value["error"] = json!(error.to_string());
    }
    value
}

/// Formats `value` as one line of JSON that is safe for a terminal.
pub fn line(value: &Value) -> String {
    format!("{}\n", printable_json(&value.to_string()))
}

/// Formats a table whose columns fit their widest cell and are two spaces apart. Empty cells are shown as a dash.
pub fn table(header: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut widths: Vec<usize> = header.iter().map(|cell| cell.len()).collect();
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(printable(cell).chars().count());
        }
    }
    let header = header.iter().map(|cell| (*cell).to_owned()).collect();
    std::iter::once(header).chain(rows).map(|row: Vec<String>| aligned(&row, &widths)).collect()
}

/// Formats a row whose columns have at least these widths.
pub fn aligned(row: &[String], widths: &[usize]) -> String {
    let mut out = String::new();
    for (cell, width) in row.iter().zip(widths) {
        let cell = if cell.is_empty() { "-".into() } else { printable(cell) };
        write!(out, "{cell:<width$}  ").expect("writing to a String cannot fail");
    }
    format!("{}\n", out.trim_end())
}

/// Returns a warning for each condition that weakens a barrier's result.
pub fn caveats(report: &BarrierReport) -> impl Iterator<Item = String> {
    let lost = report
        .lost
        .iter()
        .map(|lost| format!("warning: did not wait for {lost}, which may still send requests"));
    report.warnings.iter().map(|warning| format!("warning: {warning}")).chain(lost)
}
