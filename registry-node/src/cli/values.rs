//! Parsers for the values of flags and environment variables. Each error gives the expected form.

use std::{
    ffi::OsStr,
    fmt::Display,
    net::{Ipv6Addr, SocketAddr},
    ops::RangeInclusive,
    str::FromStr,
    time::Duration,
};

use clap::{
    Arg, Command,
    builder::{Resettable, TypedValueParser},
};

/// What [`member`] returns for an empty list item, such as the one after a trailing comma. No node has id 0.
pub const NO_MEMBER: (u64, String) = (0, String::new());

/// Disconnects `arg` from its environment variable if that is blank or a service link.
pub fn ignore_unset_variable(arg: Arg) -> Arg {
    let value = arg.get_env().and_then(std::env::var_os);
    match value.as_deref().and_then(OsStr::to_str) {
        Some(value) if value.trim().is_empty() || is_service_link(value) => arg.env(Resettable::Reset),
        _ => arg,
    }
}

/// Returns whether `value` has the form of the variables that Kubernetes and Docker set for other services.
pub fn is_service_link(value: &str) -> bool {
    ["tcp://", "udp://", "sctp://"].iter().any(|scheme| strip_scheme(value.trim(), scheme).is_some())
}

/// Wraps a parser. It receives the value without surrounding white space, and its errors name the environment variable
/// if the value came from there.
#[derive(Clone)]
pub struct Value<F>(pub F);

impl<T, F> TypedValueParser for Value<F>
where
    T: Clone + Send + Sync + 'static,
    F: Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static,
{
    type Value = T;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<T, clap::Error> {
        let holds_value = |name: &&OsStr| {
            std::env::var(name)
                .is_ok_and(|all| all == value.to_string_lossy() || all.split(',').any(|item| value == item))
        };
        let variable = arg.and_then(Arg::get_env).filter(holds_value);
        let source =
            variable.map_or_else(String::new, |name| format!(" (set by {})", name.to_string_lossy()));
        let parse = self.0.clone();
        (move |text: &str| parse(text.trim()).map_err(|why| format!("{why}{source}")))
            .parse_ref(command, arg, value)
    }
}

/// Returns a parser for whole numbers in `range`.
pub fn number<T>(range: RangeInclusive<T>) -> impl TypedValueParser<Value = T>
where
    T: FromStr + PartialOrd + Display + Clone + Send + Sync + 'static,
{
    Value(move |text: &str| {
        let expected = || {
            let (min, max) = (range.start(), range.end());
            format!("expected a whole number from {min} to {max}, without a unit")
        };
        text.parse().ok().filter(|number| range.contains(number)).ok_or_else(expected)
    })
}

/// Returns a parser for a flag that is counted in milliseconds. It also takes a duration, such as `10s`.
pub fn millis<T: Count>(range: RangeInclusive<T>) -> impl TypedValueParser<Value = T> {
    quantity(range, "milliseconds", |text| flux_input::duration::parse_in(text, Duration::from_millis(1)))
}

/// Returns a parser for a flag that is counted in bytes. It also takes a size, such as `64KiB`.
pub fn bytes<T: Count>(range: RangeInclusive<T>) -> impl TypedValueParser<Value = T> {
    quantity(range, "bytes", flux_input::size::parse)
}

/// Returns a parser for a flag that is counted in MiB. It also takes a size, such as `1GiB`.
pub fn mebibytes<T: Count>(range: RangeInclusive<T>) -> impl TypedValueParser<Value = T> {
    quantity(range, "MiB", flux_input::size::parse_mib)
}

/// The integer type of a flag.
pub trait Count: TryFrom<u64> + PartialOrd + Display + Clone + Send + Sync + 'static {}
impl Count for u32 {}
impl Count for u64 {}

fn quantity<T: Count, E: Display + 'static>(
    range: RangeInclusive<T>,
    unit: &'static str,
    parse: fn(&str) -> Result<u64, E>,
) -> impl TypedValueParser<Value = T> {
    Value(move |text: &str| {
        let count = T::try_from(parse(text).map_err(|error| error.to_string())?).ok();
        let expected = || format!("expected {} to {} {unit}", range.start(), range.end());
        count.filter(|count| range.contains(count)).ok_or_else(expected)
    })
}

/// Parses a node id. Id 0 is rejected later, with another exit code.
pub fn node_id(text: &str) -> Result<u64, String> {
    text.trim().parse().map_err(|_| format!("invalid node id {:?}: expected a positive integer", text.trim()))
}

/// Parses a listen address: `IP:PORT`, `localhost:PORT`, or `:PORT` for all IPv4 addresses.
pub fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let text = authority(text)?;
    let address = match text.rsplit_once(':') {
        Some(("", port)) => format!("0.0.0.0:{port}"),
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => format!("127.0.0.1:{port}"),
        _ => text.to_owned(),
    };
    address.parse().map_err(|_| {
        "expected an IP address and a port up to 65535, such as 10.0.0.1:8081 or [::1]:8081. To be reached by a host name, \
         listen on 0.0.0.0:PORT and set --advertise NAME"
            .to_owned()
    })
}

/// Parses the address of another node's peer port, and returns it as `HOST:PORT`.
pub fn peer_address(text: &str) -> Result<String, String> {
    let text = authority(text.trim_matches(|c: char| c == ',' || c.is_whitespace()))?;
    if text.contains([',', '=']) || text.contains(char::is_whitespace) {
        return Err("expected one address, HOST:PEER_PORT. Separate the members of a list with commas".into());
    }
    let example = "expected HOST:PEER_PORT, such as 10.0.0.2:7091 or [fd00::2]:7091";
    let (host, port) = text.rsplit_once(':').ok_or_else(|| format!("{text:?} has no port: {example}"))?;
    let port = port.parse::<u16>().map_err(|_| format!("{text:?} has no valid port: {example}"))?;
    let is_ipv6 = |host: &str| host.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => is_ipv6(host),
        None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
    };
    if !is_valid {
        return Err(format!("{text:?} has no valid host: {example}"));
    }
    Ok(format!("{}:{port}", host.to_ascii_lowercase()))
}

/// Parses one item of a list of members, `ID=HOST:PORT`.
pub fn member(text: &str) -> Result<(u64, String), String> {
    if text.is_empty() {
        return Ok(NO_MEMBER);
    }
    let (id, address) = text.split_once('=').ok_or("expected ID=HOST:PORT, such as 2=10.0.0.2:7091")?;
    match node_id(id)? {
        0 => Err("invalid node id 0: ids start at 1".into()),
        id => Ok((id, peer_address(address)?)),
    }
}

/// Removes `http://` and trailing slashes from an address.
fn authority(text: &str) -> Result<&str, String> {
    let text = strip_scheme(text, "http://").unwrap_or(text);
    match text.split_once("://") {
        Some((scheme, _)) => {
            Err(format!("{scheme}:// is not expected here: give the address without a scheme"))
        }
        None => Ok(text.trim_end_matches('/')),
    }
}

fn strip_scheme<'a>(text: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}
