//! Version 2 of HAProxy's PROXY protocol, by which a TCP load balancer in front of this one passes on the client's
//! address. Version 1, the text format, is rejected.

use std::io;
use std::net::{IpAddr, SocketAddr};

use ppp::v2::{Addresses, Command, Header, PROTOCOL_PREFIX as SIGNATURE, ParseError, Protocol, Version};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::config::listeners::TrustedPeers;

#[cfg(test)]
mod tests;

/// Length of the fixed part: signature, version and command, address family, payload length.
const FIXED_BYTES: usize = 16;

/// Maximum length of the addresses and TLVs. The longest TLVs in use carry client certificates.
const PAYLOAD_BYTES_MAX: usize = 4096;

/// The reason for rejecting a header.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    /// The connection does not start with the version 2 signature.
    #[error("missing PROXY protocol version 2 header")]
    Signature,
    /// The version, command, address family or length is invalid.
    #[error("invalid PROXY protocol header: {0}")]
    Invalid(&'static str),
    /// The connection closed or failed.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Returns whether `peer` may send a PROXY protocol header.
pub fn is_trusted(trust: &TrustedPeers, peer: IpAddr) -> bool {
    match trust {
        TrustedPeers::All => true,
        TrustedPeers::Only(list) => list.iter().any(|range| range.contains(peer)),
    }
}

/// Reads exactly one header and returns the client's address. Returns `None` if the header names no client, as in a
/// health check.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<SocketAddr>, HeaderError> {
    let mut header = vec![0; FIXED_BYTES];
    // Check the signature first, so that another protocol is rejected without waiting for more bytes.
    stream.read_exact(&mut header[..SIGNATURE.len()]).await?;
    if !header.starts_with(SIGNATURE) {
        return Err(HeaderError::Signature);
    }
    stream.read_exact(&mut header[SIGNATURE.len()..]).await?;
    let payload_len = usize::from(u16::from_be_bytes([header[14], header[15]]));
    if payload_len > PAYLOAD_BYTES_MAX {
        return Err(HeaderError::Invalid("too long"));
    }
    header.resize(FIXED_BYTES + payload_len, 0);
    stream.read_exact(&mut header[FIXED_BYTES..]).await?;
    source_address(&header)
}

/// Parses a complete header.
fn source_address(header: &[u8]) -> Result<Option<SocketAddr>, HeaderError> {
    const UNSUPPORTED_FAMILY: HeaderError =
        HeaderError::Invalid("the address family is not TCP over IPv4 or IPv6");
    // The receiver of a LOCAL command ignores the address family and the addresses, but `ppp` would validate them.
    if header[SIGNATURE.len()] == Version::Two | Command::Local {
        return Ok(None);
    }
    let header = Header::try_from(header).map_err(|error| match error {
        ParseError::Version(_) | ParseError::Command(_) => HeaderError::Invalid("unknown version or command"),
        ParseError::InvalidAddresses(..) => HeaderError::Invalid("too short for its addresses"),
        _ => UNSUPPORTED_FAMILY,
    })?;
    match (header.protocol, header.addresses) {
        (Protocol::Stream, Addresses::IPv4(v4)) => Ok(Some((v4.source_address, v4.source_port).into())),
        (Protocol::Stream, Addresses::IPv6(v6)) => {
            Ok(Some((v6.source_address.to_canonical(), v6.source_port).into()))
        }
        (Protocol::Unspecified, Addresses::Unspecified) => Ok(None),
        _ => Err(UNSUPPORTED_FAMILY),
    }
}
