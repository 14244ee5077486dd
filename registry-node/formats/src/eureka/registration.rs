//! Reads a registration into a [`Spec`].
//!
//! Clients send numbers and booleans both as such and as strings. Unknown fields are ignored, as in Eureka, unless
//! they are a near miss of a field that decides whether the instance can be reached.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use registry_catalog::{Foreign, Invalid, Protocol, ServiceName, Spec, SpecLimits, Status};
use serde_json::{Map, Value};

use super::{InstanceStatus, RANDOM_PORT_SUFFIX, instance::Address, instance_id, key, status, xml_reader};
use crate::{consul::quote, spelling::resembles};

/// Maximum size of a registration: four times the size of a record, to allow for markup and indentation.
pub const BODY_BYTES_MAX: usize = 64 << 10;

/// Eureka's default lease, in seconds.
const DURATION_DEFAULT: u32 = 90;

/// The number of heartbeat intervals in Eureka's default lease.
const HEARTBEATS_PER_LEASE: u64 = 3;

/// The fields that must not be misspelt.
const ESSENTIAL: [&str; 8] = [
    "app",
    "hostName",
    key::IP_ADDRESS,
    "dataCenterInfo",
    key::PORT,
    key::SECURE_PORT,
    key::STATUS,
    key::VIP,
];

type Pairs = BTreeMap<String, String>;

/// Reads the body of `POST apps/APP`, and validates the result. A body that starts with `<` is XML, and any other is JSON.
pub fn read_registration(app: &str, body: &[u8], limits: &SpecLimits) -> Result<Spec, Invalid> {
    let document = parse(body).map_err(|why| Invalid::new("body", why))?;
    let Some(Value::Object(fields)) = document.get("instance") else {
        let why = r#"has no instance; send {"instance": {...}} or <instance>...</instance>"#;
        return Err(Invalid::new("body", why));
    };
    let instance = Fields(Some(fields));
    instance.refuse_near_misses()?;
    let given_app = instance.required("app")?;
    if !given_app.eq_ignore_ascii_case(app) {
        return Err(Invalid::new("app", "differs from the application in the path"));
    }
    let service = app.to_ascii_lowercase();
    let service = ServiceName::new(&service).map_err(|invalid| Invalid::new("app", invalid.why))?;
    let (host, ip_address) = (instance.host("hostName")?, instance.required(key::IP_ADDRESS)?);
    let status = instance.status("status")?.unwrap_or(InstanceStatus::Up);
    let overridden = instance.status("overriddenStatus")?.or(instance.status("overriddenstatus")?);

    let mut attributes = Pairs::new();
    attributes.insert(key::IP_ADDRESS.into(), ip_address.clone());
    for name in key::TEXTS {
        attributes.extend(instance.text(name)?.map(|text| (name.into(), text)));
    }
    // Java reads these as a signed int and a signed long, and one value out of range would fail the whole list.
    for (name, max) in [(key::COUNTRY, i32::MAX as u64), (key::DIRTY_TIMESTAMP, i64::MAX as u64)] {
        attributes.extend(instance.number(name, max)?.map(|number| (name.into(), number.to_string())));
    }
    let machine_id = data_center(instance, &mut attributes)?;
    let mut client_id = instance.text("instanceId")?.or(machine_id).unwrap_or_else(|| host.clone());
    let plain = port(instance, [key::PORT, key::PORT_ENABLED], true, &mut attributes)?;
    let secure = port(instance, [key::SECURE_PORT, key::SECURE_PORT_ENABLED], false, &mut attributes)?;
    if let Some((stem, port)) = client_id.strip_suffix(RANDOM_PORT_SUFFIX).zip(secure.or(plain)) {
        client_id = format!("{stem}:{port}");
    }

    let mut spec = Spec::new(instance_id(app, &client_id)?, service, "");
    spec.host = host.as_str().into();
    spec.ttl_ms = lease(instance, limits, &mut attributes)?;
    let mut metadata = instance.object("metadata")?.pairs()?;
    if let Some(port) = secure.or(plain) {
        let address = Address { secure: secure.is_some(), host: &host, port, path: "" };
        // Kratos sends the application in place of a host name.
        let is_placeholder = host == given_app && !address.secure && ip_address.parse::<IpAddr>().is_ok();
        let reachable = Address { host: if is_placeholder { &ip_address } else { &host }, ..address };
        (spec.port, spec.url) = (port, reachable.url().into());
        spec.health_path = health_path(&address, &ip_address, &attributes, &mut metadata).into();
    }
    if overridden.is_some_and(InstanceStatus::is_override) {
        spec.status = Status::Maintenance;
    }
    spec.foreign = Some(Arc::new(Foreign {
        protocol: Protocol::Eureka,
        node: spec.service.as_str().into(),
        checks: Vec::new(),
        client_id: client_id.into(),
        persistent: false,
        attributes: attributes.into_iter().collect(),
    }));
    let overridden = overridden.filter(|overridden| overridden.is_override());
    merge_metadata(&status::with(&spec, status, overridden), metadata, limits)
}

