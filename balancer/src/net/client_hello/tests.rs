use std::sync::Arc;

use proptest::prelude::*;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::*;

/// Returns a real ClientHello for `name`, in records of at most `record_bytes`.
fn hello(name: &'static str, record_bytes: usize) -> Vec<u8> {
    let builder = ClientConfig::builder_with_provider(Arc::new(flux_tls::provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let mut bytes = Vec::new();
    ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap().write_tls(&mut bytes).unwrap();
    bytes[5..].chunks(record_bytes).flat_map(record).collect()
}

fn record(payload: &[u8]) -> Vec<u8> {
    [&[22, 3, 1][..], &(payload.len() as u16).to_be_bytes(), payload].concat()
}

fn read(bytes: &[u8], packet_bytes: usize) -> Result<Option<Hello>, String> {
    let mut reader = HelloReader::default();
    bytes.chunks(packet_bytes).find_map(|packet| reader.push(packet).transpose()).transpose()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn name_is_found_however_the_hello_is_split(record_bytes in 4..400usize, packet_bytes in 1..400usize) {
        let bytes = hello("Vault.Example.com", record_bytes);
        let hello = read(&bytes, packet_bytes).unwrap().unwrap();
        prop_assert_eq!((hello.name.as_deref(), hello.bytes), (Some("vault.example.com"), bytes));
    }
}

#[test]
fn hello_may_have_no_name() {
    assert_eq!(read(&hello("127.0.0.1", 1000), 1000).unwrap().unwrap().name, None);
}

#[test]
fn other_protocols_and_oversized_hellos_are_refused() {
    assert!(read(b"GET / HTTP/1.1\r\n", 100).is_err());
    let endless = [&[1, 0, 0xff, 0][..], &[0; 0xff00]].concat();
    let records: Vec<u8> = endless.chunks(1000).flat_map(record).collect();
    assert_eq!(read(&records, 1024).err().unwrap(), "the ClientHello is larger than 16384 bytes");
}
