//! The interface by which a client reaches its nodes without the kernel's sockets.

use std::fmt::Debug;
use std::io;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// Takes the place of DNS and TCP, as the simulation does. Its connections have no TLS.
pub trait Network: Debug + Send + Sync {
    /// Opens a connection to the node `host`. The caller applies a timeout.
    fn connect(&self, host: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>>;
}

/// A connection of a [`Network`].
pub trait Duplex: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Duplex for T {}
