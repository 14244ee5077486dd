//! Transport below HTTP: listeners, the PROXY protocol, TLS, sockets, buffers, pipes, timers and HTTP/2 windows.

pub(crate) mod acceptor;
pub(crate) mod buffer;
mod client_hello;
pub(crate) mod coalesce;
pub(crate) mod deadline;
pub mod listeners;
mod proxy_protocol;
pub(crate) mod socket;
pub(crate) mod splice;
pub(crate) mod stream;
pub(crate) mod tls;
pub(crate) mod window;
