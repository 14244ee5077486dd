//! Reads the bodies of Consul's write requests, and turns a service definition into a spec.
//!
//! The registry has no agents, so the caller's address stands for one. It is the node's name, the default address of a
//! service, and what `localhost` means. Unknown fields are ignored, unless they are a near miss of a known one. Fields
//! that ask for an unsupported feature are errors.

mod check;
mod external;
pub(super) mod fields;
pub(super) mod near_miss;
#[cfg(test)]
mod tests;

use std::{net::IpAddr, sync::Arc};

use registry_catalog::{
    CHECKS_MAX, Check, CheckKind, Foreign, Health, InstanceId, Invalid, Metadata, NAME_BYTES_MAX, Protocol,
    ServiceName, Spec, SpecLimits, WEIGHT_DEFAULT, check_name,
};

pub use self::external::{External, ExternalCheck, Removal, external, removal};
use self::fields::Fields;
use super::{Error, NODE_MAINTENANCE_CHECK, Thresholds, address, attribute, quote, weights};

/// Consul's limit on the length of a metadata key, in bytes.
const META_KEY_BYTES_MAX: usize = 128;

/// Separates the client's id from the node in an instance id. A node's name cannot contain it.
const NODE_SEPARATOR: char = '@';

/// The node on which a service is registered.
struct Node<'a> {
    name: &'a str,
    address: &'a str,
    /// The caller's address, if the caller is the node.
    agent: Option<IpAddr>,
    attributes: Vec<(String, String)>,
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Error {
        Error(invalid.to_string())
    }
}

/// Returns the catalog's id of the service `client_id` on `node`. Consul's ids are unique only within a node.
pub fn instance_id(node: &str, client_id: &str) -> Result<InstanceId, Error> {
    check_name("ID", client_id)?;
    let id = format!("{client_id}{NODE_SEPARATOR}{node}");
    if id.len() > NAME_BYTES_MAX {
        let (bytes, max) = (id.len() - 1, NAME_BYTES_MAX - 1);
        return Err(Error(format!("ID and node have {bytes} bytes together; at most {max} are allowed")));
    }
    Ok(InstanceId::new(id)?)
}

/// Reads the body of `agent/service/register` from the caller at `agent`, and returns a valid spec.
pub fn service(body: &[u8], agent: IpAddr, limits: &SpecLimits) -> Result<Spec, Error> {
    let object = fields::parse(body)?;
    let fields = Fields::new(&object);
    near_miss::refuse_layout(&fields)?;
    near_miss::AGENT_SERVICE.check(&fields)?;
    let name = agent.to_string();
    let node = Node { name: &name, address: &name, agent: Some(agent), attributes: Vec::new() };
    let mut spec = read_service(&fields, "Name", node, limits)?;
    let id = fields.text_or("ID", fields.text("Name")?)?;
    let definitions = check::definitions(&fields)?;
    let default_name = format!("Service '{}' check", spec.service);
    let mut checks = Vec::new();
    for (index, check) in definitions.iter().enumerate() {
        let suffix = if definitions.len() > 1 { format!(":{}", index + 1) } else { String::new() };
        let default_id = format!("service:{id}{suffix}");
        let (id, name) = (check.text_or("CheckID", &default_id)?, check.text_or("Name", &default_name)?);
        screen_check(check, id)?;
        checks.push(check::read(check, id, name, check::kind(check, agent, limits)?)?);
        thresholds(check)?.store(&mut spec, id);
    }
    with_checks(&spec, checks, limits)
}

/// The body of `agent/check/register`.
#[derive(Debug)]
pub struct ServiceCheck {
    /// The client's id of the service.
    pub service_id: String,
    /// The check.
    pub check: Check,
    thresholds: Thresholds,
}

impl ServiceCheck {
    /// Returns `spec` with this check, in place of one with the same id.
    pub fn add_to(&self, spec: &Spec, limits: &SpecLimits) -> Result<Spec, Error> {
        let mut spec = spec.clone();
        self.thresholds.store(&mut spec, &self.check.id);
        add_checks(&spec, std::slice::from_ref(&self.check), limits)
    }
}

/// Reads the body of `agent/check/register`.
pub fn service_check(body: &[u8], agent: IpAddr, limits: &SpecLimits) -> Result<ServiceCheck, Error> {
    let object = fields::parse(body)?;
    let fields = Fields::new(&object);
    let name = fields.required("Name")?;
    let id = fields.text_or("ID", fields.text_or("CheckID", name)?)?;
    screen_check(&fields, id)?;
    match fields.text("ServiceID")? {
        "" => {
            Err(fields.invalid("ServiceID", "is missing; node checks are not supported, so name a service"))
        }
        service => Ok(ServiceCheck {
            service_id: service.into(),
            check: check::read(&fields, id, name, check::kind(&fields, agent, limits)?)?,
            thresholds: thresholds(&fields)?,
        }),
    }
}

