//! `/v1/txn`: several operations on keys that succeed or fail together.

use axum::{
    Router,
    body::Body,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::put,
};
use registry_catalog::keys::{self, OPS_MAX};
use registry_core::registry::Answer;
use registry_formats::consul::txn::{self, Item, OpError, Refusal};
use serde::Serialize;

use super::{
    Consul,
    agent::store::caller,
    call::Call,
    reply::{Failure, json, read_headers},
};
use crate::adapters::read_body_up_to;

/// Holds the largest transaction, whose values grow by a third in base64.
const BODY_BYTES_MAX: usize = 1 << 20;

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Outcome<'a> {
    results: Option<Vec<Item<'a>>>,
    errors: Option<Vec<OpError>>,
    #[serde(flatten)]
    read: Option<Read>,
}

/// The further fields of a transaction that only reads. Consul leaves the index and the level empty.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Read {
    index: u64,
    last_contact: i64,
    known_leader: bool,
    consistency_level: &'static str,
}

impl Outcome<'_> {
    fn respond(&self) -> Response {
        (if self.errors.is_some() { StatusCode::CONFLICT } else { StatusCode::OK }, json(self))
            .into_response()
    }
}

pub(super) fn routes() -> Router<Consul> {
    Router::new().route("/v1/txn", put(transact))
}

async fn transact(State(consul): State<Consul>, call: Call, body: Body) -> Result<Response, Failure> {
    let ops = match txn::parse(&read_body_up_to(&consul.limits, body, BODY_BYTES_MAX).await?) {
        Ok(ops) => ops,
        Err(refusal) => return refuse(refusal),
    };
    let (header, revision, result) = if ops.is_empty() {
        (consul.gate.header(), 1, Ok(Vec::new()))
    } else {
        keys::validate_ops(&ops)?;
        let work = Box::pin(call.registry.transact(ops.clone(), call.consistency()?, caller(&call, "")));
        let Answer { header, value } = work.await?;
        (header, value.revision, value.result)
    };
    let only_reads = !ops.iter().any(|op| op.action.is_write());
    let outcome = Outcome {
        results: result.as_ref().ok().map(|results| txn::results(&ops, results)),
        errors: result.as_ref().err().map(|failures| txn::errors(&ops, failures)),
        read: only_reads.then(|| Read {
            last_contact: i64::try_from(header.age.as_nanos()).unwrap_or(i64::MAX),
            known_leader: header.leader.is_some(),
            ..Read::default()
        }),
    };
    Ok((only_reads.then(|| read_headers(revision, &header)), outcome.respond()).into_response())
}

fn refuse(refusal: Refusal) -> Result<Response, Failure> {
    match refusal {
        Refusal::Failed(error) => Ok(Outcome { errors: Some(vec![error]), ..Outcome::default() }.respond()),
        Refusal::Invalid(error) => Err(error.into()),
        Refusal::TooMany(count) => Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("Transaction contains too many operations ({count} > {OPS_MAX})"),
        )),
        Refusal::Unsupported => Err(Failure::new(
            StatusCode::NOT_IMPLEMENTED,
            "this registry supports only KV operations in a transaction; use the catalog and session endpoints",
        )),
    }
}