/// Returns `spec` with the pairs added to its metadata, and validates the result. The keys `zone` and `version` also set
/// the fields of those names.
pub fn merge_metadata(
    spec: &Spec,
    pairs: impl IntoIterator<Item = (String, String)>,
    limits: &SpecLimits,
) -> Result<Spec, Invalid> {
    let old = spec.metadata.iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
    let mut spec = Spec { metadata: old.chain(pairs).collect(), ..spec.clone() };
    spec.zone = spec.metadata.get("zone").unwrap_or_default().into();
    spec.version = spec.metadata.get("version").unwrap_or_default().into();
    spec.validate(limits)?;
    Ok(spec)
}

fn parse(body: &[u8]) -> Result<Value, String> {
    if body.len() > BODY_BYTES_MAX {
        return Err(format!("has {} bytes; at most {BODY_BYTES_MAX} are allowed", body.len()));
    }
    let text = flux_input::file::text(body).map_err(|_| "is not UTF-8 text")?;
    let body = text.as_bytes().trim_ascii_start();
    match body.starts_with(b"<") {
        true => xml_reader::read(body).map_err(|why| format!("is not valid XML: {why}")),
        false => serde_json::from_slice(body).map_err(|error| format!("is not valid JSON: {error}")),
    }
}

/// Stores the data center, and returns the machine's id if it has one. The Java class is not stored: every Java client
/// would load the class that one registration named.
fn data_center(instance: Fields<'_>, attributes: &mut Pairs) -> Result<Option<String>, Invalid> {
    let info = instance.object("dataCenterInfo")?;
    let name = info.text("name")?.filter(|name| ["MyOwn", "Amazon", "Netflix"].contains(&name.as_str()));
    let name = name.ok_or_else(|| Invalid::new("dataCenterInfo.name", "must be MyOwn, Amazon or Netflix"))?;
    let metadata = if name == "Amazon" { info.object("metadata")?.pairs()? } else { Pairs::new() };
    let machine_id = metadata.get("instance-id").filter(|id| !id.is_empty()).cloned();
    attributes.insert(key::DATA_CENTER.into(), name);
    for (name, value) in metadata {
        attributes.insert(format!("{}{name}", key::DATA_CENTER_METADATA), value);
    }
    Ok(machine_id)
}

/// Stores a port, and returns it if clients can connect to it.
fn port(
    instance: Fields<'_>,
    [name, enabled_key]: [&'static str; 2],
    enabled_by_default: bool,
    attributes: &mut Pairs,
) -> Result<Option<u16>, Invalid> {
    let (number, enabled) = match instance.get(name) {
        None => return Ok(None),
        Some(Value::Object(port)) => (port.get("$"), port.get("@enabled")),
        number => (number, None),
    };
    let number = number.and_then(scalar).and_then(|number| number.trim().parse::<u16>().ok());
    let number = number.ok_or_else(|| Invalid::new(name, "must be a number from 0 to 65535"))?;
    let enabled = match enabled.filter(|enabled| !enabled.is_null()) {
        None => Some(enabled_by_default),
        Some(enabled) => scalar(enabled).and_then(|text| text.to_ascii_lowercase().parse().ok()),
    };
    let enabled = enabled.ok_or_else(|| Invalid::new(name, "must have `enabled` set to true or false"))?;
    attributes.insert(name.into(), number.to_string());
    attributes.insert(enabled_key.into(), enabled.to_string());
    Ok((enabled && number > 0).then_some(number))
}

/// Stores the lease's settings, and returns the nearest TTL that the limits allow.
fn lease(instance: Fields<'_>, limits: &SpecLimits, attributes: &mut Pairs) -> Result<u32, Invalid> {
    let info = instance.object("leaseInfo")?;
    let seconds = |name| Ok::<_, Invalid>(info.number(name, i32::MAX as u64)?.filter(|seconds| *seconds > 0));
    let duration = seconds(key::DURATION)?.unwrap_or(DURATION_DEFAULT.into());
    attributes.insert(key::DURATION.into(), duration.to_string());
    let mut ttl = duration;
    if let Some(interval) = seconds(key::RENEWAL_INTERVAL)? {
        attributes.insert(key::RENEWAL_INTERVAL.into(), interval.to_string());
        // Eureka evicts only after twice the duration, and clients with a duration close to their interval rely on that.
        ttl = (HEARTBEATS_PER_LEASE * interval).clamp(duration, 2 * duration);
    }
    let ttl_ms = u128::from(ttl * 1_000).min(limits.ttl_max.as_millis()).max(limits.ttl_min.as_millis());
    Ok(u32::try_from(ttl_ms).unwrap_or(u32::MAX))
}

/// Returns the path that balancers probe, or an empty string for their default. A health check on another port of the
/// instance, such as Spring's management port, is passed to them in `metadata`.
fn health_path(address: &Address<'_>, ip_address: &str, attributes: &Pairs, metadata: &mut Pairs) -> String {
    let mut names = ["healthCheckUrl", "secureHealthCheckUrl"];
    if address.secure {
        names.reverse();
    }
    let checks = names.iter().filter_map(|name| Address::parse(attributes.get(*name)?));
    let checks: Vec<_> =
        checks.filter(|check| check.path.bytes().all(|byte| byte.is_ascii_graphic())).collect();
    if let Some(check) = checks.iter().find(|check| check.port == address.port) {
        return check.path.into();
    }
    let is_own = |host: &str| host.eq_ignore_ascii_case(address.host) || host == ip_address;
    let Some(check) = checks.iter().find(|check| is_own(check.host)) else { return String::new() };
    metadata.entry("health-check-port".into()).or_insert_with(|| check.port.to_string());
    if check.secure != address.secure {
        metadata.entry("health-check-scheme".into()).or_insert_with(|| check.scheme().into());
    }
    check.path.into()
}

/// The fields of an object, which may be absent.
#[derive(Clone, Copy)]
struct Fields<'a>(Option<&'a Map<String, Value>>);

