//! HAProxy's PROXY protocol, by which a TCP load balancer in front of this one passes on the client's address. Version 1
//! is a line of text, and version 2 is binary.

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

/// The start of a version 1 header, and its maximum length including the CRLF.
const TEXT_PREFIX: &[u8] = b"PROXY ";
const TEXT_BYTES_MAX: usize = 107;

/// The reason for rejecting a header.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    /// The connection does not start with the signature of either version.
    #[error("missing PROXY protocol header")]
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
/// health check, or a client without an IP address.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<SocketAddr>, HeaderError> {
    let mut header = vec![0; FIXED_BYTES];
    // Check the signature first, so that another protocol is rejected without waiting for more bytes.
    stream.read_exact(&mut header[..SIGNATURE.len()]).await?;
    if header.starts_with(TEXT_PREFIX) {
        header.truncate(SIGNATURE.len());
        return read_text(stream, header).await;
    }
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

/// Reads the rest of the version 1 header that starts with `line`. It has no length field, and the bytes after it belong
/// to TLS or HTTP, so it is read one byte at a time.
async fn read_text(
    stream: &mut (impl AsyncRead + Unpin),
    mut line: Vec<u8>,
) -> Result<Option<SocketAddr>, HeaderError> {
    const MALFORMED: HeaderError = HeaderError::Invalid(
        "expected PROXY TCP4 or PROXY TCP6 with two addresses and two ports, or PROXY UNKNOWN",
    );
    while !line.contains(&b'\n') {
        if line.len() == TEXT_BYTES_MAX {
            return Err(HeaderError::Invalid("too long"));
        }
        line.push(stream.read_u8().await?);
    }
    let words: Vec<&str> = match line.strip_suffix(b"\r\n").map(std::str::from_utf8) {
        Some(Ok(text)) => text.split(' ').collect(),
        _ => return Err(MALFORMED),
    };
    let (family, source, destination) = match words[1..] {
        ["UNKNOWN", ..] => return Ok(None),
        [family, from, to, from_port, to_port] => (family, (from, from_port), (to, to_port)),
        _ => return Err(MALFORMED),
    };
    let parse = |(ip, port): (&str, &str)| {
        let ip = match family {
            "TCP4" => IpAddr::V4(ip.parse().ok()?),
            "TCP6" => IpAddr::V6(ip.parse().ok()?),
            _ => return None,
        };
        Some(SocketAddr::new(ip.to_canonical(), port.parse().ok()?))
    };
    parse(destination).and(parse(source)).map(Some).ok_or(MALFORMED)
}

/// Parses a complete version 2 header.
fn source_address(header: &[u8]) -> Result<Option<SocketAddr>, HeaderError> {
    // The receiver of a LOCAL command ignores the address family and the addresses, but `ppp` would validate them.
    if header[SIGNATURE.len()] == Version::Two | Command::Local {
        return Ok(None);
    }
    let header = Header::try_from(header).map_err(|error| match error {
        ParseError::Version(_) | ParseError::Command(_) => HeaderError::Invalid("unknown version or command"),
        ParseError::InvalidAddresses(..) => HeaderError::Invalid("too short for its addresses"),
        _ => HeaderError::Invalid("unknown address family or transport protocol"),
    })?;
    match (header.protocol, header.addresses) {
        (Protocol::Stream, Addresses::IPv4(v4)) => Ok(Some((v4.source_address, v4.source_port).into())),
        (Protocol::Stream, Addresses::IPv6(v6)) => {
            Ok(Some((v6.source_address.to_canonical(), v6.source_port).into()))
        }
        // The specification lets a receiver treat the combinations that it does not use as unspecified.
        _ => Ok(None),
    }
}
