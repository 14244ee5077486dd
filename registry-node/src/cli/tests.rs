use expect_test::expect;

use super::*;

/// The defaults are documented in docs/reference/node-configuration.md and must not change by accident.
#[test]
fn default_flags_are_stable() {
    let config = Args::parse_from(["registry-node"]).check().expect("no flag is required");
    expect![[r#"
        Config {
            id: 1,
            name: "node-1",
            dir: "registry-data",
            log_store: None,
            rest: 127.0.0.1:8081,
            grpc: 127.0.0.1:9091,
            peer: 127.0.0.1:7091,
            peer_open_to: None,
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
            feature_level: 11,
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
                key_store_bytes_max: 67108864,
            },
            disk_free_min: 67108864,
            ballast: 16777216,
            tls: None,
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

fn config_of(flags: &[&str]) -> Result<String, String> {
    let args = Args::try_parse_from(["node"].iter().chain(flags)).map_err(|error| error.to_string())?;
    args.check().map(|config| format!("{config:?}")).map_err(|error| error.to_string())
}

#[test]
fn other_spellings_give_the_same_configuration() {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut pick = |choices: &[&'static str]| choices[rng.usize(..choices.len())];
    let plain = |origin: [&str; 2]| {
        let rest = ["--id", "2", "--rest", "127.0.0.1:81", "--advertise", "b", "--peer-override", "3=c:73"];
        config_of(&[&origin[..], &rest].concat()).expect("the plain spelling is valid")
    };
    let (listing, joining) = (plain(["--members", "1=a:71,2=[fd00::2]:72"]), plain(["--join", "a:71"]));
    for _ in 0..200 {
        let [a, b, c, rest] = [
            ["a:71", "A:71"],
            ["[fd00::2]:72", "[FD00::2]:72"],
            ["c:73", "C:73"],
            ["127.0.0.1:81", "LocalHost:81"],
        ]
        .map(|forms| {
            let scheme = pick(&["", " ", "http://", " HTTP://"]);
            [scheme, pick(&forms), pick(&["", "/", " ", "/\n"])].concat()
        });
        let (equals, comma, end) =
            (pick(&["=", " ="]), pick(&[",", ", ", ",\n", ",,"]), pick(&["", ",", ", "]));
        let members = format!("1{equals}{a}{comma}2{equals}{b}{end}");
        let (join, overrides) = (format!("{a}{end}"), format!("3{equals}{c}{end}"));
        let (id, advertise) = (pick(&["2", " 2", "2\n", "02"]), pick(&["b", " b ", "b/"]));
        for (flag, value, expected) in [("--members", &members, &listing), ("--join", &join, &joining)] {
            let flags = [
                flag,
                value,
                "--id",
                id,
                "--rest",
                &rest,
                "--advertise",
                advertise,
                "--peer-override",
                &overrides,
            ];
            assert_eq!(config_of(&flags).as_ref(), Ok(expected), "{flags:?}");
        }
    }
}

#[test]
fn errors_name_the_flag_and_the_fix() {
    let cases = [
        ("--heartbeat-ms", "1ms", "expected 10 to 600000 milliseconds"),
        ("--stall-timeout-ms", "5M", "write 5m for minutes"),
        ("--id", "node-1", "expected a positive integer"),
        ("--rest", "8081", "such as 10.0.0.1:8081"),
        ("--rest", "registry-1:8081", "set --advertise NAME"),
        ("--grpc", "https://10.0.0.1:9091", "without a scheme"),
        ("--join", "registry-1", "has no port: expected HOST:PEER_PORT"),
        ("--join", "a:7091,b:7091", "expected one address"),
        ("--join", "fd00::1:7091", "[fd00::2]:7091"),
        ("--join", "", "expected HOST:PEER_PORT"),
        ("--members", "1=a:7091 2=b:7091", "with commas"),
        ("--members", "a:7091", "expected ID=HOST:PORT"),
        ("--members", "1=:7091", "has no valid host"),
        ("--members", "1=a:70910", "has no valid port"),
        ("--members", " , ", "lists no node"),
        ("--peer-override", "2=a:7091/raft", "has no valid port"),
    ];
    for (flag, value, fix) in cases {
        let why = config_of(&[flag, value]).expect_err(value);
        assert!(why.contains(flag) && why.contains(fix), "{flag} {value:?}: {why}");
    }
}

#[test]
fn durations_and_sizes_may_have_a_unit() {
    let cases = [
        ("--election-max-ms", "1.5s", "1500"),
        ("--stall-timeout-ms", "5min", "300000"),
        ("--participant-lost-ms", "30 s", "30000"),
        ("--message-bytes-max", "64KiB", "65536"),
        ("--disk-free-min-mib", "1GiB", "1024"),
    ];
    for (flag, with_unit, count) in cases {
        assert_eq!(config_of(&[flag, with_unit]), Ok(config_of(&[flag, count]).expect(count)), "{flag}");
    }
}
