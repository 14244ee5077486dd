//! Fuzzes the reader of a ClientHello. The first byte of an input sets the size of the packets in which the rest arrives.
//! The server name must not depend on that size, and the bytes to replay must be those that were read.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[allow(dead_code)]
#[path = "../src/net/client_hello.rs"]
mod client_hello;

/// Returns the server name of a complete ClientHello.
fn read(bytes: &[u8], packet_bytes: usize) -> Option<Option<String>> {
    let (mut reader, mut at) = (client_hello::HelloReader::default(), 0);
    while at < bytes.len() {
        let len = packet_bytes.min(reader.room()).min(bytes.len() - at);
        let hello = reader.push(&bytes[at..at + len]).ok()?;
        at += len;
        if let Some(hello) = hello {
            assert!(hello.bytes == bytes[..at] && at <= client_hello::BYTES_MAX);
            return Some(hello.name);
        }
    }
    None
}

fuzz_target!(|bytes: &[u8]| {
    if let Some((&size, bytes)) = bytes.split_first()
        // Garbage after the hello may be refused if it arrives with it.
        && let Some(name) = read(bytes, usize::MAX)
    {
        assert_eq!(read(bytes, usize::from(size) + 1), Some(name));
    }
});
