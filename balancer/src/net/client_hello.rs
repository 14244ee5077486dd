//! Reads the server name from a TLS ClientHello, which may span several packets and records. It does no I/O. The fuzzer
//! includes this file, so it uses nothing else of the package.

use tokio_rustls::rustls::server::{Accepted, Acceptor};

#[cfg(test)]
mod tests;

/// The maximum size of a ClientHello with its record headers. One with post-quantum keys has about 2 KiB.
pub const BYTES_MAX: usize = 16 * 1024;

/// Collects the start of a connection.
#[derive(Default)]
pub struct HelloReader {
    acceptor: Acceptor,
    bytes: Vec<u8>,
}

/// A complete ClientHello.
pub struct Hello {
    /// The server name in lower case and without a final dot, if the client sent one.
    pub name: Option<String>,
    /// Everything that was read, unchanged.
    pub bytes: Vec<u8>,
    /// The state from which the balancer can complete the handshake itself.
    pub accepted: Accepted,
}

impl HelloReader {
    /// Returns how many more bytes [`HelloReader::push`] takes. It is at least 1.
    pub fn room(&self) -> usize {
        BYTES_MAX - self.bytes.len()
    }

    /// Adds the next bytes, at most [`HelloReader::room`]. Do not call it again after a result or an error.
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<Option<Hello>, String> {
        self.bytes.extend_from_slice(bytes);
        while !bytes.is_empty() {
            self.acceptor.read_tls(&mut bytes).map_err(|error| error.to_string())?;
        }
        match self.acceptor.accept() {
            Ok(Some(accepted)) => {
                let name = accepted
                    .client_hello()
                    .server_name()
                    .map(|name| name.trim_end_matches('.').to_ascii_lowercase());
                Ok(Some(Hello { name, bytes: std::mem::take(&mut self.bytes), accepted }))
            }
            Ok(None) if self.bytes.len() < BYTES_MAX => Ok(None),
            Ok(None) => Err(format!("the ClientHello is larger than {BYTES_MAX} bytes")),
            Err((error, _)) => Err(error.to_string()),
        }
    }
}
