//! Configuration from environment variables, including those of the original Go SDK. No other SDK module reads them.

use std::net::SocketAddr;
use std::path::PathBuf;

pub use self::address::{ADDRESS_VARIABLE, source_address};
use crate::nodes::credentials::{Secret, Sources, TokenSource};
use crate::{Client, Error, Instance, Transport};

mod address;
#[cfg(test)]
mod tests;

/// The variable with the address on which a supervised program must listen. Its supervisor registers that port.
pub const LISTEN_VARIABLE: &str = "FLUX_LISTEN";

/// The variable with the service of a supervised program. Other libraries give `SERVICE_NAME` a meaning of their own.
pub const SERVICE_VARIABLE: &str = "FLUX_SERVICE";

/// The variable with the endpoints that the program's supervisor uses.
pub const ENDPOINTS_VARIABLE: &str = "FLUX_ENDPOINTS";

/// The metadata key that Prometheus discovery reads.
pub(crate) const METRICS_PORT_KEY: &str = "metrics_port";

impl Client {
    /// Creates a client from environment variables. An empty variable counts as unset.
    ///
    /// | Variable | Meaning | Default |
    /// |---|---|---|
    /// | `REGISTRY_ENDPOINTS` | One or more endpoints, separated by commas | those of the supervisor, or else required |
    /// | `REGISTRY_URL` | The older name of `REGISTRY_ENDPOINTS`, which takes precedence | none |
    /// | `REGISTRY_TYPE` | `grpc` for [`Transport::Auto`], or `http` for [`Transport::Rest`] | `grpc` |
    /// | `SERVICE_NAME` | The client's name | `flux` |
    /// | `REGISTRY_TOKEN` or `REGISTRY_TOKEN_FILE` | The [token](crate::Builder::token), or its [file](crate::Builder::token_file) | none |
    /// | `REGISTRY_CA_FILE` | The [CA certificates](crate::Builder::ca_file) | the system's |
    /// | `REGISTRY_CERT_FILE` and `REGISTRY_KEY_FILE` | The [client certificate](crate::Builder::client_certificate) | none |
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if a variable is missing or invalid.
    pub fn from_env() -> Result<Client, Error> {
        client(&Env(process))
    }
}

impl Instance {
    /// Creates an instance from environment variables. An empty variable counts as unset.
    ///
    /// | Variable | Meaning | Default |
    /// |---|---|---|
    /// | `SERVICE_NAME` | The service name | that of the supervisor, or else required |
    /// | `PORT` | The port | required |
    /// | `HOSTNAME`, or else `FLUX_HOST_ADDRESS` | The host at which other machines reach the instance | the machine's name |
    /// | `METRICS_PORT` | Stored in the metadata as `metrics_port`. See [`Serve::with_metrics`](crate::Serve::with_metrics). | none |
    ///
    /// If the machine's name does not resolve, or resolves to a loopback address although the registry is reached over a
    /// network, the default host is the local address that reaches the registry. These lookups block the thread.
    ///
    /// The URL is `http://HOST:PORT`. The id is `SERVICE_NAME-HOSTNAME-PORT`, with the machine's name if `HOSTNAME` is unset.
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if a variable is missing or invalid.
    pub fn from_env() -> Result<Instance, Error> {
        instance(&Env(process))
    }

    /// Returns the address to listen on if `registryctl run` or `install` has started this program for the instance's
    /// port. The supervisor then registers and drains that port, so the program must not call [`Client::register`] for it.
    /// [`Client::serve`] makes this check by itself.
    pub fn supervised_address(&self) -> Option<SocketAddr> {
        let address: SocketAddr = Env(process).get(LISTEN_VARIABLE)?.parse().ok()?;
        (address.port() == self.port).then_some(address)
    }
}

impl Sources {
    /// Takes the credentials that are not set from the environment.
    pub fn complete_from_env(&mut self) -> Result<(), Error> {
        credentials(&Env(process), self)
    }
}

/// Returns whether a variable's value counts as unset. Kubernetes defines links such as `NAME_PORT=tcp://…` for each of
/// its services.
pub fn is_unset(value: &str) -> bool {
    value.trim().is_empty() || ["tcp://", "udp://", "sctp://"].iter().any(|link| value.starts_with(link))
}

