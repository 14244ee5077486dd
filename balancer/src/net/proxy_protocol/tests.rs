use proptest::prelude::{any, prop_assert, proptest};

use super::*;

fn header(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
    let len = (rest.len() as u16).to_be_bytes();
    [SIGNATURE, &[command, family], &len, rest].concat()
}

fn describe(bytes: &[u8]) -> String {
    let mut stream = bytes;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    match runtime.block_on(read(&mut stream)) {
        Ok(source) => format!("{source:?}, {} left", stream.len()),
        Err(error) => error.to_string(),
    }
}

#[test]
fn header_names_the_client() {
    let v4 = [10, 0, 0, 7, 10, 0, 0, 1, 0x30, 0x39, 0, 80];
    let v6 = [[0; 15].as_slice(), &[1], &[0; 16], &[0, 7, 0, 80], b"more"].concat();
    let cases = [
        ([header(0x21, 0x11, &v4), b"GET".to_vec()].concat(), "Some(10.0.0.7:12345), 3 left"),
        (header(0x21, 0x21, &v6), "Some([::1]:7), 0 left"),
        (header(0x20, 0x00, b"whatever"), "None, 0 left"),
        (header(0x21, 0x00, &[]), "None, 0 left"),
        (header(0x21, 0x11, &v4[..11]), "invalid PROXY protocol header: too short for its addresses"),
        (header(0x21, 0x31, &[0; 216]), "None, 0 left"),
        (header(0x21, 0x01, &[]), "None, 0 left"),
        (
            header(0x21, 0x41, &v4),
            "invalid PROXY protocol header: unknown address family or transport protocol",
        ),
        (header(0x11, 0x11, &v4), "invalid PROXY protocol header: unknown version or command"),
        (header(0x21, 0x11, &[0; 5000]), "invalid PROXY protocol header: too long"),
        (b"GET / HTTP/1.1\r\n\r\n".to_vec(), "missing PROXY protocol header"),
        (header(0x21, 0x11, &v4)[..20].to_vec(), "early eof"),
    ];
    for (bytes, want) in cases {
        assert_eq!(describe(&bytes), want, "{bytes:?}");
    }
}

#[test]
fn text_header_names_the_client() {
    let malformed = "invalid PROXY protocol header: \
        expected PROXY TCP4 or PROXY TCP6 with two addresses and two ports, or PROXY UNKNOWN";
    let long = format!("PROXY UNKNOWN {}\r\n", "f".repeat(92));
    let cases = [
        ("PROXY TCP4 1.1.1.1 2.2.2.2 1 2\r\nGET", "Some(1.1.1.1:1), 3 left"),
        ("PROXY TCP6 2001:db8::1 ::1 65535 443\r\n", "Some([2001:db8::1]:65535), 0 left"),
        ("PROXY TCP6 ::ffff:1.1.1.1 ::1 1 2\r\n", "Some(1.1.1.1:1), 0 left"),
        ("PROXY UNKNOWN\r\n\r\n", "None, 2 left"),
        ("PROXY UNKNOWN a b c\r\n", "None, 0 left"),
        ("PROXY TCP4 ::1 ::1 1 2\r\n", malformed),
        ("PROXY TCP4 1.1.1.1 2.2.2.2 1 65536\r\n", malformed),
        ("PROXY TCP4 1.1.1.1 2.2.2.2 1\r\n", malformed),
        ("PROXY TCP4 1.1.1.1 2.2.2.2 1 2\n", malformed),
        ("PROXY \r\nGET / HTTP/1.1\r\n", malformed),
        (&long, "invalid PROXY protocol header: too long"),
    ];
    for (text, want) in cases {
        assert_eq!(describe(text.as_bytes()), want, "{text:?}");
    }
}

#[test]
fn only_defined_commands_and_families_are_accepted() {
    for command in 0..=u8::MAX {
        for family in 0..=u8::MAX {
            for len in [0, 11, 12, 35, 36, 216] {
                let expected = match (command, family, len) {
                    (0x20, ..) | (0x21, 0x00..=0x02, _) | (0x21, 0x30..=0x32, 216) => Some(false),
                    (0x21, 0x10 | 0x12, 12..) | (0x21, 0x20 | 0x22, 36..) => Some(false),
                    (0x21, 0x11, 12..) | (0x21, 0x21, 36..) => Some(true),
                    _ => None,
                };
                let names_client = source_address(&header(command, family, &[1; 216][..len])).ok();
                assert_eq!(names_client.map(|source| source.is_some()), expected, "{command} {family} {len}");
            }
        }
    }
}

#[test]
fn trust_matches_ipv4_mapped_addresses() {
    let trust = TrustedPeers::Only(vec!["127.0.0.1".parse().unwrap()]);
    assert!(is_trusted(&trust, "::ffff:127.0.0.1".parse().unwrap()));
    assert!(!is_trusted(&trust, "127.0.0.2".parse().unwrap()));
}

proptest! {
    #[test]
    fn arbitrary_input_is_parsed_or_rejected(head in any::<[u8; 4]>(), rest in any::<Vec<u8>>()) {
        let result = describe(&[SIGNATURE, &head, &rest].concat());
        prop_assert!(!result.is_empty());
    }
}
