//! The settings that decide how other services reach an internal service.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The header in which an internal listener names a service's TCP port, in its own reply to an OPTIONS request.
pub const PORT_HEADER: &str = "x-flux-tcp-port";

/// The most services with a TCP port. In an upgrade, a balancer lists all of its sockets in one environment variable.
pub const TCP_PORTS_MAX: usize = 128;

/// The limits of a balancer's report on its routes that select a version or a tag: their number, the targets of each, and
/// the length of a name, a version or a tag.
pub const SELECTIVE_ROUTES_MAX: usize = 128;
/// See [`SELECTIVE_ROUTES_MAX`].
pub const SELECTIVE_TARGETS_MAX: usize = 16;
/// See [`SELECTIVE_ROUTES_MAX`].
pub const SELECTIVE_BYTES_MAX: usize = 256;

/// The longest response timeout, which is one day.
pub const RESPONSE_TIMEOUT_MS_MAX: u32 = 86_400_000;

/// The default ports of nodes and balancers, from 1024 up.
const OWN_PORTS: [u16; 10] = [7090, 7091, 8060, 8062, 8080, 8081, 8500, 8600, 8761, 9091];

/// Returns the port, or continues a sentence about it with the reason why a service cannot have it.
pub fn check_tcp_port(port: u32) -> Result<u16, String> {
    match u16::try_from(port) {
        Ok(port) if OWN_PORTS.contains(&port) => {
            Err(format!("is {port}, which flux uses itself; choose another port"))
        }
        Ok(port @ 1024..) => Ok(port),
        _ => Err(format!("is {port}; choose a port from 1024 to 65535")),
    }
}

/// The failures after which a call is retried, as in a route's `retry.on`. The encoding is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryOn {
    /// A connection attempt failed.
    pub connect: bool,
    /// A reused connection turned out to be closed.
    pub stale: bool,
    /// The connection was lost before the response.
    pub broke: bool,
    /// The instance responded with a 5xx or hangs.
    pub sick: bool,
}

impl RetryOn {
    const NONE: RetryOn = RetryOn { connect: false, stale: false, broke: false, sick: false };
}

impl Default for RetryOn {
    fn default() -> RetryOn {
        RetryOn { connect: true, stale: true, broke: true, sick: true }
    }
}

impl FromStr for RetryOn {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RetryOn, &'static str> {
        let (text, mut on) = (text.trim().to_ascii_lowercase(), RetryOn::NONE);
        match text.as_str() {
            "all" | "default" => return Ok(RetryOn::default()),
            "none" => return Ok(on),
            _ => {}
        }
        for name in text.split(',').map(str::trim) {
            match name {
                "connect" => on.connect = true,
                "stale" => on.stale = true,
                "broke" => on.broke = true,
                "sick" => on.sick = true,
                _ => {
                    return Err(
                        "must be all, none, or some of connect, stale, broke and sick with commas between them",
                    );
                }
            }
        }
        Ok(on)
    }
}

impl fmt::Display for RetryOn {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == RetryOn::default() {
            return out.write_str("all");
        }
        let all =
            [("connect", self.connect), ("stale", self.stale), ("broke", self.broke), ("sick", self.sick)];
        let names: Vec<&str> = all.into_iter().filter_map(|(name, is_on)| is_on.then_some(name)).collect();
        if names.is_empty() { out.write_str("none") } else { out.write_str(&names.join(",")) }
    }
}

/// The settings of one service. The encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSettings {
    /// How long a call waits for its response head. 0 leaves that to the balancer.
    pub response_timeout_ms: u32,
    /// When a call is retried.
    pub retry: RetryOn,
    /// Whether redirects and cookie paths always get the path prefix of the call. `None` means that the setting is unset, and
    /// acts as `false`.
    pub add_prefix: Option<bool>,
    /// The port on the internal addresses of every balancer, or 0.
    pub tcp_port: u16,
    /// If it is not empty, only instances with this tag get the connections to that port.
    pub tcp_tag: String,
}

impl CallSettings {
    /// Returns whether nothing is set.
    pub fn is_default(&self) -> bool {
        *self == CallSettings::default()
    }

    /// Returns these settings with the fields that `change` sets. The tag ends with the port.
    pub fn with(&self, change: &CallsChange) -> CallSettings {
        let tag = if change.tcp_port == Some(0) { "" } else { &self.tcp_tag };
        CallSettings {
            response_timeout_ms: change.response_timeout_ms.unwrap_or(self.response_timeout_ms),
            retry: change.retry.unwrap_or(self.retry),
            add_prefix: change.add_prefix.or(self.add_prefix),
            tcp_port: change.tcp_port.unwrap_or(self.tcp_port),
            tcp_tag: change.tcp_tag.as_deref().unwrap_or(tag).to_owned(),
        }
    }

    /// Returns the least change that leads to `wanted`. No change can undo a choice of the prefix.
    pub fn change_to(&self, wanted: &CallSettings) -> CallsChange {
        CallsChange {
            response_timeout_ms: Some(wanted.response_timeout_ms)
                .filter(|ms| *ms != self.response_timeout_ms),
            retry: Some(wanted.retry).filter(|retry| *retry != self.retry),
            add_prefix: wanted.add_prefix.filter(|is_on| Some(*is_on) != self.add_prefix),
            tcp_port: Some(wanted.tcp_port).filter(|port| *port != self.tcp_port),
            tcp_tag: (wanted.tcp_tag != self.tcp_tag).then(|| wanted.tcp_tag.clone()),
        }
    }
}

/// A change of [`CallSettings`]. A field that is `None` keeps its value. The encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of `CallSettings`")]
pub struct CallsChange {
    pub response_timeout_ms: Option<u32>,
    pub retry: Option<RetryOn>,
    pub add_prefix: Option<bool>,
    pub tcp_port: Option<u16>,
    pub tcp_tag: Option<String>,
}

impl CallsChange {
    /// Returns whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == CallsChange::default()
    }
}
