//! The table of the calls that a node serves to clients. It is generated from `calls.yaml`.

/// One call, over gRPC, REST or both.
#[derive(Debug)]
pub struct Call {
    /// The path of the gRPC method.
    pub grpc: Option<&'static str>,
    /// The REST routes.
    pub rest: &'static [Route],
    /// The `operation` label of the node's metrics. Probes and scrapes are not measured.
    pub label: Option<&'static str>,
    /// Whether the call belongs to the API of the original registry.
    pub is_legacy: bool,
    /// What the caller needs.
    pub grant: Grant,
    /// What bounds the call, besides the limits on the size and the time of every request body.
    pub limit: Limit,
    /// Whether a large gRPC response is compressed. Every gRPC request may be, and so may the response to every GET.
    pub compresses: bool,
}

/// A REST route.
#[derive(Debug)]
pub struct Route {
    /// The HTTP method.
    pub method: &'static str,
    /// The path, in which `{name}` stands for a field of the request.
    pub path: &'static str,
}

/// What a caller needs. `admin` suffices for every call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// Not even a token.
    None,
    /// Any valid token.
    Any,
    /// `read` for the service, if the request names one. Otherwise the response has only what the caller may read.
    Visible,
    /// `read` for the service.
    Read,
    /// Any role but `register`.
    Monitor,
    /// `register` for the service.
    Register,
    /// `register` or `operate` for the service.
    RegisterOrOperate,
    /// `operate` for the service.
    Operate,
    /// `deploy` for the service.
    Deploy,
    /// `logs` for the service.
    Logs,
    /// `balance`.
    Balance,
    /// `balance` for the caller's own participant, or `operate` for another.
    BalanceOrOperate,
    /// `certificates`.
    Certificates,
    /// `kv-read` for the key. A list has only what the caller may read.
    KeyRead,
    /// `kv-write` for the keys that the request changes, or for any key if it names none.
    KeyWrite,
    /// `admin` for all services.
    Admin,
}

/// The limit on what a call can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The call is short, and its response is bounded.
    None,
    /// The call can wait for long. It counts against the connection's streams, so that it cannot crowd out heartbeats.
    Stream,
    /// The response can be as large as the catalog, so a client that stops reading it is disconnected.
    Large,
}

include!("gen/calls.rs");
