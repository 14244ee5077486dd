//! Refuses an unknown field that was probably meant as a known one.
//!
//! Other unknown fields are ignored, because each release of Consul adds some. Ignoring a misspelt one would register a
//! service without its port or its check, or deregister a whole node instead of one service.

use super::fields::Fields;
use crate::{
    consul::{Error, quote},
    spelling::{fold, resembles},
};

/// The fields of one kind of object.
pub struct Shape {
    /// The fields whose absence changes the meaning, each with the names that other APIs use for it, folded.
    wanted: &'static [(&'static str, &'static [&'static str])],
    /// Other fields of Consul that could be mistaken for those.
    others: &'static [&'static str],
}

const ADDRESS: &[&str] = &["addr", "host", "hostname", "ip", "ipaddr", "ipaddress", "serviceaddress"];
const CHECK: &[&str] = &["health", "healthcheck", "healthchecks", "healthcheckurl", "servicecheck"];

/// A service definition, apart from its name and its checks.
pub const SERVICE: Shape = Shape {
    wanted: &[
        ("ID", &["serviceid", "instanceid"]),
        ("Address", ADDRESS),
        ("Port", &["serviceport"]),
        ("Tags", &["servicetags"]),
        ("Meta", &["metadata", "servicemeta"]),
        ("Weights", &["serviceweights"]),
        ("TaggedAddresses", &[]),
    ],
    others: &["Ports"],
};

/// The rest of the body of `agent/service/register`.
pub const AGENT_SERVICE: Shape = Shape {
    wanted: &[("Name", &["service", "servicename"]), ("Check", CHECK), ("Checks", &[])],
    others: &[],
};

/// The rest of `Service` in `catalog/register`.
pub const EXTERNAL_SERVICE: Shape = Shape { wanted: &[("Service", &["name", "servicename"])], others: &[] };

/// The definition of a check.
pub const DEFINITION: Shape = Shape {
    wanted: &[
        ("TTL", &[]),
        ("HTTP", &["url"]),
        ("TCP", &[]),
        ("GRPC", &[]),
        ("GRPCUseTLS", &[]),
        ("Interval", &[]),
        ("Timeout", &[]),
        ("Method", &[]),
        ("Header", &[]),
        ("Status", &[]),
        ("ServiceID", &[]),
        ("TLSSkipVerify", &["insecureskipverify"]),
        ("TLSServerName", &[]),
        ("DeregisterCriticalServiceAfter", &["deregisterafter", "deregistercriticalafter"]),
        ("SuccessBeforePassing", &[]),
        ("FailuresBeforeWarning", &[]),
        ("FailuresBeforeCritical", &[]),
    ],
    others: &["TCPUseTLS"],
};

/// The body of `catalog/register`.
pub const NODE: Shape = Shape {
    wanted: &[
        ("Node", &["nodename"]),
        ("Address", ADDRESS),
        ("Service", &[]),
        ("Check", CHECK),
        ("Checks", &[]),
        ("NodeMeta", &[]),
        ("TaggedAddresses", &[]),
        ("SkipNodeUpdate", &[]),
    ],
    others: &[],
};

/// The body of `catalog/deregister`.
pub const REMOVAL: Shape = Shape {
    wanted: &[("ServiceID", &["service", "servicename", "instanceid", "id"]), ("CheckID", &[])],
    others: &[],
};

/// The body of `session/create`.
pub const SESSION: Shape = Shape {
    wanted: &[
        ("TTL", &["sessionttl"]),
        ("Behavior", &[]),
        ("LockDelay", &[]),
        ("Checks", &[]),
        ("NodeChecks", &[]),
        ("ServiceChecks", &[]),
    ],
    others: &[],
};

impl Shape {
    /// Fails if a field is missing while an unknown one has a similar name.
    pub fn check(&self, fields: &Fields) -> Result<(), Error> {
        let known = || self.wanted.iter().map(|(name, _)| name).chain(self.others);
        for key in fields.keys().filter(|key| !known().any(|name| Fields::is_same_key(key, name))) {
            let folded = fold(key);
            let meant = self
                .wanted
                .iter()
                .find(|(name, synonyms)| resembles(key, name) || synonyms.contains(&folded.as_str()));
            if let Some((name, _)) = meant.filter(|(name, _)| !fields.is_set(name)) {
                let why = format_args!("is missing, and {} is not a field; rename it to {name}", quote(key));
                return Err(fields.invalid(name, why));
            }
        }
        Ok(())
    }
}

/// Fails if the body of `agent/service/register` has the layout of another document.
pub fn refuse_layout(fields: &Fields) -> Result<(), Error> {
    if !fields.is_set("Name")
        && let Some(wrapper) = ["service", "services"].into_iter().find(|name| fields.is_container(name))
    {
        let why = format_args!(
            "is missing, because the definition is inside \"{wrapper}\", as in an agent's configuration file; send \
             the definition alone, or use `consul services register FILE`"
        );
        return Err(fields.invalid("Name", why));
    }
    match fields.is_set("Check") || fields.is_set("Checks") {
        true => Ok(()),
        false => fields.refuse(&["TTL", "HTTP", "TCP", "GRPC"], "is a field of a check; move it into Check"),
    }
}
