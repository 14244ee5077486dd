//! The requests and responses of `/v1/txn`. Clients match the texts of failures, so those are Consul's.

use base64::{Engine, engine::general_purpose::STANDARD};
use registry_catalog::keys::{Action, Failure, OPS_MAX, Op, OpResult};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    Error,
    kv::Pair,
    quote,
    registration::{fields::Fields, refuse_tenancy},
};

const FIELDS: [&str; 8] = ["Verb", "Key", "Value", "Flags", "Index", "Session", "Namespace", "Partition"];

/// Stands for index 0 in `check-index`, which no key has. To the store, 0 would mean that the key must not exist.
const NO_REVISION: u64 = u64::MAX;

/// Why a transaction does not reach the store.
#[derive(Debug)]
pub enum Refusal {
    /// The body is malformed.
    Invalid(Error),
    /// It has this many operations, which is more than [`OPS_MAX`].
    TooMany(usize),
    /// It has an operation on the catalog.
    Unsupported,
    /// An operation fails whatever the store holds.
    Failed(OpError),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal::Invalid(error)
    }
}

/// An element of `Errors`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct OpError {
    op_index: usize,
    what: String,
}

/// An element of `Results`.
#[derive(Serialize)]
pub struct Item<'a> {
    #[serde(rename = "KV")]
    pair: Pair<'a>,
}

/// Reads a request body.
pub fn parse(body: &[u8]) -> Result<Vec<Op>, Refusal> {
    // Go sends an empty list as null.
    let items: Option<Vec<Map<String, Value>>> = serde_json::from_slice(body).map_err(|error| {
        let at = format!("line {}, column {}", error.line(), error.column());
        Error(format!("Failed to parse body at {at}: it must be a JSON list of objects with the field KV"))
    })?;
    match items.unwrap_or_default() {
        items if items.len() > OPS_MAX => Err(Refusal::TooMany(items.len())),
        items => items.iter().enumerate().map(|(at, item)| operation(at, &Fields::new(item))).collect(),
    }
}

fn operation(op_index: usize, item: &Fields) -> Result<Op, Refusal> {
    if ["Node", "Service", "Check", "Session"].iter().any(|kind| item.is_container(kind)) {
        return Err(Refusal::Unsupported);
    }
    let fields = item
        .object("KV")?
        .ok_or_else(|| item.invalid("KV", format_args!("is missing in operation {op_index}")))?;
    item.refuse_unknown(&["KV"])?;
    fields.refuse_unknown(&FIELDS)?;
    refuse_tenancy(&fields)?;
    let encoded = fields.text("Value")?.replace(['\r', '\n'], "");
    let value = STANDARD.decode(encoded).map_err(|_| fields.invalid("Value", "must be base64"))?.into();
    let (key, session) = (fields.text("Key")?, fields.text("Session")?);
    let (flags, index) = (fields.unsigned("Flags")?, fields.unsigned("Index")?);
    let failed = |what: &str| Err(Refusal::Failed(OpError { op_index, what: what.to_owned() }));
    let action = match fields.text("Verb")? {
        "set" => Action::Put { value, flags, expected: None },
        "cas" => Action::Put { value, flags, expected: Some(index) },
        "lock" | "unlock" | "check-session" if session.is_empty() => return failed("missing session"),
        "lock" => Action::Acquire { value, flags, session: session.into() },
        "unlock" => Action::Release { value, flags, session: session.into() },
        "get" => Action::Get { required: true },
        "get-or-empty" => Action::Get { required: false },
        "get-tree" => Action::List,
        "check-index" => Action::CheckRevision(if index == 0 { NO_REVISION } else { index }),
        "check-session" => Action::CheckSession(session.into()),
        "check-not-exists" => Action::CheckRevision(0),
        "delete" => Action::Delete { expected: None },
        "delete-cas" => Action::Delete { expected: Some(index) },
        "delete-tree" => Action::DeletePrefix,
        verb => return failed(&format!("unknown KV verb {}", quote(verb))),
    };
    if key.is_empty() && !matches!(action, Action::DeletePrefix) {
        return failed("Must provide key");
    }
    Ok(Op::new(key, action))
}

/// Returns the `Results` of a transaction that has succeeded.
pub fn results<'a>(ops: &'a [Op], results: &'a [OpResult]) -> Vec<Item<'a>> {
    let pairs = ops.iter().zip(results).flat_map(|(op, result)| match result {
        OpResult::Entries(entries) if entries.is_empty() && !op.action.is_prefix() => {
            vec![Pair::missing(&op.key)]
        }
        OpResult::Entries(entries) => entries.iter().map(|entry| Pair::of(entry)).collect(),
        OpResult::Meta(meta) => vec![Pair::without_value(&op.key, meta)],
        OpResult::Deleted(_) | OpResult::None => Vec::new(),
    });
    pairs.map(|pair| Item { pair }).collect()
}

/// Returns the `Errors` of a transaction that has failed. Consul reports no other failure beside a lock delay.
pub fn errors(ops: &[Op], failures: &[(u32, Failure)]) -> Vec<OpError> {
    let is_delay = |failure: &Failure| matches!(failure, Failure::LockDelay);
    let has_delay = failures.iter().any(|(_, failure)| is_delay(failure));
    let shown = failures.iter().filter(|(_, failure)| is_delay(failure) == has_delay);
    shown
        .map(|(at, failure)| OpError { op_index: *at as usize, what: explain(&ops[*at as usize], failure) })
        .collect()
}

/// Says why `op` has failed.
pub fn explain(op: &Op, failure: &Failure) -> String {
    let key = &op.key;
    match (&op.action, failure) {
        (Action::Get { .. }, _) => format!("key {key:?} doesn't exist"),
        (Action::CheckRevision(0), _) => format!("key {key:?} exists"),
        (Action::CheckRevision(_), Failure::Revision { current: 0 }) => {
            format!("failed to check index, key {key:?} doesn't exist")
        }
        (Action::CheckRevision(index), Failure::Revision { current }) => {
            let index = if *index == NO_REVISION { 0 } else { *index };
            format!("failed index check for key {key:?}, current modify index {current} != {index}")
        }
        (Action::CheckSession(_), Failure::NotFound) => {
            format!("failed to check session, key {key:?} doesn't exist")
        }
        (Action::CheckSession(wanted), Failure::NotHolder { session }) => {
            let current = session.as_deref().unwrap_or_default();
            format!("failed session check for key {key:?}, current session {current:?} != {wanted:?}")
        }
        (Action::Put { .. }, Failure::Revision { .. }) => {
            format!("failed to set key {key:?}, index is stale")
        }
        (Action::Delete { .. }, Failure::Revision { .. }) => {
            format!("failed to delete key {key:?}, index is stale")
        }
        (Action::Acquire { session, .. }, Failure::NoSession) => format!("invalid session {session:?}"),
        (Action::Acquire { .. }, Failure::Held { .. }) => {
            format!("failed to lock key {key:?}, lock is already held")
        }
        (Action::Acquire { .. }, Failure::LockDelay) => {
            format!("failed to lock key {key:?} due to lock delay")
        }
        (Action::Release { .. }, Failure::NotHolder { .. } | Failure::NotFound | Failure::NoSession) => {
            format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
        }
        _ => format!("key {key:?}: {failure}"),
    }
}