impl<'a> Fields<'a> {
    /// Null and blank values count as absent, because that is how clients write unset fields and empty elements.
    fn get(self, name: &str) -> Option<&'a Value> {
        let is_blank = |value: &Value| value.as_str().is_some_and(|text| text.trim().is_empty());
        self.0?.get(name).filter(|value| !value.is_null() && !is_blank(value))
    }

    /// Fails if one of [`ESSENTIAL`] is absent while another field has a similar name.
    fn refuse_near_misses(self) -> Result<(), Invalid> {
        let keys = || self.0.into_iter().flat_map(Map::keys).filter(|key| self.get(key).is_some());
        for name in ESSENTIAL.into_iter().filter(|name| self.get(name).is_none()) {
            if let Some(key) = keys().find(|key| resembles(key, name)) {
                let why = format!("is missing, and {} is not a field; rename it to {name}", quote(key));
                return Err(Invalid::new(name, why));
            }
        }
        Ok(())
    }

    fn object(self, name: &'static str) -> Result<Fields<'a>, Invalid> {
        let object =
            |value: &'a Value| value.as_object().ok_or_else(|| Invalid::new(name, "must be an object"));
        self.get(name).map(object).transpose().map(Fields)
    }

    fn text(self, name: &'static str) -> Result<Option<String>, Invalid> {
        let text = |value| scalar(value).ok_or_else(|| Invalid::new(name, "must be a string"));
        self.get(name).map(text).transpose()
    }

    fn required(self, name: &'static str) -> Result<String, Invalid> {
        self.text(name)?.ok_or_else(|| Invalid::new(name, "is required"))
    }

    fn number(self, name: &'static str, max: u64) -> Result<Option<u64>, Invalid> {
        let number = |value| {
            let number =
                scalar(value).and_then(|text| text.trim().parse().ok()).filter(|number| *number <= max);
            number.ok_or_else(|| Invalid::new(name, format!("must be a whole number from 0 to {max}")))
        };
        self.get(name).map(number).transpose()
    }

    fn status(self, name: &'static str) -> Result<Option<InstanceStatus>, Invalid> {
        self.text(name)?.map(|text| InstanceStatus::parse(name, &text)).transpose()
    }

    /// Returns a host name or an IP address, without the brackets of an IPv6 address.
    fn host(self, name: &'static str) -> Result<String, Invalid> {
        let host = self.required(name)?;
        let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(&host);
        if address.parse::<IpAddr>().is_ok() {
            return Ok(address.to_owned());
        }
        match host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
            true => Ok(host),
            false => {
                Err(Invalid::new(name, "must be a host name or an IP address, without a scheme or a port"))
            }
        }
    }

    /// Returns a map's pairs without its Java class.
    fn pairs(self) -> Result<Pairs, Invalid> {
        let pairs = self.0.into_iter().flatten().filter(|(key, value)| *key != "@class" && !value.is_null());
        let nested = || Invalid::new("metadata", "has a value that is a list or an object; send strings");
        pairs.map(|(key, value)| Ok((key.clone(), scalar(value).ok_or_else(nested)?))).collect()
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}
