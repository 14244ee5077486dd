//! Reads the definition of a check.

use std::{net::IpAddr, time::Duration};

use http::uri::PathAndQuery;
use registry_catalog::{Check, CheckKind, Health, SpecLimits, clip_output};

use super::{address, fields::Fields};
use crate::consul::{Error, parse_status, quote};

/// The shortest time between two probes. Consul raises a shorter interval to this.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Consul's default time limit of a probe.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The shortest `DeregisterCriticalServiceAfter`, as in Consul. A new check is critical, and needs time to pass.
const REMOVE_AFTER_MIN: Duration = Duration::from_secs(60);

/// The fields that select a type of check that the registry cannot run.
const UNSUPPORTED_TYPES: &[&str] = &[
    "Args",
    "ScriptArgs",
    "Script",
    "DockerContainerID",
    "H2PING",
    "UDP",
    "OSService",
    "AliasService",
    "AliasNode",
];

/// Returns `Check` followed by `Checks`, without the empty ones.
pub fn definitions<'a>(fields: &Fields<'a>) -> Result<Vec<Fields<'a>>, Error> {
    Ok(fields.object("Check")?.into_iter().chain(fields.objects("Checks")?).collect())
}

/// Reads the fields that all types of checks have. A check without a status starts critical.
pub fn read(fields: &Fields, id: &str, name: &str, kind: CheckKind) -> Result<Check, Error> {
    let (output, remove_after) = match kind {
        CheckKind::Reported => (fields.text("Output")?, None),
        _ => ("", fields.duration("DeregisterCriticalServiceAfter")?),
    };
    Ok(Check {
        id: id.into(),
        name: name.into(),
        notes: fields.text("Notes")?.into(),
        kind,
        health: status(fields, fields.text_or("Status", "critical")?)?,
        output: clip_output(output).into(),
        remove_after_ms: remove_after.map(|after| after.max(REMOVE_AFTER_MIN).as_millis() as u64),
    })
}

/// Parses `text`, the value of the field `Status`.
pub fn status(fields: &Fields, text: &str) -> Result<Health, Error> {
    let unknown =
        || fields.invalid("Status", format_args!("is {}; use passing, warning or critical", quote(text)));
    parse_status(text).ok_or_else(unknown)
}

/// Reads the type of a check of the agent at `agent`, and the settings of that type.
pub fn kind(fields: &Fields, agent: IpAddr, limits: &SpecLimits) -> Result<CheckKind, Error> {
    fields.refuse(
        UNSUPPORTED_TYPES,
        "selects a type of check that is not supported; use TTL, HTTP, TCP or GRPC",
    )?;
    fields.refuse(&["Body", "TCPUseTLS"], "is not supported; remove it, or use a TTL check")?;
    let timing = || {
        let missing = || {
            fields.invalid("Interval", "is missing; an HTTP, TCP or gRPC check needs one, such as \"10s\"")
        };
        let interval = fields.duration("Interval")?.ok_or_else(missing)?.max(INTERVAL_MIN);
        Ok::<_, Error>((millis(interval), millis(fields.duration("Timeout")?.unwrap_or(TIMEOUT_DEFAULT))))
    };
    let grpc = fields.text("GRPC")?;
    match (fields.duration("TTL")?, fields.text("HTTP")?, fields.text("TCP")?) {
        (None, "", "") if !grpc.is_empty() => {
            let (interval_ms, timeout_ms) = timing()?;
            let (target, service) = grpc.split_once('/').unwrap_or((grpc, ""));
            Ok(CheckKind::Grpc {
                address: tcp_target(target, agent).map_err(|why| fields.invalid("GRPC", why))?.into(),
                service: service.into(),
                tls: fields.flag("GRPCUseTLS")?,
                tls_skip_verify: fields.flag("TLSSkipVerify")?,
                tls_server_name: fields.text("TLSServerName")?.into(),
                interval_ms,
                timeout_ms,
            })
        }
        _ if !grpc.is_empty() => {
            Err(fields.invalid("GRPC", "cannot be used with TTL, HTTP or TCP; define two checks in Checks"))
        }
        (None, "", "") => {
            Err(fields.invalid("TTL", "is missing; a check needs one of TTL, HTTP, TCP and GRPC"))
        }
        (Some(ttl), "", "") => match fields.duration("Interval")? {
            Some(_) => Err(fields.invalid("Interval", "cannot be used with TTL; remove one of them")),
            None => Ok(CheckKind::Ttl { ttl_ms: millis(ttl.max(limits.ttl_min)) }),
        },
        (None, url, "") => {
            let (interval_ms, timeout_ms) = timing()?;
            let headers = fields.lists("Header")?.into_iter().flat_map(|(name, values)| {
                values.into_iter().map(move |value| (name.to_owned(), value.to_owned()))
            });
            Ok(CheckKind::Http {
                url: http_target(url, agent).map_err(|why| fields.invalid("HTTP", why))?.into(),
                method: fields.text_or("Method", "GET")?.into(),
                headers: headers.collect(),
                tls_skip_verify: fields.flag("TLSSkipVerify")?,
                tls_server_name: fields.text("TLSServerName")?.into(),
                disable_redirects: fields.flag("DisableRedirects")?,
                interval_ms,
                timeout_ms,
            })
        }
        (None, "", target) => {
            let (interval_ms, timeout_ms) = timing()?;
            let address = tcp_target(target, agent).map_err(|why| fields.invalid("TCP", why))?.into();
            Ok(CheckKind::Tcp { address, interval_ms, timeout_ms })
        }
        (None, ..) => Err(fields.invalid("TCP", "cannot be used with HTTP; define two checks in Checks")),
        (Some(_), ..) => {
            Err(fields.invalid("TTL", "cannot be used with HTTP or TCP; define two checks in Checks"))
        }
    }
}

/// Rounds up to milliseconds. The result is at most about 49 days.
pub fn millis(duration: Duration) -> u32 {
    duration.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u32::MAX)
}

/// Returns `url` with a port and a path, and without a fragment. The errors do not repeat it: it may hold a password.
fn http_target(url: &str, agent: IpAddr) -> Result<String, String> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (scheme, default_port) = match scheme.to_ascii_lowercase().as_str() {
        "http" => ("http", 80),
        "https" => ("https", 443),
        _ => return Err("must start with http:// or https://".into()),
    };
    let rest = rest.split('#').next().unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (credentials, authority) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let (host, port) = address::split(authority)?;
    let authority = address::join(&address::target(host, agent)?, port.unwrap_or(default_port));
    let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
    match path.parse::<PathAndQuery>() {
        Ok(_) => Ok(format!("{scheme}://{credentials}{authority}{path}")),
        Err(_) => Err("has a character in its path that a URL does not allow; percent-encode it".into()),
    }
}

fn tcp_target(target: &str, agent: IpAddr) -> Result<String, String> {
    match address::split(target)? {
        (host, Some(port)) => Ok(address::join(&address::target(host, agent)?, port)),
        (_, None) => Err("has no port; write HOST:PORT".into()),
    }
}
