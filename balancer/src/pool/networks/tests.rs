use super::*;

#[test]
fn only_listed_networks_are_allowed() {
    let ranges = ["0.0.0.0/4", "::/3", "fd00::/8"].map(|range| range.parse().unwrap());
    let networks = AllowedNetworks::only(ranges.into());
    for (address, is_allowed) in [
        ("10.0.0.1", true),
        ("::ffff:10.0.0.1", true),
        ("fd00::1", true),
        ("127.0.0.1", false),
        // It is inside ::/3, but a connection to it uses IPv4.
        ("::ffff:127.0.0.1", false),
        ("fe80::1", false),
        ("0.0.0.0", false),
        ("::ffff:0.0.0.0", false),
        ("::", false),
    ] {
        let address = address.parse().unwrap();
        assert_eq!(networks.check(address).is_ok(), is_allowed, "{address}");
        assert_eq!(AllowedNetworks::default().check(address), Ok(()));
    }
}
