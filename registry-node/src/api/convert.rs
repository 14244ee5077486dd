//! Conversions between domain types and wire messages.

mod backup;
pub mod barriers;
mod history;
pub mod token;
mod view;

use std::{sync::Arc, time::SystemTime};

use bytes::Bytes;
use futures_util::{Stream, stream};
use proto::{
    backup::{Encoder, Extras, PAYLOAD_BYTES_MAX},
    registry::v1 as pb,
};
use registry_catalog::{
    Event, EventKind, Foreign, InstanceId, NAME_BYTES_MAX, Origin, Provenance, Record, ServiceName, Settings,
    Spec, Status, WEIGHT_DEFAULT,
};
use registry_core::{
    config::Limits,
    lease::Beat,
    registry::{
        Address, Answer, Backup, Caller, Consistency, Error, Header, Member, NodeStatus, RestoreMode,
        Restored, Role, ServiceSummary,
    },
    watch::Update,
};

pub use self::history::{history, history_limit, instance_history};
use super::url;

// ---- requests ----

/// Converts and validates the instance in a request, ignoring fields that the registry sets.
pub fn spec(instance: Option<pb::Instance>, limits: &Limits) -> Result<Spec, Error> {
    let spec = stored_spec(instance.ok_or_else(|| invalid("instance", "is missing"))?, None, limits)?;
    view::refuse_copy(&spec)?;
    url::check("url", &spec.url)?;
    Ok(spec)
}

/// Converts an instance with only the checks that every stored record has passed.
fn stored_spec(
    instance: pb::Instance,
    foreign: Option<Arc<Foreign>>,
    limits: &Limits,
) -> Result<Spec, Error> {
    let status = instance_status(instance.status)?;
    let spec = Spec {
        id: InstanceId::new(instance.id)?,
        service: ServiceName::new(instance.service)?,
        host: instance.host.into(),
        port: u16::try_from(instance.port)
            .map_err(|_| invalid("port", format!("is {}; it must not exceed 65535", instance.port)))?,
        url: instance.url.into(),
        health_path: instance.health_path.into(),
        ttl_ms: or_default(instance.ttl_ms, limits.ttl_default.as_millis() as u32),
        weight: or_default(instance.weight, WEIGHT_DEFAULT),
        zone: instance.zone.into(),
        version: instance.version.into(),
        tags: instance.tags,
        metadata: instance.metadata.into_iter().collect(),
        status,
        foreign,
    };
    spec.validate(&limits.spec())?;
    Ok(spec)
}

/// Converts the status of a status change. It has no default, because a misspelt drain would then set `Up`.
pub fn new_status(status: i32) -> Result<Status, Error> {
    match pb::instance::Status::try_from(status) {
        Ok(pb::instance::Status::Unspecified) => {
            Err(invalid("status", "a status is required; use UP, DRAINING or MAINTENANCE"))
        }
        _ => instance_status(status),
    }
}

/// Converts the status of a registration. The default is `Up`.
fn instance_status(status: i32) -> Result<Status, Error> {
    use pb::instance::Status as Wire;
    match Wire::try_from(status) {
        Ok(Wire::Unspecified | Wire::Up) => Ok(Status::Up),
        Ok(Wire::Draining) => Ok(Status::Draining),
        Ok(Wire::Maintenance) => Ok(Status::Maintenance),
        Err(_) => Err(invalid("status", format!("is {status}; it must be UP, DRAINING or MAINTENANCE"))),
    }
}

/// Converts a service filter. An empty name selects all services.
pub fn service_filter(service: String) -> Result<Option<ServiceName>, Error> {
    match service.is_empty() {
        true => Ok(None),
        false => Ok(Some(ServiceName::new(service)?)),
    }
}

/// Converts a read consistency level. The default is linearizable.
pub fn consistency(consistency: i32) -> Result<Consistency, Error> {
    match pb::Consistency::try_from(consistency) {
        Ok(pb::Consistency::Unspecified | pb::Consistency::Linearizable) => Ok(Consistency::Linearizable),
        Ok(pb::Consistency::Stale) => Ok(Consistency::Stale),
        Err(_) => Err(invalid("consistency", format!("is {consistency}; it must be LINEARIZABLE or STALE"))),
    }
}

/// Converts one heartbeat.
pub fn beat(beat: pb::Beat) -> Result<Beat, Error> {
    Ok((InstanceId::new(beat.id)?, reg_rev(beat.reg_rev)))
}

/// Converts a `reg_rev`, where 0 matches any registration.
pub fn reg_rev(reg_rev: u64) -> Option<u64> {
    (reg_rev != 0).then_some(reg_rev)
}

