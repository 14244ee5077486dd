//! Tells a copy where to listen, in its variables and in its arguments.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use flux_client::Instance;
use flux_client::internal::{ENDPOINTS_VARIABLE, LISTEN_VARIABLE, SERVICE_VARIABLE};
use flux_session::Session;
use flux_session::files::dotenv::LISTEN_IP_VARIABLE;

use crate::settings::flags::{Port, Run};
use crate::settings::host_address::is_own;

/// The address of `flux-firewall.socket`.
pub(crate) const FIREWALL_SOCKET: &str = "/run/flux-firewall.socket";

impl Run {
    /// Returns the number in `--port`.
    pub fn fixed_port(&self) -> Option<u16> {
        if let Some(Port::Fixed(port)) = self.port() { Some(port) } else { None }
    }

    /// Returns whether only the cluster is meant to connect to the port of a copy.
    pub fn has_private_port(&self) -> bool {
        self.internal || self.port() == Some(Port::Auto)
    }

    /// Returns whether this host's firewall keeps the public from the port of a copy.
    pub(crate) fn is_behind_firewall(&self) -> bool {
        self.has_private_port() && Path::new(FIREWALL_SOCKET).exists()
    }
}

/// Returns the address on which a program in this host's network receives the requests for `instance`. A name or the
/// address of a gateway does not show where they arrive, so the result is then the unspecified address.
pub(crate) fn listen_address(instance: &Instance) -> SocketAddr {
    let host = if instance.host == "localhost" { "127.0.0.1" } else { &instance.host };
    let ip = match host.trim_matches(['[', ']']).parse() {
        Ok(ip) if is_own(ip) && instance.url.contains(&instance.host) => ip,
        Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(ip, instance.port)
}

/// Returns where to listen, and the variables from which the SDK learns that it is supervised.
pub(crate) fn variables(
    session: &Session<'_>,
    service: &str,
    listen: SocketAddr,
) -> [(&'static str, String); 5] {
    [
        ("PORT", listen.port().to_string()),
        (LISTEN_IP_VARIABLE, listen.ip().to_string()),
        (LISTEN_VARIABLE, listen.to_string()),
        (SERVICE_VARIABLE, service.to_owned()),
        (ENDPOINTS_VARIABLE, session.endpoints.join(",")),
    ]
}

/// Returns the length of the `$PORT` or `${PORT}` with which `text` starts.
pub fn port_reference(text: &str) -> Option<usize> {
    let continues_name =
        |rest: &&str| rest.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '_');
    let rest =
        text.strip_prefix("${PORT}").or(text.strip_prefix("$PORT").filter(|rest| !continues_name(rest)))?;
    Some(text.len() - rest.len())
}

/// Replaces `$PORT` in the `arguments`. One with white space may be a script, which gives that name its own meaning.
pub(crate) fn expand(arguments: &mut [OsString], port: u16) {
    for argument in arguments {
        let Some(text) = argument.to_str().filter(|text| !text.contains(char::is_whitespace)) else {
            continue;
        };
        let mut expanded = text.to_owned();
        for (at, _) in text.rmatch_indices('$') {
            if let Some(length) = port_reference(&text[at..]) {
                expanded.replace_range(at..at + length, &port.to_string());
            }
        }
        *argument = expanded.into();
    }
}
