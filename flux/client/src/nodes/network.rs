//! The interfaces by which a client reaches its nodes without a TCP connection of its own.

use std::fmt::Debug;
use std::io;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// Takes the place of DNS and TCP, as the simulation does. Its connections have no TLS.
pub trait Network: Debug + Send + Sync {
    /// Opens a connection to the node `host`. The caller applies a timeout.
    fn connect(&self, host: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>>;
}

/// A second way to the nodes, such as SSH. Its connections use TLS as direct ones do, and the first that is ready is used.
pub trait Tunnel: Debug + Send + Sync {
    /// Returns whether it has logged in to any host.
    fn is_open(&self) -> bool;

    /// Opens a connection to `port` of the node `host`, or fails within a limited time.
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>>;
}

/// A connection of a [`Network`] or a [`Tunnel`].
pub trait Duplex: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Duplex for T {}