/// Builds the caller of a write. An empty `by` defaults to `default_by`. A request with `client` and `seq` is safe to
/// retry.
pub fn caller(
    by: String,
    why: String,
    client: String,
    seq: u64,
    default_by: String,
) -> Result<Caller, Error> {
    for (field, text) in [("by", &by), ("why", &why), ("client", &client)] {
        if text.len() > NAME_BYTES_MAX {
            return Err(invalid(
                field,
                format!("has {} bytes; at most {NAME_BYTES_MAX} are allowed", text.len()),
            ));
        }
    }
    if !client.is_empty() && seq == 0 {
        return Err(invalid("seq", "is 0; sequence numbers start at 1 when client is set"));
    }
    let by = if by.is_empty() { default_by } else { by };
    let origin = (!client.is_empty()).then(|| Origin { client: client.into(), seq });
    Ok(Caller { by, why, repeats: origin.is_some(), origin })
}

/// Converts the records of a backup with their provenance, which is empty if a record has none.
pub fn restored(instances: Vec<pb::Instance>, limits: &Limits) -> Result<Vec<(Spec, Provenance)>, Error> {
    let record = |mut instance: pb::Instance| {
        let pb::Provenance { by, why, at_ms } = instance.changed.take().unwrap_or_default();
        for (field, text) in [("changed.by", &by), ("changed.why", &why)] {
            if text.len() > NAME_BYTES_MAX {
                let why = format!("has {} bytes; at most {NAME_BYTES_MAX} are allowed", text.len());
                return Err(invalid(field, why));
            }
        }
        let id = instance.id.clone();
        let spec =
            backup::take_foreign(&mut instance).and_then(|foreign| stored_spec(instance, foreign, limits));
        // A list is not a backup. Eureka's clients may store any key, so only native records are checked.
        let spec = spec.and_then(|spec| match spec.foreign {
            Some(_) => Ok(spec),
            None => view::refuse_copy(&spec).map(|()| spec),
        });
        let spec = spec.map_err(|error| match error {
            Error::Invalid { field, why } => invalid(&format!("{field} of {id:?}"), why),
            other => other,
        })?;
        Ok((spec, Provenance { by: by.into(), why: why.into(), at_ms, ..Provenance::default() }))
    };
    instances.into_iter().map(record).collect()
}

/// Converts a restore mode. The default requires an empty catalog.
pub fn restore_mode(mode: i32) -> Result<RestoreMode, Error> {
    use pb::restore_request::Mode;
    match Mode::try_from(mode) {
        Ok(Mode::Unspecified) => Ok(RestoreMode::IntoEmpty),
        Ok(Mode::Keep) => Ok(RestoreMode::Keep),
        Ok(Mode::Replace) => Ok(RestoreMode::Replace),
        Err(_) => Err(invalid("mode", format!("is {mode}; it must be KEEP or REPLACE"))),
    }
}

/// Builds the response to a restore.
pub fn restore(answer: &Answer<Restored>) -> pb::RestoreResponse {
    let Restored { restored, kept } = answer.value;
    pb::RestoreResponse { header: Some(header(&answer.header)), restored, kept }
}

/// Streams a backup file in chunks, encoding each chunk on demand.
pub fn backup(answer: Answer<Backup>) -> impl Stream<Item = Bytes> + Send + 'static {
    let Answer { header, value: backup } = answer;
    let head = pb::BackupHead {
        cluster_id: header.cluster_id.to_string(),
        revision: header.revision,
        index: backup.index,
        term: header.term,
        taken_at_ms: SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64),
        node_id: header.node_id,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let saved = |(service, of): (&ServiceName, &Settings)| match backup.catalog.versions(service).shares() {
        // Restoring the service's deploys sets these shares again.
        Some(_) => settings(
            service,
            &Settings { traffic: Default::default(), previous_traffic: Vec::new(), ..of.clone() },
        ),
        None => settings(service, of),
    };
    let extras = Extras {
        settings: backup.catalog.settings().iter().map(saved).collect(),
        tokens: backup.catalog.tokens().iter().map(|token| token::stored(token)).collect(),
        // The rows follow one frame at a time.
        tables: Vec::new(),
    };
    let mut tables = backup::saved_rows(&backup);
    let mut records = backup.records().into_iter();
    let (encoder, first) = Encoder::begin(&head, &extras);
    // A gRPC client accepts messages of 4 MiB by default.
    let first: Vec<Bytes> = first.chunks(PAYLOAD_BYTES_MAX).map(Bytes::copy_from_slice).collect();
    let mut unfinished = Some(encoder);
    let rest = std::iter::from_fn(move || {
        let encoder = unfinished.as_mut()?;
        let rows = tables.iter_mut().find_map(|(table, rows)| encoder.rows(table, rows));
        let frame =
            rows.or_else(|| records.find_map(|record| encoder.record(backup::saved_instance(&record))));
        frame.or_else(|| unfinished.take().map(Encoder::finish)).map(Bytes::from)
    });
    stream::iter(first.into_iter().chain(rest))
}

