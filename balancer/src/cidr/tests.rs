use super::*;

#[test]
fn ranges_contain_their_addresses_in_both_notations() {
    for (range, address, want) in [
        ("10.0.0.1", "10.0.0.1", true),
        ("10.0.0.1", "10.0.0.2", false),
        ("10.0.0.0/8", "10.255.0.1", true),
        ("10.0.0.0/8", "::ffff:10.0.0.1", true),
        ("10.0.0.0/8", "11.0.0.0", false),
        ("10.0.0.5/8", "10.0.0.1", true),
        ("::ffff:10.0.0.1", "10.0.0.1", true),
        ("::ffff:10.0.0.0/104", "10.9.9.9", true),
        ("::ffff:10.0.0.0/104", "11.0.0.0", false),
        ("fd00::/8", "fd12::1", true),
        ("fd00::/8", "fe80::1", false),
        ("::/0", "::ffff:10.0.0.1", false),
        ("0.0.0.0/0", "::1", false),
    ] {
        let parsed: AddressRange = range.parse().unwrap();
        assert_eq!(parsed.contains(address.parse().unwrap()), want, "{address} in {range}");
    }
}

#[test]
fn errors_and_warnings_name_the_value_and_the_fix() {
    for (text, want) in [
        ("proxy.example", "write one like 10.0.0.1"),
        ("10.0.0.1:80", "write one like 10.0.0.1"),
        ("010.0.0.0/8", "write one like 10.0.0.1"),
        ("10.0.0.0/33", "from 0 to 32"),
        ("10.0.0.0/255.0.0.0", "from 0 to 32"),
        ("fd00::/", "from 0 to 128"),
    ] {
        let error = text.parse::<AddressRange>().unwrap_err();
        assert!(error.contains(text) && error.contains(want), "{error}");
    }
    let warning = |text: &str| text.parse::<AddressRange>().unwrap().warning("key");
    assert_eq!((warning("10.0.0.0/8"), warning("::1")), (None, None));
    assert!(warning("10.0.0.5/8").unwrap().contains("write 10.0.0.0/8, or 10.0.0.5"));
    assert!(warning("0.0.0.0/0").unwrap().contains("any client"));
}
