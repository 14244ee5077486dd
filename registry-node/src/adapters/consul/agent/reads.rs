//! The agent endpoints that describe the caller's own services and checks.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header::ACCEPT},
    response::{IntoResponse, Response},
};
use registry_catalog::{Health, Record, Status};
use registry_formats::consul::{
    Instance,
    filter::Subject,
    status_name,
    view::{self, Check, Service},
};
use serde::Serialize;

use super::find;
use crate::adapters::consul::{
    Consul,
    blocking::{deadline, until_shutdown},
    call::Call,
    reply::{Failure, json},
};

/// An element of `agent/health/service`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceHealth<'a> {
    aggregated_status: &'static str,
    service: Service<'a>,
    checks: Vec<Check<'a>>,
}

impl<'a> ServiceHealth<'a> {
    fn of(record: &'a Record, datacenter: &'a str) -> Self {
        let instance = Instance::of(record);
        let (service, checks) = (Service::agent(instance, datacenter), agent_checks(instance).collect());
        ServiceHealth { aggregated_status: Aggregate::of(record).name(), service, checks }
    }
}

/// Returns the checks of an instance that its agent would hold.
fn agent_checks(instance: Instance<'_>) -> impl Iterator<Item = Check<'_>> {
    Check::node_maintenance(instance).into_iter().chain(view::checks(instance))
}

/// The status of a service, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Aggregate {
    Checked(Health),
    Maintenance,
}

impl Aggregate {
    fn of(record: &Record) -> Aggregate {
        match record.spec.status {
            Status::Up if Instance::of(record).node_maintenance().is_none() => {
                Aggregate::Checked(record.spec.health())
            }
            Status::Up | Status::Draining | Status::Maintenance => Aggregate::Maintenance,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Aggregate::Checked(health) => status_name(health),
            Aggregate::Maintenance => "maintenance",
        }
    }

    fn code(self) -> StatusCode {
        match self {
            Aggregate::Checked(Health::Passing) => StatusCode::OK,
            Aggregate::Checked(Health::Warning) => StatusCode::TOO_MANY_REQUESTS,
            Aggregate::Checked(Health::Critical) | Aggregate::Maintenance => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// `agent/services`. It lists only the caller's, because tools such as Registrator remove those that they do not know.
pub async fn services(State(consul): State<Consul>, call: Call) -> Result<Response, Failure> {
    let (filter, settings) = (call.query.filter(Subject::Service)?, consul.settings.clone());
    let encode = move |records: &[Arc<Record>]| {
        let instances = records.iter().map(|record| Instance::of(record));
        let services =
            instances.map(|instance| (instance.id(), Service::agent(instance, &settings.datacenter)));
        json(&services.filter(|(_, service)| filter.matches(service)).collect::<BTreeMap<_, _>>())
    };
    Ok(consul.encode(&call.registry, &find::own(&call).await?, encode).await?)
}

/// `agent/checks`.
pub async fn checks(State(consul): State<Consul>, call: Call) -> Result<Response, Failure> {
    let filter = call.query.filter(Subject::Check)?;
    let encode = move |records: &[Arc<Record>]| {
        let checks = records.iter().flat_map(|record| agent_checks(Instance::of(record)));
        let checks = checks.filter(|check| filter.matches(check));
        json(&checks.map(|check| (check.check_id.clone(), check)).collect::<BTreeMap<_, _>>())
    };
    Ok(consul.encode(&call.registry, &find::own(&call).await?, encode).await?)
}

/// `agent/service/ID`. If `hash` is the current one, it waits until an instance of the service changes.
pub async fn service(
    State(consul): State<Consul>,
    call: Call,
    Path(id): Path<String>,
) -> Result<Response, Failure> {
    let (datacenter, mut record) = (&consul.settings.datacenter, find::service(&call, &id).await?);
    if let Some(known) = call.query.get("hash").filter(|hash| !hash.is_empty()) {
        let (name, until) = (Some(record.service().as_str()), deadline(call.query.wait()?));
        let lookup = call.registry.lookup_registered(name).await?;
        let current = lookup.records.iter().find(|other| other.spec.id == record.spec.id);
        if current.is_some_and(|record| hashed(record, datacenter).content_hash.as_deref() == Some(known)) {
            until_shutdown(&consul, call.registry.wait_for_change(name, lookup.revision, until, call.peer))
                .await??;
        }
        record = find::service(&call, &id).await?;
    }
    let service = hashed(&record, datacenter);
    let hash = service.content_hash.clone().unwrap_or_default();
    Ok(([("x-consul-contenthash", hash)], json(&service)).into_response())
}

fn hashed<'a>(record: &'a Record, datacenter: &'a str) -> Service<'a> {
    Service::agent(Instance::of(record), datacenter).with_content_hash()
}

/// `agent/health/service/id/ID`.
pub async fn health_by_id(
    State(consul): State<Consul>,
    call: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let record = find::service(&call, &id).await?;
    let status = Aggregate::of(&record);
    let body = match wants_text(&call, &headers) {
        true => status.name().into_response(),
        false => json(&ServiceHealth::of(&record, &consul.settings.datacenter)),
    };
    Ok((status.code(), body).into_response())
}

/// `agent/health/service/name/NAME`. The worst instance decides the status. Here Consul compares names exactly.
pub async fn health_by_name(
    State(consul): State<Consul>,
    call: Call,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let mut records = find::own(&call).await?;
    records.retain(|record| record.service().as_str() == name);
    let (status, settings) =
        (records.iter().map(|record| Aggregate::of(record)).max(), consul.settings.clone());
    let encode = move |records: &[Arc<Record>]| {
        json(
            &records.iter().map(|record| ServiceHealth::of(record, &settings.datacenter)).collect::<Vec<_>>(),
        )
    };
    let body = match wants_text(&call, &headers) {
        true => {
            status.map_or("no such service is registered from this address", Aggregate::name).into_response()
        }
        false => consul.encode(&call.registry, &records, encode).await?,
    };
    Ok((status.map_or(StatusCode::NOT_FOUND, Aggregate::code), body).into_response())
}

fn wants_text(call: &Call, headers: &HeaderMap) -> bool {
    match call.query.get("format") {
        Some(format) => format == "text",
        None => headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/plain")),
    }
}