/// Converts and validates a member that is to be added as a learner.
pub fn new_member(member: Option<pb::Member>) -> Result<Member, Error> {
    let member = member.ok_or_else(|| invalid("member", "is missing"))?;
    if member.id == 0 {
        return Err(invalid("id", "is 0; node ids start at 1"));
    }
    let pb::Member { id, name, peer, grpc, rest, .. } = member;
    let address = Address { name, peer, grpc, rest };
    address.validate()?;
    for (field, address) in [("peer", &address.peer), ("grpc", &address.grpc), ("rest", &address.rest)] {
        url::check(field, address)?;
    }
    Ok(Member::new(id, address, Role::Learner))
}

/// Builds the error for an invalid request field.
pub fn invalid(field: &str, why: impl Into<String>) -> Error {
    Error::Invalid { field: field.to_owned(), why: why.into() }
}

fn or_default(value: u32, default: u32) -> u32 {
    if value == 0 { default } else { value }
}

// ---- responses ----

/// Converts a response header.
pub fn header(header: &Header) -> pb::ResponseHeader {
    pb::ResponseHeader {
        cluster_id: header.cluster_id.to_string(),
        node_id: header.node_id,
        term: header.term,
        revision: header.revision,
        compact_revision: header.compact_revision,
        leader: header.leader.as_ref().map(member),
        age_ms: header.age.as_millis() as u64,
    }
}

/// Converts a record for clients, with its effective status and weight, and its read-only metadata.
pub fn instance(record: &Record) -> pb::Instance {
    let mut instance = stored_instance(record);
    instance.status = wire_status(record.spec.effective_status()).into();
    instance.weight = registry_formats::consul::weights::current(&record.spec);
    view::annotate(&record.spec, &mut instance.metadata);
    instance
}

/// Converts a record as it is stored.
fn stored_instance(record: &Record) -> pb::Instance {
    let spec = &record.spec;
    pb::Instance {
        id: spec.id.as_str().to_owned(),
        service: spec.service.as_str().to_owned(),
        host: spec.host.as_str().to_owned(),
        port: spec.port.into(),
        url: spec.url.as_str().to_owned(),
        health_path: spec.health_path.as_str().to_owned(),
        ttl_ms: spec.ttl_ms,
        weight: spec.weight,
        zone: spec.zone.as_str().to_owned(),
        version: spec.version.as_str().to_owned(),
        tags: spec.tags.clone(),
        metadata: spec.metadata.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        status: wire_status(spec.status).into(),
        reg_rev: record.reg_rev,
        mod_rev: record.mod_rev,
        changed: Some(provenance(&record.changed)),
    }
}

/// Converts a list of records.
pub fn instances(records: &[Arc<Record>]) -> Vec<pb::Instance> {
    records.iter().map(|record| instance(record)).collect()
}

/// Converts the settings of a service.
pub fn settings(service: &ServiceName, settings: &Settings) -> pb::SettingsEntry {
    let Settings {
        min_ready,
        traffic,
        min_drain_ms,
        previous_traffic,
        internal,
        max_requests,
        calls,
        alerts_off,
    } = settings.clone();
    pb::SettingsEntry {
        service: service.to_string(),
        min_ready,
        traffic,
        min_drain_ms,
        previous_traffic: previous_traffic.into_iter().map(Into::into).collect(),
        internal,
        max_requests,
        alerts_off,
        response_timeout_ms: calls.response_timeout_ms,
        retry: if calls.retry == Default::default() { String::new() } else { calls.retry.to_string() },
        add_prefix: calls.add_prefix,
        tcp_port: calls.tcp_port.into(),
        tcp_tag: calls.tcp_tag,
        ..Default::default()
    }
}

/// Converts a cluster member.
pub fn member(from: &Member) -> pb::Member {
    pb::Member {
        id: from.id,
        name: from.name.clone(),
        peer: from.peer.clone(),
        grpc: from.grpc.clone(),
        rest: from.rest.clone(),
        role: role(from.role).into(),
    }
}

/// Builds a member list response.
pub fn members(answer: Answer<Vec<Member>>) -> pb::MembersResponse {
    pb::MembersResponse {
        header: Some(header(&answer.header)),
        members: answer.value.iter().map(member).collect(),
    }
}

/// Builds an instance list response.
pub fn list(answer: Answer<Vec<Arc<Record>>>) -> pb::ListResponse {
    pb::ListResponse { header: Some(header(&answer.header)), instances: instances(&answer.value) }
}

