use expect_test::expect;

use super::*;

/// The defaults are documented in docs/configuration.md and must not change by accident.
#[test]
fn default_flags_are_stable() {
    let config = Args::parse_from(["registry-node"]).check().expect("no flag is required");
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
            feature_level: 1,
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
                instance_metrics: true,
                deploy_waits_max: 4096,
                participant_lost_after: 15s,
            },
            disk_free_min: 67108864,
            ballast: 16777216,
        }"#]]
    .assert_eq(&format!("{config:#?}"));
}

/// Member names and addresses are stored in every node's log, so they are validated.
#[test]
fn invalid_name_or_advertise_is_rejected() {
    let long = "x".repeat(300);
    let cases: [(&str, &str, &str); 7] = [
        ("--name", &long, "--name has 300 bytes"),
        ("--advertise", &long, "--advertise has"),
        ("--advertise", "two words", "--advertise contains white space"),
        ("--advertise", "", "--advertise has no host"),
        ("--advertise", "registry-1:8081", "--advertise must be a host without a scheme or port"),
        ("--advertise", "http://registry-1", "--advertise must be a host without a scheme or port"),
        ("--advertise", "fe80::1%eth0", "--advertise must be a host without a scheme or port"),
    ];
    for (flag, value, expected) in cases {
        let args = Args::try_parse_from(["node", flag, value]).expect("the flag exists");
        let why = args.check().expect_err(expected).to_string();
        assert!(why.contains(expected), "{why}");
    }
}

/// Advertised addresses are URLs, so an IPv6 address needs brackets.
#[test]
fn advertised_addresses_are_urls() {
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

/// Timeouts derived from the timers must not overflow.
#[test]
fn oversized_timers_are_rejected() {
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
