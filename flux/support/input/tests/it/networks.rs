//! Networks that are granted access, and private addresses.

use flux_input::network::{is_private, parse};

#[test]
fn network_is_never_wider_than_written() {
    for (text, expected) in [
        (" 203.0.113.0/24", "203.0.113.0/24"),
        ("203.0.113.7", "203.0.113.7/32"),
        ("::ffff:203.0.113.7", "203.0.113.7/32"),
        ("2001:db8::/32", "2001:db8::/32"),
    ] {
        assert_eq!(parse(text).expect("it is valid").to_string(), expected);
    }
    let refusal = parse("203.0.113.7/24").expect_err("it has host bits");
    assert!(
        refusal.ends_with("write 203.0.113.0/24 for the range, or 203.0.113.7 for the host"),
        "{refusal}"
    );
}

#[test]
fn private_networks_end_where_the_public_ones_begin() {
    let private = "127.0.0.2 10.255.0.1 172.31.0.1 192.168.0.1 100.127.0.1 169.254.0.1 ::1 fd00::1 fe80::1 ::ffff:10.0.0.1";
    let public =
        "11.0.0.1 172.32.0.1 192.169.0.1 100.128.0.1 100.63.0.1 2001:db8::1 fec0::1 ::ffff:203.0.113.7";
    for (addresses, expected) in [(private, true), (public, false)] {
        for address in addresses.split(' ') {
            assert_eq!(is_private(address.parse().expect("it is valid")), expected, "{address}");
        }
    }
}
