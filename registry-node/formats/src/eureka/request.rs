//! Reads the method, path, query and credentials of a request.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::Method;
use percent_encoding::percent_decode_str;
use registry_catalog::{InstanceId, Invalid};

use super::{InstanceStatus, instance_id, key};

/// A call of the API. Names and ids are percent-decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// `GET apps`
    Applications,
    /// `GET apps/delta`
    Delta,
    /// `GET vips/NAME`, or `GET svips/NAME` if `secure`.
    VirtualHost {
        /// The virtual host name.
        name: String,
        /// Whether to match `secureVipAddress` instead of `vipAddress`.
        secure: bool,
    },
    /// `GET apps/APP`
    Application(String),
    /// `GET apps/APP/ID`, or `GET instances/ID` without an application.
    Instance {
        /// The application.
        app: Option<String>,
        /// The id that the client knows.
        id: String,
    },
    /// `POST apps/APP`
    Register(String),
    /// A write to the instance that was registered through this API with the given catalog id.
    Write(InstanceId, Target),
}

/// What a write to a registered instance changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// `PUT apps/APP/ID`, with the client's `lastDirtyTimestamp` and its own status.
    Heartbeat(Option<u64>, Option<InstanceStatus>),
    /// `DELETE apps/APP/ID`
    Deregister,
    /// `PUT apps/APP/ID/status?value=`
    SetOverride(InstanceStatus),
    /// `DELETE apps/APP/ID/status`
    RemoveOverride {
        /// Whether the request has `value=UP`.
        up: bool,
    },
    /// `PUT apps/APP/ID/metadata?KEY=VALUE`
    Metadata(Vec<(String, String)>),
}

