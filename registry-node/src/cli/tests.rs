use expect_test::expect;

use super::*;

/// README.md and operators count on these, and each bounds something: none changes by accident.
#[test]
fn what_a_node_does_that_is_told_nothing() {
    let config = Args::parse_from(["registry-node"]).check().expect("it needs no flags");
    expect![[r#"
        Config {
            id: 1,
            name: "node-1",
            dir: "registry-data",
            rest: 127.0.0.1:8081,
            grpc: 127.0.0.1:9091,
            peer: 127.0.0.1:7091,
            advertise: Advertise {
                rest: "http://127.0.0.1:8081",
                grpc: "http://127.0.0.1:9091",
                peer: "http://127.0.0.1:7091",
            },
            origin: Bootstrap(
                {
                    1: "127.0.0.1:7091",
                },
            ),
            peer_override: {},
            timers: Timers {
                heartbeat: 100ms,
                election_min: 300ms,
                election_max: 600ms,
            },
            snapshot_every: 10000,
            log_keep: 1000,
            feature_level: 0,
            limits: Limits {
                ttl_min: 3s,
                ttl_max: 3600s,
                ttl_default: 30s,
                record_bytes_max: 16384,
                metadata_keys_max: 64,
                message_bytes_max: 1048576,
                head_bytes_max: 65536,
                watchers_max: 20000,
                watchers_per_client_max: 10000,
                calls_in_flight_max: 4096,
                connections_max: 8192,
                peer_connections_max: 256,
                streams_per_connection_max: 1024,
                head_timeout: 10s,
                body_timeout: 10s,
                stall_timeout: 60s,
                call_timeout: 4s,
            },
            disk_free_min: 67108864,
            ballast: 16777216,
        }"#]]
    .assert_eq(&format!("{config:#?}"));
}

/// The log of every node has to hold where all members are.
#[test]
fn what_no_member_can_be_is_refused() {
    let long = "x".repeat(300);
    let cases: [(&str, &str, &str); 7] = [
        ("--name", &long, "--name has 300 bytes"),
        ("--advertise", &long, "--advertise has"),
        ("--advertise", "two words", "--advertise contains white space"),
        ("--advertise", "", "--advertise names no host"),
        ("--advertise", "registry-1:8081", "--advertise is more than a host"),
        ("--advertise", "http://registry-1", "--advertise is more than a host"),
        ("--advertise", "fe80::1%eth0", "--advertise is more than a host"),
    ];
    for (flag, value, expected) in cases {
        let args = Args::try_parse_from(["node", flag, value]).expect("a flag of ours");
        let why = args.check().expect_err(expected).to_string();
        assert!(why.contains(expected), "{why}");
    }
}

/// What others are told is where they connect: an address of IPv6 stands in brackets there.
#[test]
fn a_node_is_advertised_by_urls() {
    let cases = [
        ("registry-1", "http://registry-1:8081"),
        ("10.0.0.1", "http://10.0.0.1:8081"),
        ("fd00::1", "http://[fd00::1]:8081"),
        ("[fd00::1]", "http://[fd00::1]:8081"),
    ];
    for (host, expected) in cases {
        let config = Args::parse_from(["node", "--advertise", host]).check().expect(host);
        assert_eq!(config.advertise.rest, expected);
    }
}

/// What is counted from them must not exceed what a number holds.
#[test]
fn clocks_without_measure_are_refused() {
    let most = u64::MAX.to_string();
    for flag in ["--heartbeat-ms", "--election-min-ms", "--election-max-ms"] {
        assert!(Args::try_parse_from(["node", flag, &most]).is_err(), "{flag}");
    }
}

/// The simulation and the tests of `registry-core` start from `Config::default`.
#[test]
fn default_config_matches_default_flags() {
    let config = Args::parse_from(["registry-node"]).check().expect("no flag is required");
    assert_eq!(format!("{config:#?}"), format!("{:#?}", Config::default()));
}