/// Fails if the check `id` has a misspelt field, or would pass for the maintenance of its node.
fn screen_check(fields: &Fields, id: &str) -> Result<(), Error> {
    if id == NODE_MAINTENANCE_CHECK {
        let why = format_args!("{id} is reserved for agent/maintenance; choose another ID");
        return Err(fields.invalid("CheckID", why));
    }
    near_miss::DEFINITION.check(fields)
}

fn thresholds(fields: &Fields) -> Result<Thresholds, Error> {
    Ok(Thresholds {
        passing: fields.number("SuccessBeforePassing")?,
        warning: fields.number("FailuresBeforeWarning")?,
        critical: fields.number("FailuresBeforeCritical")?,
    })
}

/// Reads the body of `agent/check/update`. Returns the status and the output.
pub fn check_update(body: &[u8]) -> Result<(Health, String), Error> {
    let object = fields::parse(body)?;
    let fields = Fields::new(&object);
    Ok((check::status(&fields, fields.required("Status")?)?, fields.text("Output")?.into()))
}

/// Returns `spec` with `checks` in place of its own, and with the health path that follows from them.
pub fn with_checks(spec: &Spec, checks: Vec<Check>, limits: &SpecLimits) -> Result<Spec, Error> {
    let removed = spec.checks().iter().filter(|old| checks.iter().all(|check| check.id != old.id));
    let mut spec = spec.clone();
    removed.for_each(|old| Thresholds::default().store(&mut spec, &old.id));
    spec.health_path = checks.iter().find_map(|check| health_path(&spec, check)).unwrap_or_default().into();
    if let Some(foreign) = &mut spec.foreign {
        Arc::make_mut(foreign).checks = checks;
    }
    spec.validate(limits)?;
    Ok(spec)
}

/// Returns `spec` with `added`. Each takes the place of the check with the same id, if there is one.
pub fn add_checks(spec: &Spec, added: &[Check], limits: &SpecLimits) -> Result<Spec, Error> {
    with_checks(spec, merge(spec.checks().to_vec(), added)?, limits)
}

/// Returns `spec` with the checks of `stored` that it does not define, as Consul keeps them. They are dropped if the id
/// now belongs to another service, and HTTP and TCP checks also if the instance has moved to another host.
pub fn keep_checks(spec: &Spec, stored: &Spec, limits: &SpecLimits) -> Result<Spec, Error> {
    let applies = |check: &&Check| {
        let is_probe =
            matches!(check.kind, CheckKind::Http { .. } | CheckKind::Tcp { .. } | CheckKind::Grpc { .. });
        stored.service == spec.service && (stored.host == spec.host || !is_probe)
    };
    let kept: Vec<Check> = stored.checks().iter().filter(applies).cloned().collect();
    let mut merged = spec.clone();
    for check in kept.iter().filter(|check| spec.check(&check.id).is_none()) {
        Thresholds::of(stored, &check.id).store(&mut merged, &check.id);
    }
    with_checks(&merged, merge(kept, spec.checks())?, limits)
}

/// Returns `spec` with the maintenance and the results of `earlier`, which is the same instance on another node.
pub fn continue_from(spec: &Spec, earlier: &Spec, limits: &SpecLimits) -> Result<Spec, Error> {
    let with_result = |check: &Check| match earlier.check(&check.id).filter(|old| old.kind == check.kind) {
        Some(old) => Check { health: old.health, output: old.output.clone(), ..check.clone() },
        None => check.clone(),
    };
    let mut spec = with_checks(spec, spec.checks().iter().map(with_result).collect(), limits)?;
    if earlier.status == registry_catalog::Status::Maintenance {
        spec.status = earlier.status;
    }
    Ok(spec)
}

/// Keeps the order of `checks`, so that a repeated registration gives an equal spec.
fn merge(mut checks: Vec<Check>, added: &[Check]) -> Result<Vec<Check>, Error> {
    for check in added {
        match checks.iter_mut().find(|old| old.id == check.id) {
            Some(old) => old.clone_from(check),
            None => checks.push(check.clone()),
        }
    }
    if checks.len() > CHECKS_MAX {
        return Err(Error(format!(
            "the service would have {} checks with those that it already has, and at most {CHECKS_MAX} are allowed; \
             deregister some, or register the service with ?replace-existing-checks=true",
            checks.len()
        )));
    }
    Ok(checks)
}

/// Returns the path of `check` if a balancer's probe of that path would be the same request.
fn health_path<'a>(spec: &Spec, check: &'a Check) -> Option<&'a str> {
    let CheckKind::Http { url, method, headers, .. } = &check.kind else { return None };
    let path = url.strip_prefix(spec.url.as_str()).filter(|path| path.starts_with('/'))?;
    (method == "GET" && headers.is_empty()).then_some(path)
}

