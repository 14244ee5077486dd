//! Tests of the rules. Nothing here opens a socket.

use std::sync::Arc;

use registry_catalog::{Foreign, InstanceId, Protocol, ServiceName};

use super::*;

/// Returns an instance on `host` that was registered from `registrant`.
pub fn spec(host: &str, registrant: &str) -> Spec {
    let foreign = Foreign {
        protocol: Protocol::Consul,
        node: registrant.into(),
        client_id: "web".into(),
        persistent: true,
        checks: Vec::new(),
        attributes: Default::default(),
    };
    let spec = Spec::new(InstanceId::new("web").expect("valid"), ServiceName::new("web").expect("valid"), "");
    Spec { host: host.into(), foreign: Some(Arc::new(foreign)), ..spec }
}

/// Returns an HTTP check. `request` is a method and a URL.
pub fn http(request: &str, headers: &[(&str, &str)]) -> CheckKind {
    let (method, url) = request.split_once(' ').expect("a method and a URL");
    CheckKind::Http {
        url: url.into(),
        method: method.into(),
        headers: headers.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
        tls_skip_verify: false,
        tls_server_name: "".into(),
        disable_redirects: false,
        interval_ms: 1_000,
        timeout_ms: 30_000,
    }
}

fn tcp(address: &str) -> CheckKind {
    CheckKind::Tcp { address: address.into(), interval_ms: 1_000, timeout_ms: 1_000 }
}

fn policy(single_host: bool) -> Policy {
    let listeners = ["10.0.0.1:7091", "0.0.0.0:8500"].map(|address| address.parse().expect("an address"));
    Policy { single_host, listeners: listeners.to_vec() }
}

/// Returns `ok` or the name of the refusal.
fn verdict<T>(result: Result<T, Refusal>) -> String {
    result
        .map_or_else(|refusal| format!("{refusal:?}").replace(['(', ' '], "\n"), |_| "ok".into())
        .lines()
        .next()
        .expect("a name")
        .to_owned()
}

#[test]
fn check_must_name_the_host_or_the_address_of_the_registrant() {
    for (host, check, expected) in [
        ("10.0.0.5", http("GET http://10.0.0.5:9000/health", &[]), "ok"),
        ("10.0.0.5", tcp("[::ffff:10.0.0.5]:9000"), "ok"),
        ("fd00::5", http(" https://[fd00:0::5]", &[]), "ok"),
        ("Web.Example", http("head http://web.example./", &[]), "ok"),
        ("web.example", tcp("10.0.0.9:9000"), "ok"),
        ("10.0.0.5", tcp("10.0.0.6:9000"), "OtherHost"),
        ("web.example", http("GET http://web.example.org/", &[]), "OtherHost"),
        ("", tcp(":9000"), "OtherHost"),
        ("10.0.0.5", http("GET http://10.0.0.5@10.0.0.6/", &[]), "OtherHost"),
        ("10.0.0.5", http("GET http://user:p@ss^@10.0.0.5/", &[]), "ok"),
        ("10.0.0.5", tcp("user@10.0.0.5:9000"), "Malformed"),
        ("10.0.0.5", http("GET http://10.0.0.6#@10.0.0.5/", &[]), "OtherHost"),
        ("10.0.0.5", http("GET http://10.0.0.5:65616/", &[]), "Malformed"),
        ("10.0.0.5", http("GET http://10.0.0.5:0/", &[]), "Malformed"),
        ("10.0.0.5", http("GET ftp://10.0.0.5/", &[]), "Malformed"),
        ("10.0.0.5", tcp("10.0.0.5"), "Malformed"),
        ("10.0.0.5", http("CONNECT http://10.0.0.5/", &[]), "Malformed"),
        ("10.0.0.5", http("POST http://10.0.0.5/", &[]), "Method"),
        ("10.0.0.9", http("POST http://10.0.0.9/", &[]), "ok"),
        ("10.0.0.5", http("GET http://10.0.0.5/", &[("Content-Length", "5")]), "Header"),
        ("10.0.0.5", http("GET http://10.0.0.5/", &[("x", "a\r\nb: c")]), "Header"),
        ("10.0.0.1", tcp("10.0.0.1:7091"), "OwnPort"),
        ("10.0.0.1", tcp("10.0.0.1:9000"), "ok"),
        ("10.0.0.5", tcp("10.0.0.5:8500"), "ok"),
    ] {
        assert_eq!(
            verdict(policy(false).target(&spec(host, "10.0.0.9"), &check)),
            expected,
            "{host} {check:?}"
        );
    }
}

#[test]
fn special_addresses_are_refused_as_literals_and_behind_names() {
    let policy = policy(true);
    let by_name =
        policy.target(&spec("web.example", "127.0.0.1"), &tcp("web.example:80")).expect("permitted");
    let special = "169.254.169.254 169.254.0.1 100.100.100.200 168.63.129.16 192.0.0.192 0.0.0.0 0.1.2.3 224.0.0.1 \
                   255.255.255.255 :: fe80::1 ff02::1 fd00:ec2::254 fd20:ce::254 ::ffff:169.254.169.254 ::169.254.169.254 \
                   ::127.0.0.1 64:ff9b::a9fe:a9fe 64:ff9b::7f00:1 2002:a9fe:a9fe::1";
    let ordinary = "10.0.0.5 192.0.2.1 100.100.100.201 fd00::5 2001:db8::1 64:ff9b::c000:201 127.0.0.1 ::1";
    for (addresses, expected) in [(special, "Special"), (ordinary, "ok")] {
        for text in addresses.split(' ') {
            let ip: IpAddr = text.parse().expect("an address");
            let literal = policy.target(&spec(text, "127.0.0.1"), &tcp(&SocketAddr::new(ip, 80).to_string()));
            assert_eq!([verdict(literal), verdict(policy.permit(&by_name, ip))], [expected; 2], "{text}");
        }
    }
}

#[test]
fn loopback_needs_a_local_client_and_a_cluster_on_one_machine() {
    for host in ["127.0.0.1", "127.9.9.9", "[::1]", "[::ffff:127.0.0.1]", "localhost", "web.LOCALHOST."] {
        for (single_host, registrant, expected) in [
            (true, "127.0.0.1", "ok"),
            (true, "::1", "ok"),
            (true, "10.0.0.9", "Loopback"),
            (true, "node-7", "Loopback"),
            (false, "127.0.0.1", "Loopback"),
        ] {
            let target = policy(single_host).target(&spec(host, registrant), &tcp(&format!("{host}:9000")));
            assert_eq!(verdict(target), expected, "{host} from {registrant}");
        }
    }
    assert_eq!(
        verdict(policy(true).target(&spec("127.0.0.2", "127.0.0.1"), &tcp("127.0.0.2:8500"))),
        "OwnPort"
    );
}