fn process(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// A source of environment variables. An empty variable counts as unset.
struct Env<F>(F);

impl<F: Fn(&str) -> Option<String>> Env<F> {
    fn get(&self, name: &str) -> Option<String> {
        (self.0)(name).map(|value| value.trim().to_owned()).filter(|value| !is_unset(value))
    }

    fn required(&self, name: &str, example: &str) -> Result<String, Error> {
        self.get(name).ok_or_else(|| missing(name, example))
    }

    fn service(&self) -> Option<String> {
        self.get("SERVICE_NAME").or_else(|| self.get(SERVICE_VARIABLE))
    }

    fn endpoints(&self) -> Option<String> {
        self.get("REGISTRY_URL")
            .or_else(|| self.get("REGISTRY_ENDPOINTS"))
            .or_else(|| self.get(ENDPOINTS_VARIABLE))
    }
}

fn missing(name: &str, example: &str) -> Error {
    Error::invalid(format!("{name} is not set; for example, set {name}={example}"))
}

fn client<F: Fn(&str) -> Option<String>>(env: &Env<F>) -> Result<Client, Error> {
    let urls = env.endpoints().ok_or_else(|| missing("REGISTRY_ENDPOINTS", "http://127.0.0.1:8081"))?;
    let transport = match env.get("REGISTRY_TYPE").map(|kind| kind.to_ascii_lowercase()).as_deref() {
        None | Some("grpc") => Transport::Auto,
        Some("http") => Transport::Rest,
        Some(other) => {
            return Err(Error::invalid(format!("invalid REGISTRY_TYPE {other:?}: expected http or grpc")));
        }
    };
    let name = env.service().unwrap_or_else(|| "flux".to_owned());
    let mut builder = Client::builder([urls]).transport(transport).name(name);
    credentials(env, &mut builder.credentials)?;
    // A supervised program need not call the registry, and its container may have no CA bundle.
    builder.may_lack_ca = env.get(LISTEN_VARIABLE).is_some();
    builder.build()
}

fn credentials<F: Fn(&str) -> Option<String>>(env: &Env<F>, sources: &mut Sources) -> Result<(), Error> {
    let path = |name| env.get(name).map(PathBuf::from);
    if sources.token.is_none() {
        sources.token = match (env.get("REGISTRY_TOKEN"), path("REGISTRY_TOKEN_FILE")) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid("both REGISTRY_TOKEN and REGISTRY_TOKEN_FILE are set; unset one"));
            }
            (Some(token), None) => Some(TokenSource::Value(Secret(token))),
            (None, file) => file.map(TokenSource::File),
        };
    }
    sources.ca_file = sources.ca_file.take().or_else(|| path("REGISTRY_CA_FILE"));
    if sources.certificate.is_none() {
        let (cert, key) = (path("REGISTRY_CERT_FILE"), path("REGISTRY_KEY_FILE"));
        if cert.is_some() != key.is_some() {
            let message = "only one of REGISTRY_CERT_FILE and REGISTRY_KEY_FILE is set; set both or neither";
            return Err(Error::invalid(message));
        }
        sources.certificate = cert.zip(key);
    }
    Ok(())
}

fn instance<F: Fn(&str) -> Option<String>>(env: &Env<F>) -> Result<Instance, Error> {
    let service = env.service().ok_or_else(|| missing("SERVICE_NAME", "hello"))?;
    let port = env.required("PORT", "8082")?;
    let port: u16 =
        port.parse().map_err(|_| Error::invalid(format!("invalid PORT {port:?}: expected 1 to 65535")))?;
    let host = env
        .get("HOSTNAME")
        .or_else(|| env.get(ADDRESS_VARIABLE))
        .or_else(|| address::default_host(machine(), &env.endpoints().unwrap_or_default()))
        .or_else(|| Some(env.get(LISTEN_VARIABLE)?.parse::<SocketAddr>().ok()?.ip().to_string()))
        .ok_or_else(|| missing("HOSTNAME", "10.0.0.1"))?;
    let mut instance = Instance::new(&service, host, port);
    // The id stays the same when the address changes. With port 0, `serve` makes a new id at every start.
    if port != 0
        && let Some(name) = env.get("HOSTNAME").or_else(machine)
    {
        instance.id = Instance::new(service, name, port).id;
    }
    Ok(match env.get("METRICS_PORT") {
        Some(metrics_port) => instance.meta(METRICS_PORT_KEY, metrics_port),
        None => instance,
    })
}

/// Returns the kernel's host name. Shells set `HOSTNAME` but often do not export it.
pub(crate) fn machine() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty())
}