/// The reason that a request is not a call of the API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// No resource has this path.
    #[error("no such path; the service URL must end in /eureka/ or /eureka/v2/")]
    NotFound,
    /// The resource has only these methods.
    #[error("the method is not allowed for this path; use {0}")]
    Method(&'static str),
    /// Eureka has this resource, and the registry does not.
    #[error("{0}")]
    Unsupported(&'static str),
    /// A path segment or a parameter is invalid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

impl Call {
    /// Reads a request line. As in Eureka, unknown parameters are ignored.
    pub fn parse(method: &Method, path: &str, query: &str) -> Result<Call, PathError> {
        let rest = path.strip_prefix("/eureka/").ok_or(PathError::NotFound)?;
        let rest = rest.trim_matches('/');
        let rest = rest.strip_prefix("v2/").unwrap_or(rest).trim_start_matches('/');
        // No path has five segments, so a longer one need not be split further.
        let segments = rest.splitn(5, '/').map(|segment| decode("path", segment));
        let segments = segments.collect::<Result<Vec<_>, _>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        if segments.contains(&"") {
            return Err(PathError::NotFound);
        }
        let method = if method == Method::HEAD { "GET" } else { method.as_str() };
        let write = |app, id, target| Ok(Call::Write(instance_id(app, id)?, target));
        match (method, &segments[..]) {
            ("GET", ["apps"]) => Ok(Call::Applications),
            ("GET", ["apps", "delta"]) => Ok(Call::Delta),
            ("GET", ["apps", app]) => Ok(Call::Application((*app).into())),
            ("GET", ["apps", app, id]) => Ok(Call::Instance { app: Some((*app).into()), id: (*id).into() }),
            ("GET", ["instances", id]) => Ok(Call::Instance { app: None, id: (*id).into() }),
            ("GET", [kind @ ("vips" | "svips"), name]) => {
                Ok(Call::VirtualHost { name: (*name).into(), secure: *kind == "svips" })
            }
            ("POST", ["apps", app]) => Ok(Call::Register((*app).into())),
            ("PUT", ["apps", app, id]) => {
                // An unreadable status must not cost the instance its lease.
                let status =
                    parameter(query, "status")?.and_then(|text| InstanceStatus::parse("status", &text).ok());
                write(app, id, Target::Heartbeat(timestamp(query)?, status))
            }
            ("DELETE", ["apps", app, id]) => write(app, id, Target::Deregister),
            ("PUT", ["apps", app, id, "status"]) => {
                let value = parameter(query, "value")?.unwrap_or_default();
                write(app, id, Target::SetOverride(InstanceStatus::parse("value", &value)?))
            }
            ("DELETE", ["apps", app, id, "status"]) => {
                let value = parameter(query, "value")?.map(|value| InstanceStatus::parse("value", &value));
                match value.transpose()? {
                    Some(value) if value.is_override() => {
                        let why = "must be UP or absent, because the instance returns to its own status; \
                                   use PUT to set an override";
                        Err(Invalid::new("value", why).into())
                    }
                    value => write(app, id, Target::RemoveOverride { up: value == Some(InstanceStatus::Up) }),
                }
            }
            ("PUT", ["apps", app, id, "metadata"]) => write(app, id, Target::Metadata(parameters(query)?)),
            (_, ["apps"] | ["instances" | "vips" | "svips", _]) => Err(PathError::Method("GET")),
            (_, ["apps", _]) => Err(PathError::Method("GET, POST")),
            (_, ["apps", _, _]) => Err(PathError::Method("GET, PUT, DELETE")),
            (_, ["apps", _, _, "status"]) => Err(PathError::Method("PUT, DELETE")),
            (_, ["apps", _, _, "metadata"]) => Err(PathError::Method("PUT")),
            (_, ["peerreplication", ..]) => Err(PathError::Unsupported(
                "peer replication is not supported; remove this address from the Eureka server's peers",
            )),
            (_, ["asg", ..]) => Err(PathError::Unsupported(
                "the status of an auto scaling group is not supported; set the status of each instance",
            )),
            _ => Err(PathError::NotFound),
        }
    }

    /// Returns the name of the call in metrics and in the audit log.
    pub fn operation(&self) -> &'static str {
        match self {
            Call::Applications | Call::Delta | Call::VirtualHost { .. } | Call::Application(_) => "list",
            Call::Instance { .. } => "get",
            Call::Register(_) | Call::Write(_, Target::Metadata(_)) => "register",
            Call::Write(_, Target::Heartbeat(..)) => "heartbeat",
            Call::Write(_, Target::Deregister) => "deregister",
            Call::Write(_, Target::SetOverride(_) | Target::RemoveOverride { .. }) => "set_status",
        }
    }
}

/// Returns the token in an `Authorization: Basic` header: the password, or the user name if there is no password.
/// Returns `None` for another scheme and for invalid credentials.
pub fn basic_token(header: &[u8]) -> Option<Vec<u8>> {
    let (scheme, encoded) = header.trim_ascii().split_at_checked("Basic ".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic ") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim_ascii()).ok()?;
    let mut parts = decoded.splitn(2, |byte| *byte == b':');
    let user = parts.next()?;
    Some(parts.next().filter(|password| !password.is_empty()).unwrap_or(user).to_vec())
}

fn timestamp(query: &str) -> Result<Option<u64>, Invalid> {
    let invalid = |_| Invalid::new(key::DIRTY_TIMESTAMP, "must be a Unix time in milliseconds");
    let value = parameter(query, key::DIRTY_TIMESTAMP)?;
    value.map(|value| value.parse().map_err(invalid)).transpose()
}

/// Returns the first value of a parameter, unless it is empty.
fn parameter(query: &str, name: &str) -> Result<Option<String>, Invalid> {
    let pair = parameters(query)?.into_iter().find(|(key, _)| key == name);
    Ok(pair.map(|(_, value)| value).filter(|value| !value.is_empty()))
}

/// Decodes a query. `form_urlencoded` would replace invalid UTF-8 instead of reporting it.
fn parameters(query: &str) -> Result<Vec<(String, String)>, Invalid> {
    let decode = |text: &str| decode("query", &text.replace('+', " "));
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(key, value)| Ok((decode(key)?, decode(value)?))).collect()
}

fn decode(field: &'static str, text: &str) -> Result<String, Invalid> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| Invalid::new(field, "is not percent-encoded UTF-8; write % as %25"))
}
