//! The requests and responses of `/v1/session`.

use std::time::Duration;

use registry_catalog::keys::{LOCK_DELAY_MAX, Session, SessionSpec, TTL_MAX};
use serde_json::{Map, Value, json};

use super::{
    Error,
    registration::{
        fields::{self, Fields},
        near_miss, refuse_tenancy,
    },
};

const TTL_MIN: Duration = Duration::from_secs(10);
const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);

/// The check of a Consul agent. The registry has no agents, so it never fails.
const AGENT_CHECK: &str = "serfHealth";

/// Each check of a session costs a lookup.
const CHECKS_MAX: usize = 8;

/// The attribute with the fields that a read returns as they were given, as a JSON object.
const GIVEN: &str = "consul";

/// The body of `session/create`.
#[derive(Debug)]
pub struct Definition {
    /// It has no checks yet, and no node unless the body names one.
    pub spec: SessionSpec,
    /// The ids of the checks whose failure ends the session.
    pub checks: Vec<String>,
    /// Whether an empty list turns off the default check, so that the session would have no check in Consul either.
    pub wants_no_checks: bool,
}

/// Why a definition is refused.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The body is malformed.
    #[error(transparent)]
    Invalid(#[from] Error),
    /// The TTL is out of range. Patroni recognises the first words.
    #[error("Invalid Session TTL '{}', must be between [10s=24h0m0s]", .0.as_nanos())]
    Ttl(Duration),
}

/// Reads the body of `session/create`, which may be empty.
pub fn parse(body: &[u8]) -> Result<Definition, Refusal> {
    let object = if matches!(body.trim_ascii(), b"" | b"null") { Map::new() } else { fields::parse(body)? };
    let fields = Fields::new(&object);
    near_miss::SESSION.check(&fields)?;
    refuse_tenancy(&fields)?;
    let (ttl_text, ttl) = (fields.text("TTL")?, fields.duration("TTL")?);
    if let Some(ttl) = ttl.filter(|ttl| !(TTL_MIN..=TTL_MAX).contains(ttl)) {
        return Err(Refusal::Ttl(ttl));
    }
    let lock_delay = lock_delay(&fields)?;
    let mut given = json!({ "TTL": ttl_text, "LockDelay": lock_delay.as_nanos() as u64 });
    let checks = checks(&fields, &mut given)?;
    let lists = ["Checks", "NodeChecks"];
    let wants_no_checks = checks.is_empty()
        && lists.iter().any(|name| fields.is_container(name))
        && !lists.iter().any(|name| fields.is_set(name));
    let delete_keys = match fields.text_or("Behavior", "release")? {
        "release" => false,
        "delete" => true,
        _ => return Err(fields.invalid("Behavior", "must be release or delete").into()),
    };
    let millis = |duration: Duration| duration.as_nanos().div_ceil(1_000_000) as u32;
    let spec = SessionSpec {
        name: fields.text("Name")?.to_owned(),
        node: fields.text("Node")?.to_owned(),
        ttl_ms: ttl.map_or(0, millis),
        lock_delay_ms: millis(lock_delay.min(LOCK_DELAY_MAX)),
        delete_keys,
        attributes: vec![(GIVEN.to_owned(), given.to_string())],
        ..SessionSpec::default()
    };
    Ok(Definition { spec, checks, wants_no_checks })
}

/// Consul reads a number below 1,000 as seconds, and any other as nanoseconds.
fn lock_delay(fields: &Fields) -> Result<Duration, Error> {
    let Some(value) = fields.get("LockDelay")?.filter(|value| !value.is_null() && value.as_str() != Some(""))
    else {
        return Ok(LOCK_DELAY_DEFAULT);
    };
    match value.as_u64() {
        Some(seconds @ ..1000) => Ok(Duration::from_secs(seconds)),
        _ => Ok(fields.duration("LockDelay")?.unwrap_or_default()),
    }
}

/// Returns the checks that can fail, and adds the lists of checks to `given`.
fn checks(fields: &Fields, given: &mut Value) -> Result<Vec<String>, Error> {
    let (plain, mut of_node) = (fields.texts("Checks")?, fields.texts("NodeChecks")?);
    let services = fields.objects("ServiceChecks")?;
    let of_services = services.iter().map(|check| check.required("ID")).collect::<Result<Vec<_>, _>>()?;
    if fields.get("NodeChecks")?.is_none() && (fields.get("Checks")?.is_none() || !plain.is_empty()) {
        of_node.push(AGENT_CHECK);
    }
    given["NodeChecks"] = json!(of_node);
    if plain.iter().any(|id| *id != AGENT_CHECK) {
        given["Checks"] = json!(plain);
    }
    if fields.is_container("ServiceChecks") {
        given["ServiceChecks"] = of_services.iter().map(|id| json!({ "ID": id, "Namespace": "" })).collect();
    }
    let mut ids = [plain, of_node, of_services].concat();
    ids.retain(|id| *id != AGENT_CHECK);
    ids.sort_unstable();
    ids.dedup();
    if ids.len() > CHECKS_MAX {
        return Err(Error(format!("the session has {} checks; at most {CHECKS_MAX} are allowed", ids.len())));
    }
    Ok(ids.into_iter().map(str::to_owned).collect())
}

/// Returns a session of either API as Consul shows it.
pub fn view(session: &Session) -> Value {
    let spec = &session.spec;
    let mut view = json!({
        "ID": &*session.id,
        "Name": spec.name,
        "Node": spec.node,
        "LockDelay": u64::from(spec.lock_delay_ms) * 1_000_000,
        "Behavior": if spec.delete_keys { "delete" } else { "release" },
        "TTL": format!("{}s", f64::from(spec.ttl_ms) / 1000.0),
        "NodeChecks": [],
        "ServiceChecks": null,
        "CreateIndex": session.create_rev,
        "ModifyIndex": session.create_rev,
    });
    let given = spec.attributes.iter().filter(|(name, _)| name == GIVEN);
    for (name, value) in given.filter_map(|(_, text)| fields::parse(text.as_bytes()).ok()).flatten() {
        view[name] = value;
    }
    view
}
