//! Parses an instance's URL into an upstream address.

/// The parsed form of an instance's URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    /// Host name or IP address, IPv6 without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// The prefix for request paths: empty, or `/segment...` without a trailing slash.
    pub base_path: String,
    /// Whether the scheme is `https`.
    pub is_tls: bool,
}

/// A URL that cannot be used as an upstream address.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum AddressError {
    /// The URL is empty, as for a service that was registered through Consul's API without a port.
    #[error("the instance has no URL")]
    Missing,
    /// The URL is malformed or has a query.
    #[error("{0:?} is not a URL")]
    Invalid(String),
    /// The scheme is neither `http` nor `https`.
    #[error("scheme {0:?} is not supported, only http and https are")]
    Scheme(String),
    /// A URL without a host.
    #[error("{0:?} has no host")]
    NoHost(String),
    /// The port is not a number up to 65535.
    #[error("{0:?} has an invalid port; ports are numbers up to 65535")]
    Port(String),
}

impl Address {
    /// Parses `http[s]://host[:port][/path]`. The default port is 80 or 443. A query is refused.
    pub fn parse(url: &str) -> Result<Address, AddressError> {
        if url.is_empty() {
            return Err(AddressError::Missing);
        }
        let uri: http::Uri = url.parse().map_err(|_| AddressError::Invalid(url.to_owned()))?;
        let is_tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            Some(other) => return Err(AddressError::Scheme(other.to_owned())),
            None => return Err(AddressError::Invalid(url.to_owned())),
        };
        if uri.query().is_some() {
            return Err(AddressError::Invalid(url.to_owned()));
        }
        let authority = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
        let named = uri.host().unwrap_or_default();
        let host = named.trim_matches(['[', ']']);
        if host.is_empty() {
            return Err(AddressError::NoHost(url.to_owned()));
        }
        // An invalid port must not fall back to the default, where a different server may be listening.
        let port = match authority.rsplit('@').next().and_then(|place| place.strip_prefix(named)) {
            None | Some("" | ":") => Some(if is_tls { 443 } else { 80 }),
            Some(rest) => rest.strip_prefix(':').and_then(|port| port.parse().ok()),
        };
        Ok(Address {
            host: host.to_owned(),
            port: port.ok_or_else(|| AddressError::Port(url.to_owned()))?,
            base_path: uri.path().trim_end_matches('/').to_owned(),
            is_tls,
        })
    }

    /// `host:port`, with brackets around an IPv6 address.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}
