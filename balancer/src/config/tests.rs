use expect_test::{Expect, expect};

use super::*;

fn resolved(text: &str) -> Result<Config, Error> {
    resolve(Flags::default(), parse("config.yaml", text)?)
}

fn refused(text: &str, want: Expect) {
    want.assert_eq(&resolved(text).expect_err("the configuration is invalid").to_string());
}

#[test]
fn legacy_file_is_accepted() {
    let config = resolved(
        "
port: 8080
strategy: least_connections
serviceRegistryURL: http://localhost:8081/api/v1/services
serviceRegistryType: HTTP
healthCheckInterval: 1m30s
backendHealthPath: /actuator/health
healthCheckTimeout: 300ms
",
    )
    .expect("the configuration is valid");
    assert_eq!(config.listeners[0].address.to_string(), "0.0.0.0:8080");
    assert_eq!(config.load_balancing.strategy, Strategy::LeastConnections);
    assert_eq!(config.registry, ["http://localhost:8081"]);
    assert_eq!(config.health.interval, Duration::from_secs(90));
    assert_eq!(config.health.health_path, "/actuator/health");
    assert_eq!(config.probe_timeout, Duration::from_millis(300));
}

#[test]
fn empty_file_is_refused() {
    for text in ["", "\n# only a comment\n", "---\n", "{}"] {
        refused(
            text,
            expect![
                "config.yaml: the file has no settings; restore it, or start the balancer without a file"
            ],
        );
    }
}

#[test]
fn defaults_are_those_that_init_has_written() {
    let effective = |text| {
        let Config { load_balancing, routes, .. } = resolved(text).expect("the configuration is valid");
        format!("{load_balancing:?} {:?}", (routes.reconnect_after(), routes.keep_expired(), routes.entry()))
    };
    assert_eq!(effective("port: 8080"), effective(flux_config::BALANCER_DEFAULTS));
}

#[test]
fn listener_beyond_loopback_does_not_trust_every_peer() {
    refused(
        "listeners: [{address: '10.0.0.1:80', proxyProtocol: true}]",
        expect![
            "listeners: 10.0.0.1:80: proxyProtocol would let any client choose its own address; list the load balancer's addresses in proxyProtocolFrom"
        ],
    );
    let config = resolved("listeners: [{address: '10.0.0.1:7090', internal: true}]")
        .expect("the configuration is valid");
    let Some(listeners::TrustedPeers::Only(ranges)) = &config.listeners[0].internal else {
        panic!("it admits all")
    };
    let admits = |peer: &str| ranges.iter().any(|range| range.contains(peer.parse().expect("an address")));
    assert_eq!(["172.17.0.2", "100.64.0.9", "203.0.113.1"].map(admits), [true, true, false]);
}

#[test]
fn file_without_choices_gives_defaults() {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    for text in ["name: a", "port: 8080"] {
        let config = resolved(text).expect("the configuration is valid");
        assert_eq!(
            (config.listeners[0].address.port(), config.load_balancing.strategy),
            (8080, Strategy::Adaptive)
        );
        assert_eq!(config.probe_statuses, [200]);
        assert_eq!(config.workers, cores.max(2));
    }
}

#[test]
fn registry_url_accepts_string_list_and_commas() {
    let urls = |text: &str| resolved(text).expect("the configuration is valid").registry;
    assert_eq!(
        urls("serviceRegistryURL: localhost:9091\nserviceRegistryType: grpc"),
        ["http://localhost:9091"]
    );
    let two = ["http://a:1", "http://b:2"];
    assert_eq!(urls("serviceRegistryURL: http://a:1, http://b:2/"), two);
    assert_eq!(urls("serviceRegistryURL: [\"http://a:1\", \"b:2\"]"), two);
    assert_eq!(urls("serviceRegistryURL:\n  - a:1\n  - http://b:2"), two);
}

#[test]
fn flags_override_the_file() {
    let file =
        parse("f", "port: 1\nstrategy: sticky_sessions\nname: file").expect("the configuration is valid");
    let flags = Flags { port: Some(2), registry: Some(vec!["x:1".into()]), ..Flags::default() };
    let config = resolve(flags, file).expect("the configuration is valid");
    assert_eq!(
        (config.listeners[0].address.port(), config.load_balancing.strategy),
        (2, Strategy::StickySessions)
    );
    assert_eq!((config.name.as_str(), config.registry[0].as_str()), ("file", "http://x:1"));
}

