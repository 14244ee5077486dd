//! Reads the hosts in a registration. A Consul agent runs beside its services, so `localhost` means the caller's machine.

use std::net::{IpAddr, Ipv6Addr};

use registry_catalog::{Metadata, NAME_BYTES_MAX};

use crate::consul::quote;

/// Returns `text` as an IP address without brackets, or as a host name. With `agent`, that address replaces
/// `localhost`, and also a loopback address if the agent is on another machine. The error follows a field's name.
pub fn host(text: &str, agent: Option<IpAddr>) -> Result<String, String> {
    let bracketed = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
    let address = match bracketed {
        Some(inner) => inner.parse::<Ipv6Addr>().map(IpAddr::from),
        None => text.parse(),
    };
    match (address.map(|address| address.to_canonical()), agent) {
        (Ok(address), _) if address.is_unspecified() => Err(format!(
            "has the host {address}, which no client can connect to; use the instance's own address"
        )),
        (Ok(address), Some(agent)) if address.is_loopback() && !agent.is_loopback() => Ok(agent.to_string()),
        (Ok(address), _) => Ok(address.to_string()),
        (Err(_), Some(agent)) if text.eq_ignore_ascii_case("localhost") => Ok(agent.to_string()),
        (Err(_), _) if is_host_name(text) => Ok(text.to_owned()),
        (Err(_), _) => {
            Err(format!("has the host {}, which is not an IP address or a host name", quote(text)))
        }
    }
}

/// Like [`host`], for the target of a check. There, the unspecified address also means the agent's machine.
pub fn target(text: &str, agent: IpAddr) -> Result<String, String> {
    match text {
        "" | "0.0.0.0" | "[::]" => Ok(agent.to_string()),
        _ => host(text, Some(agent)),
    }
}

/// Splits `HOST:PORT` or `HOST`. The error follows a field's name.
pub fn split(authority: &str) -> Result<(&str, Option<u16>), String> {
    let Some((host, port)) = authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) else {
        return Ok((authority, None));
    };
    if host.contains(':') && !host.starts_with('[') {
        return Err("has several colons; write one port, and put an IPv6 address in brackets".into());
    }
    match port.parse() {
        Ok(number @ 1..) if !port.starts_with('+') => Ok((host, Some(number))),
        _ => Err("must have a port from 1 to 65535".into()),
    }
}

/// Returns `HOST:PORT`, with an IPv6 address in brackets.
pub fn join(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns the URL of a service, which is empty without a port.
pub fn url(host: &str, port: u16, metadata: &Metadata) -> String {
    let is_secure = metadata.get("secure").is_some_and(|secure| secure.eq_ignore_ascii_case("true"));
    match (port, is_secure) {
        (0, _) => String::new(),
        (_, true) => format!("https://{}", join(host, port)),
        (_, false) => format!("http://{}", join(host, port)),
    }
}

fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let mut labels = text.strip_suffix('.').unwrap_or(text).split('.');
    // Digits and dots alone are a mistyped IPv4 address. A container's name may be all digits.
    let is_numeric = text.contains('.') && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    text.len() <= NAME_BYTES_MAX
        && !is_numeric
        && labels.all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}