/// Reads a service definition without its checks. `name_key` is the field that holds the service's name.
fn read_service(fields: &Fields, name_key: &str, node: Node, limits: &SpecLimits) -> Result<Spec, Error> {
    refuse_unsupported(fields)?;
    near_miss::SERVICE.check(fields)?;
    let name = fields.required(name_key)?;
    let service = ServiceName::new(name).map_err(|invalid| fields.invalid(name_key, invalid.why))?;
    let client_id = fields.text_or("ID", name)?;
    let mut attributes = node.attributes;
    let mut keep = |key: &str, value: String| attributes.push((key.to_owned(), value));
    keep(attribute::NODE_ADDRESS, node.address.to_owned());
    let host = match fields.text("Address")? {
        "" => node.address.to_owned(),
        text => {
            let host = address::host(text, node.agent).map_err(|why| fields.invalid("Address", why))?;
            keep(attribute::ADDRESS, host.clone());
            host
        }
    };
    let mut weight = WEIGHT_DEFAULT;
    if let Some(given) = fields.object("Weights")? {
        let (passing, warning) = (given.number("Passing")?, given.number("Warning")?);
        if passing == 0 {
            return Err(given.invalid("Passing", "must be at least 1"));
        }
        weight = weights::initial(passing, warning);
        keep(attribute::WEIGHT_PASSING, passing.to_string());
        keep(attribute::WEIGHT_WARNING, warning.to_string());
    }
    // Kratos stores a URL in each of these, so the address is not checked.
    for (tag, tagged) in fields.named_objects("TaggedAddresses")? {
        let value = format!("{} {}", tagged.number("Port")?, tagged.text("Address")?);
        keep(&format!("{}{tag}", attribute::TAGGED_ADDRESS), value);
    }
    if fields.flag("EnableTagOverride")? {
        keep(attribute::TAG_OVERRIDE, true.to_string());
    }
    let metadata: Metadata = meta(fields, "Meta")?.into_iter().collect();
    let port = fields.number("Port")?;
    let foreign = Foreign {
        protocol: Protocol::Consul,
        node: node.name.into(),
        client_id: client_id.into(),
        persistent: true,
        checks: Vec::new(),
        attributes: attributes.into_iter().collect(),
    };
    let defaults =
        Spec::new(instance_id(node.name, client_id)?, service, address::url(&host, port, &metadata));
    Ok(Spec {
        host: host.into(),
        port,
        // The instance has no lease, but the value must be within the node's limits.
        ttl_ms: defaults.ttl_ms.min(check::millis(limits.ttl_max)).max(check::millis(limits.ttl_min)),
        weight,
        zone: metadata.get("zone").unwrap_or_default().into(),
        version: metadata.get("version").unwrap_or_default().into(),
        tags: fields.texts("Tags")?.into_iter().map(String::from).collect(),
        metadata,
        foreign: Some(Arc::new(foreign)),
        ..defaults
    })
}

fn refuse_unsupported(fields: &Fields) -> Result<(), Error> {
    let mesh = "is not supported, because this registry has no service mesh (Connect); remove it";
    if !matches!(fields.text("Kind")?, "" | "typical") {
        return Err(fields.invalid("Kind", mesh));
    }
    fields.refuse(&["Connect", "Proxy"], mesh)?;
    // The usual way to ask for a sidecar is an empty object, which elsewhere counts as missing.
    if fields.has_object("Connect", "SidecarService") {
        return Err(fields.invalid("Connect", mesh));
    }
    fields.refuse(&["SocketPath", "Ports"], "is not supported; use Address and Port")?;
    refuse_tenancy(fields)
}

pub(super) fn refuse_tenancy(fields: &Fields) -> Result<(), Error> {
    for name in ["Namespace", "Partition"] {
        if !matches!(fields.text(name)?, "" | "default") {
            return Err(fields.invalid(name, "is not supported; remove it, or use \"default\""));
        }
    }
    fields.refuse(&["PeerName"], "is not supported; remove it")
}

/// Reads metadata with Consul's rules for keys. They also exclude the registry's own keys, which have a dot.
fn meta<'a>(fields: &Fields<'a>, name: &str) -> Result<Vec<(&'a str, &'a str)>, Error> {
    let pairs = fields.pairs(name)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid = |key: &str| (1..=META_KEY_BYTES_MAX).contains(&key.len()) && key.bytes().all(is_allowed);
    match pairs.iter().find(|(key, _)| !is_valid(key)) {
        None => Ok(pairs),
        Some((key, _)) => {
            let rule = format!("use 1 to {META_KEY_BYTES_MAX} letters, digits, hyphens and underscores");
            Err(fields.invalid(name, format_args!("has the key {}; {rule}", quote(key))))
        }
    }
}