#[test]
fn errors_name_problem_and_position() {
    refused(
        "port: 8080\nstratgy: round_robin\n",
        expect![[r#"config.yaml:2:1: unknown key "stratgy", did you mean "strategy"?"#]],
    );
    refused(
        "port: 8080\nbanana: 1\n",
        expect![[
            r#"config.yaml:2:1: unknown key "banana"; expected one of port, strategy, serviceRegistryURL, serviceRegistryType, healthCheckInterval, backendHealthPath, healthCheckTimeout, host, listeners, acme, admin, metrics, name, workers, ioUring, stateDir, healthCheckRise, healthCheckFall, healthyStatuses, headerTimeout, keepAliveTimeout, connectTimeout, responseTimeout, bodyIdleTimeout, tunnelIdleTimeout, upstreamIdleTimeout, reconnectAfter, maxHeaderBytes, maxHeaders, maxConcurrentStreams, upgradeTimeout, drainGrace, maxConnections, accessLog, healthCheckType, hashOn, hashBalanceFactor, stickySecret, stickyWhileDraining, stickyDrainIdleTimeout, nameServers, zone, zoneHealthyMin, slowStart, keepExpired, readinessUrl, floatingAddress, outlierDetection, maxRequestsPerEndpoint, queue, tracing, trustedProxies, clientIpHeader, via, debugHeaders, serverTiming, protocols, routes, registryRoutes, tagRoutes, logFormat, adminTokenFile, registryToken, registryTokenFile, registryCaFile, registryCertFile, registryKeyFile, upstreamNetworks, upstreamTls, policies, maxBodyBytes, requestBuffering, compress, errorPages"#
        ]],
    );
    refused(
        "strategy: roundrobin\n",
        expect![[r#"config.yaml:1:11: strategy: unknown value "roundrobin", did you mean "round_robin"?"#]],
    );
    refused(
        "port: 99999\n",
        expect![[r#"config.yaml:1:7: port: expected an integer from 0 to 65535, not "99999""#]],
    );
    refused(
        "healthCheckInterval: 5\n",
        expect![[
            r#"config.yaml:1:22: healthCheckInterval: duration "5" has no unit; write it like 5s or 5ms"#
        ]],
    );
    refused("healthCheckInterval: 0s\n", expect!["healthCheckInterval must be longer than 0"]);
    refused(
        "serviceRegistryType: soap\n",
        expect![[r#"config.yaml:1:22: serviceRegistryType must be http or grpc, not "soap""#]],
    );
    refused(
        "serviceRegistryURL: ftp://x\n",
        expect![[r#"serviceRegistryURL: "ftp://x" is not a registry URL; write http://host:port"#]],
    );
    refused("serviceRegistryURL: []\n", expect!["serviceRegistryURL is empty; write http://host:port"]);
    refused(
        "listeners: [{address: 127.0.0.1, tls: {certificates: []}}]\n",
        expect![[
            r#"config.yaml:1:23: listeners.address: expected an IP address with a port, such as 127.0.0.1:8060, not "127.0.0.1""#
        ]],
    );
    refused(
        "listeners:\n- address: 127.0.0.1:1\n  tls: {certificate: a}\n",
        expect![[r#"config.yaml:3:9: unknown key "certificate", did you mean "certificates"?"#]],
    );
    refused(
        "listeners: [{address: '127.0.0.1:1', tls: {certificates: []}}]\n",
        expect![
            "listeners: 127.0.0.1:1: tls needs at least one entry in certificates, with cert and key, or auto: true"
        ],
    );
    refused(
        "listeners: [{address: '127.0.0.1:1'}, {address: '127.0.0.1:1'}]\n",
        expect!["listeners: 127.0.0.1:1 is listed twice; remove one entry"],
    );
    refused(
        "port: 1\nlisteners: [{address: '127.0.0.1:1'}]\n",
        expect!["listeners cannot be combined with port or host; remove one of them"],
    );
    refused(
        "listeners: [{address: '127.0.0.1:1', proxyProtocolFrom: [10.0.0.1]}]\n",
        expect!["listeners: 127.0.0.1:1: proxyProtocolFrom requires proxyProtocol: true"],
    );
    refused(
        "floatingAddress: 192.0.2.1\nlisteners: [{address: '127.0.0.1:1', proxyProtocol: true}]\n",
        expect![
            "listeners: 127.0.0.1:1: proxyProtocol cannot be combined with floatingAddress, whose checks use this listener; remove proxyProtocol, or first run `registryctl hosts float --remove`"
        ],
    );
    refused(
        "port: 1\nstreamDrainTimeout: 10s\n",
        expect![
            "config.yaml:2:1: streamDrainTimeout has been removed; replace it with reconnectAfter, which leaves gRPC calls and busy TCP connections their service's --deadline"
        ],
    );
    refused("healthyStatuses: [700]\n", expect!["healthyStatuses must be from 100 to 599, not 700"]);
    refused(
        "port: [\n",
        expect![[
            r#"config.yaml:1:7: invalid YAML in "port: [": a [ is not closed; close it, or put the value in quotes"#
        ]],
    );
}

#[test]
fn load_balancing_keys_are_applied() {
    let config = resolved(
        "
healthCheckType: GRPC
healthyStatuses: [204, 503]
healthCheckRise: 4
healthCheckFall: 5
strategy: consistent_hash
hashOn: header:X-Cart
hashBalanceFactor: 125
stickySecret: [\"0123456789abcdef\", \"fedcba9876543210\"]
zone: a
zoneHealthyMin: 50
slowStart: 30s
maxRequestsPerEndpoint: 8
queue: {size: 20, timeout: 300ms}
outlierDetection:
  window: 30s
  failures: 0
  failureShare: 20
  consecutiveFailures: 7
  gatewayErrors: true
  baseEjection: 10s
  maxEjection: 5m
  maxEjected: 30
  panicThreshold: 40
",
    )
    .expect("the configuration is valid");
    assert_eq!(config.probe_method, Probe::Grpc);
    assert_eq!(config.probe_statuses, [204, 503]);
    let load_balancing = &config.load_balancing;
    assert_eq!(load_balancing.hash_on, picker::HashOn::Header("x-cart".into()));
    assert_eq!(
        (load_balancing.balance_percent(), load_balancing.requests_max, load_balancing.queue.size),
        (125, 8, 20)
    );
    assert!(load_balancing.signer.is_some() && config.limits.gateway_failures);
    let (health, outlier) = (&config.health, &config.health.outlier);
    assert_eq!((health.rise, health.fall), (4, 5));
    assert_eq!((health.slow_start, outlier.window), (Duration::from_secs(30), Duration::from_secs(30)));
    assert_eq!((outlier.failures_min, outlier.consecutive_max), (None, Some(7)));
    assert_eq!(outlier.share_min_percent, 20);
    assert_eq!((outlier.base, outlier.max), (Duration::from_secs(10), Duration::from_secs(300)));
    assert_eq!((outlier.ejected_max_percent, health.rules.panic_percent), (30, 40));
    assert_eq!(health.rules.zones.as_ref().map(|z| (&*z.own, z.healthy_min_percent)), Some(("a", 50)));
}

#[test]
fn protocols_are_set_per_service() {
    let config =
        resolved("protocols: {cart: gRPC, old: http1, '*': h2c}\n").expect("the configuration is valid");
    let protocol = ["cart", "old", "new"].map(|service| config.routes.protocol(service).name());
    assert_eq!(protocol, ["grpc", "http1", "h2c"]);
    let summary = config.to_string();
    assert!(summary.contains("\nprotocol  *: h2c\nprotocol  cart: grpc\nprotocol  old: http1"), "{summary}");
    refused(
        "protocols: {cart: http2}\n",
        expect![[r#"config.yaml:1:19: protocols.cart: protocol must be http1, h2c or grpc, not "http2""#]],
    );
}

#[test]
fn tracing_endpoint_may_include_the_path() {
    for endpoint in ["http://c:4318", "http://c:4318/", "http://c:4318/v1/traces"] {
        let config =
            resolved(&format!("tracing: {{endpoint: '{endpoint}'}}\n")).expect("the configuration is valid");
        let to = config.tracing.map(|tracing| tracing.endpoint.to_string());
        assert_eq!(to.as_deref(), Some("http://c:4318/v1/traces"));
    }
}

#[test]
fn invalid_load_balancing_keys_are_rejected() {
    refused(
        "hashOn: x-cart\n",
        expect![[r#"config.yaml:1:9: hashOn must be clientIp, header:NAME or cookie:NAME, not "x-cart""#]],
    );
    refused(
        "healthCheckType: icmp\n",
        expect![[r#"config.yaml:1:18: healthCheckType must be http, tcp or grpc, not "icmp""#]],
    );
    refused(
        "hashBalanceFactor: 80\n",
        expect!["hashBalanceFactor, unless it is 0, must be from 101 to 1000, not 80"],
    );
    refused(
        "stickySecret: short\n",
        expect!["stickySecret: a secret needs at least 16 bytes, not 5; try: openssl rand -hex 32"],
    );
    refused(
        "outlierDetection: {panic: 5}\n",
        expect![[
            r#"config.yaml:1:20: unknown key "panic"; expected one of enabled, window, failures, failureShare, consecutiveFailures, gatewayErrors, baseEjection, maxEjection, maxEjected, panicThreshold"#
        ]],
    );
    refused(
        "outlierDetection: {window: 90s}\n",
        expect!["outlierDetection.window must be whole seconds from 1s to 60s"],
    );
}

#[test]
fn flags_parse() {
    let args = <Args as clap::Parser>::try_parse_from([
        "balancer",
        "--port",
        "8070",
        "--registry",
        "http://a:1,http://b:2",
        "--strategy",
        "least_connections",
    ])
    .expect("the flags are valid");
    assert_eq!(args.flags.registry.as_deref().map(<[String]>::len), Some(2));
    <Args as clap::CommandFactory>::command().debug_assert();
}