/// Builds a service list response with instance counts.
pub fn services(answer: Answer<Vec<ServiceSummary>>) -> pb::ListServicesResponse {
    let summary = |service: ServiceSummary| pb::ServiceSummary {
        name: service.name.into(),
        instances: service.instances as u32,
        up: service.up as u32,
    };
    let services = answer.value.into_iter().map(summary).collect();
    pb::ListServicesResponse { header: Some(header(&answer.header)), services }
}

/// Builds a heartbeat response with one result per heartbeat.
pub fn heartbeat(answer: Answer<Vec<bool>>) -> pb::HeartbeatResponse {
    pb::HeartbeatResponse { header: Some(header(&answer.header)), results: beat_results(answer.value) }
}

/// Converts renewal flags to heartbeat results.
pub fn beat_results(renewed: Vec<bool>) -> Vec<i32> {
    let result = |renewed| if renewed { pb::BeatResult::Renewed } else { pb::BeatResult::LeaseLost };
    renewed.into_iter().map(|renewed| result(renewed).into()).collect()
}

/// Builds a node status response.
pub fn node_status(head: &Header, status: NodeStatus) -> pb::StatusResponse {
    pb::StatusResponse {
        header: Some(header(head)),
        name: status.node.name.clone(),
        node: Some(member(&status.node)),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        role: role(status.role).into(),
        applied_index: status.applied_index,
        committed_index: status.committed_index,
        last_log_index: status.last_log_index,
        snapshot_index: status.snapshot_index,
        purged_index: status.purged_index,
        instances: status.instances as u64,
        watchers: status.watchers as u64,
        ready: status.not_ready.is_none(),
        not_ready_reason: status.not_ready.unwrap_or_default(),
        catalog_hash: format!("{:016x}", status.catalog_hash),
        alarm: status.alarm.unwrap_or_default(),
        disk_slow: status.disk_slow.unwrap_or_default(),
    }
}

/// Converts an update to stream messages: the parts of a snapshot, or complete revisions. Each header carries the
/// revision that the update brings the client to. Messages are built on demand, so each watcher holds at most one
/// converted part of a shared snapshot.
pub fn watch_messages(
    head: &Header,
    update: Update,
) -> impl Iterator<Item = pb::WatchResponse> + Send + use<> {
    let header = pb::ResponseHeader { revision: update.revision(), ..header(head) };
    let messages = if let Update::Reset { snapshot, .. } = &update { snapshot.parts() } else { 1 };
    (0..messages).map(move |nth| pb::WatchResponse {
        header: Some(header.clone()),
        kind: Some(watch_message(&update, nth)),
    })
}

fn watch_message(update: &Update, nth: usize) -> pb::watch_response::Kind {
    use pb::watch_response::Kind;
    match update {
        Update::Reset { snapshot, .. } => {
            let (first, more) = snapshot.part_flags(nth);
            Kind::Reset(pb::WatchReset { instances: instances(snapshot.part(nth)), more, first })
        }
        Update::Events { batches, .. } => {
            let events = batches.iter().flat_map(|shared| &shared.batch().events).map(event).collect();
            Kind::Events(pb::WatchEvents { events })
        }
        Update::Progress { .. } => Kind::Progress(pb::WatchProgress {}),
    }
}

/// Builds the response that reports how many leases were force-expired.
pub fn released(answer: Answer<usize>) -> pb::ReleaseLeasesResponse {
    pb::ReleaseLeasesResponse { header: Some(header(&answer.header)), released: answer.value as u64 }
}

/// Converts an event.
pub fn event(event: &Event) -> pb::Event {
    use pb::event::Kind;
    let kind = match event.kind {
        EventKind::Put => Kind::Put,
        EventKind::Delete => Kind::Delete,
        EventKind::Expire => Kind::Expire,
    };
    pb::Event {
        revision: event.revision,
        kind: kind.into(),
        instance: Some(instance(&event.record)),
        cause: Some(provenance(&event.cause)),
    }
}

fn provenance(from: &Provenance) -> pb::Provenance {
    let Provenance { by, why, at_ms, .. } = from;
    pb::Provenance { by: by.as_str().to_owned(), why: why.as_str().to_owned(), at_ms: *at_ms }
}

fn wire_status(status: Status) -> pb::instance::Status {
    match status {
        Status::Up => pb::instance::Status::Up,
        Status::Draining => pb::instance::Status::Draining,
        Status::Maintenance => pb::instance::Status::Maintenance,
    }
}

fn role(role: Role) -> pb::member::Role {
    match role {
        Role::Leader => pb::member::Role::Leader,
        Role::Follower => pb::member::Role::Follower,
        Role::Learner => pb::member::Role::Learner,
        Role::Candidate => pb::member::Role::Candidate,
    }
}

#[cfg(test)]
mod tests;
