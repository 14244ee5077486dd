//! Tests of input that is easy to misread, and of the messages for common mistakes.

use expect_test::{Expect, expect};

use super::*;

fn resolved(text: &str) -> Result<Config, Error> {
    resolve(Flags::default(), parse("c.yaml", text)?)
}

/// Compares the error, or else the warnings, of each text.
fn outcomes(texts: &[&str], want: Expect) {
    let outcome = |text: &&str| match resolved(text) {
        Ok(config) => format!("ok: {}\n", config.warnings.join(" | ")).replace(": \n", "\n"),
        Err(error) => format!("{error}\n"),
    };
    want.assert_eq(&texts.iter().map(outcome).collect::<String>());
}

#[test]
fn blank_key_that_would_lift_a_restriction_is_an_error() {
    let top = ["host", "listeners", "routes", "stickySecret", "maxConnections", "maxRequestsPerEndpoint"];
    let listener =
        ["tls", "proxyProtocol", "proxyProtocolFrom", "tls: { certificates: { cert: a, key: b }, minVersion"];
    let route = [
        "match",
        "match: { host",
        "match: { path",
        "match: { method",
        "match: { headers",
        "match: { headers: { x-key",
        "match: { query: { key: { exact",
        "version",
        "rateLimit",
        "rateLimit: { requests: 1, per",
        "upgrades",
        "retry: { on",
        "requestHeaders: { remove",
        "responseHeaders: { remove",
        "timeouts: { total",
        "mirror: { service: b, percent",
    ];
    let cases = (top.iter().map(|keys| format!("{{ {keys}")))
        .chain(listener.iter().map(|keys| format!("{{ listeners: {{ address: '127.0.0.1:1', {keys}")))
        .chain(route.iter().map(|keys| format!("{{ routes: {{ service: a, {keys}")));
    for start in cases {
        for blank in ["", "~", "null"] {
            let text = format!(
                "{start}: {blank} {}",
                "}".repeat(start.matches('{').count() - start.matches('}').count())
            );
            let (error, key) =
                (resolved(&text).expect_err(&text).to_string(), start.rsplit(' ').next().unwrap());
            assert!(error.contains(&format!("{key} has no value")), "{text}: {error}");
        }
    }
}

#[test]
fn blank_key_that_lifts_no_restriction_is_a_warning() {
    for text in [
        "routes: { service: a, requestHeaders: ~ }",
        "routes: { service: a, responseHeaders: { set: ~, add: ~, remove: server } }",
        "routes: { service: a, retry: ~ }",
        "routes: { service: ~, respond: { status: 204 } }",
        "routes: { service: a, split: ~, redirect: ~, respond: ~ }",
        "routes: { redirect: { scheme: https, host: ~ } }",
        "listeners:\nport: 8085\n",
        "host: 127.0.0.1\nlisteners:\n",
    ] {
        let warnings = resolved(text).expect(text).warnings;
        assert!(warnings.iter().any(|warning| warning.contains("has no value")), "{text}: {warnings:?}");
    }
    for text in ["listeners:\nport:\n", "routes: { name: a, respond: ~ }"] {
        assert!(resolved(text).is_err(), "{text}");
    }
}

#[test]
fn suspicious_values_cause_warnings() {
    outcomes(
        &[
            "# nothing\n---\n",
            "backendHealthPath:\ntracing:\n",
            "routes: []",
            "zone: ${ZONE}",
            "stickySecret: $(STICKY_SECRET_VALUE)",
            "listeners: { address: '127.0.0.1:1', proxyProtocol: true, proxyProtocolFrom: [] }",
            "routes: { service: a, match: { path: /api/* } }",
            "routes: { service: a, match: { path: /** } }",
            "routes: { service: a, match: { path: '/users/{id}/*.png' } }",
            "routes: { service: a, match: { path: { exact: '/users/:id' } } }",
            "routes: { service: a, match: { path: '/v[0-9]+/.*' } }",
            "routes: { service: a, match: { path: { regex: /api/* } } }",
            "routes: { service: a, match: { host: .example.com, method: '*' } }",
            "routes: { service: a, match: { headers: { a: '*', b: 'Bearer *', accept: '*/*' } } }",
            "routes: { service: pay-*, version: 1.*, requestHeaders: { remove: x-internal-* } }",
            "routes: { match: { path: '/v1/books:list' }, respond: { status: 200, body: '`${a}`' } }",
        ],
        expect![[r#"
            c.yaml: the file has no settings; restore it, or start the balancer without a file
            ok: c.yaml:1:1: backendHealthPath has no value, so its default applies | c.yaml:2:1: tracing has no value, so its default applies
            ok: routes is empty, so every request gets 404
            ok: c.yaml:1:7: zone: ${...} is used as written; environment variables are expanded only in stickySecret, registryToken and tracing.headers
            ok: stickySecret looks like a placeholder, but is used as written; write ${NAME} for a variable
            ok: listeners: 127.0.0.1:1: proxyProtocolFrom is empty, so every connection is closed
            ok: c.yaml:1:38: path "/api/*" is matched literally; write path: /api, a prefix that matches everything below it
            ok: c.yaml:1:38: path "/**" is matched literally; write path: /, a prefix that matches everything below it
            ok: c.yaml:1:38: path "/users/{id}/*.png" is matched literally; write path: { regex: '/users/[^/]+/[^/]*\.png' }
            ok: c.yaml:1:38: path "/users/:id" is matched literally; write path: { regex: '/users/[^/]+' }
            ok: c.yaml:1:38: path "/v[0-9]+/.*" is matched literally; write path: { regex: '/v[0-9]+/.*' }
            ok: c.yaml:1:38: regex "/api/*": /* matches only slashes; write /.* for any text
            ok: c.yaml:1:38: host ".example.com" matches nothing; write "*.example.com" for its subdomains | c.yaml:1:60: method "*" is matched literally; write a list such as [GET, POST], or omit the key
            ok: c.yaml:1:41: a: "*" is matched literally; write { present: true } for any value | c.yaml:1:41: b: "Bearer *" is matched literally; write { regex: 'Bearer .*' }
            ok: c.yaml:1:20: service "pay-*" is one literal name; use split for several services | c.yaml:1:36: version "1.*" is matched literally; omit it to match any version | c.yaml:1:67: remove: "x-internal-*" is one literal header name; list each header
            ok
        "#]],
    );
}

#[test]
fn common_mistakes_are_explained() {
    outcomes(
        &[
            "port:8085",
            "port:8085\nname: a\n",
            "name: a\nport:8085\n\n# comment\nzone: b\n",
            "name: a\nport=8085\n",
            "routes:\n- service:a\n",
            "routes:\n-service: a\n",
            "routes: [{service:a}]",
            "routes:\n- service: a\n  match:\n    path:/a\n",
            "routes:\n- service: *\n",
            "routes:\n- service: a\n  match: { host: *.example.com }\n",
            "routes:\n- split: [{service: a, weight: 90%}]\n",
            "routes:\n- split: [{service: a, weight: 0.5}]\n",
            "routes:\n- service: a\n  mirror: { service: b, percent: 5% }\n",
            "routes:\n\t- service: a\n",
            "routes:\n  - service: a\n   name: b\n",
            "routes:\n- service: a\n  match: { path: { regex: \"/\\d+\" } }\n",
            "routes:\n- service: a\n  match: { path: /users/{id} }\n",
            "routes:\n- service: a\n  service: b\n",
            "routes:\n- service: a\n-\n",
            "routes:\n- service: a\n  rateLimit: 100\n",
            "listeners:\n- address: [::]:8080\n",
            "listeners:\n- address: 127.0.0.1:1\n  tls: true\n",
            "admin: localhost:8060",
            "name: 'a\nport: 1\n",
            "name: {{ .Values.name }}",
            "name: @home",
            "name: a: b",
            "name: !env NAME",
            "name: ''",
            "port: ${PORT}",
            "port: 010",
            "ioUring: maybe",
            "hashOn:\n  header: x\n",
            "healthyStatuses: 200, 204",
            "drainGrace: 30",
            "port: 1\n---\nport: 2\n",
            "- port: 1\n",
            "stickySecret: *0123456789abcdef",
            "stickySecret:0123456789abcdef",
            "stickySecret: ${BALANCER_TEST_UNSET}",
        ],
        expect![[r#"
            c.yaml:1:1: expected a block of keys, not "port:8085"; a key must be followed by a colon and a space; write "port: 8085"
            c.yaml:1:1: a key must be followed by a colon and a space; write "port: 8085"
            c.yaml:2:1: a key must be followed by a colon and a space; write "port: 8085"
            c.yaml:2:1: a key must be followed by a colon and a space; write "port: 8085"
            c.yaml:2:3: routes: expected a block of keys, not "service:a"; a key must be followed by a colon and a space; write "service: a"
            c.yaml:2:1: a list entry needs a space after the dash; write "- service"
            c.yaml:1:11: a key must be followed by a colon and a space; write "service: a"
            c.yaml:4:5: routes.match: expected a block of keys, not "path:/a"; a key must be followed by a colon and a space; write "path: /a"
            c.yaml:2:12: invalid YAML in "- service: *": YAML reads * and & as the start of an alias or anchor; use quotes, as in service: "*", or define the anchor first
            c.yaml:3:18: invalid YAML in "match: { host: *.example.com }": YAML reads * and & as the start of an alias or anchor; use quotes, as in host: "*.example.com", or define the anchor first
            c.yaml:2:32: routes.split.weight: expected an integer from 0 to 4294967295, not "90%"; write it without the percent sign
            c.yaml:2:32: routes.split.weight: expected an integer from 0 to 4294967295, not "0.5"
            c.yaml:3:34: routes.mirror.percent: expected a number such as 5 or 0.25, without a unit or percent sign, not "5%"
            c.yaml:2:2: invalid YAML in "- service: a": YAML does not allow tabs for indentation; use spaces
            c.yaml:3:4: invalid YAML in "name: b": check the indentation: the keys of a block must start in the same column, and each must be followed by a colon and a space
            c.yaml:3:27: invalid YAML in "match: { path: { regex: \"/\\d+\" } }": a backslash starts an escape in double quotes; use single quotes, as in '\d+'
            c.yaml:3:25: invalid YAML in "match: { path: /users/{id} }": a comma or bracket is missing or misplaced; inside { } and [ ], put values that contain commas or brackets in quotes
            c.yaml:3:3: duplicate key "service"; remove one, or add the - that starts a new list entry
            c.yaml:3:2: routes has no value; give it one, indent the lines that belong to it, or remove it
            c.yaml:3:14: routes.rateLimit: expected a block of keys, not "100"
            c.yaml:2:16: invalid YAML in "- address: [::]:8080": an IPv6 address in brackets needs quotes, as in "[::]:8080"
            c.yaml:3:8: listeners.tls: expected a block of keys, not "true"
            c.yaml:1:8: admin: expected an IP address with a port, such as 127.0.0.1:8060, not "localhost:8060"
            c.yaml:1:7: invalid YAML in "name: 'a": a quote on this line or above is not closed
            c.yaml:1:8: a key must be a name; put a value that starts with { or [ in quotes, and replace any template placeholder
            c.yaml:1:7: invalid YAML in "name: @home": a value that starts with @ needs quotes
            c.yaml:1:8: invalid YAML in "name: a: b": put each key on its own line, and put a value that contains ": " in quotes
            c.yaml:1:12: the tag "!env" is not supported; put a value that starts with ! in quotes
            name: the client name must be 1 to 200 bytes long
            c.yaml:1:7: port: expected an integer from 0 to 65535, not "${PORT}"; environment variables are expanded only in stickySecret, registryToken and tracing.headers
            c.yaml:1:7: port: expected an integer from 0 to 65535, not "010"; write it without a leading zero
            c.yaml:1:10: ioUring: expected true or false, not "maybe"
            c.yaml:2:11: hashOn must be clientIp, header:NAME or cookie:NAME, with no space after the colon
            c.yaml:1:18: healthyStatuses: expected an integer from 0 to 65535, not "200, 204"
            c.yaml:1:13: drainGrace: duration "30" has no unit; write it like 30s or 30ms
            c.yaml:3:1: a second YAML document starts here; remove the --- or ... line above
            c.yaml:1:1: expected a block of keys, not a list
            c.yaml:1:15: invalid YAML near a secret; check the indentation, and put the secret in single quotes
            c.yaml:1:1: a key must be followed by a colon and a space; write "stickySecret: VALUE"
            stickySecret: the environment variable BALANCER_TEST_UNSET is unset or empty; set it
        "#]],
    );
}

#[test]
fn text_is_read_as_written() {
    for text in ["1.10", "007", "no", "On", "True", "0x1F", "1e3", "1_000", "2026-01-02", "12:30"] {
        let file = format!(
            "routes: {{ name: r, service: a, version: {text}, match: {{ headers: {{ x: {text} }} }} }}"
        );
        assert_eq!(resolved(&file).unwrap().route_lines, [format!("r: x={text} -> a {text}, adaptive")]);
    }
}

#[test]
fn one_value_is_accepted_for_every_list() {
    let file = "healthyStatuses: <200>
listeners: <{ address: '127.0.0.1:1', proxyProtocol: true, proxyProtocolFrom: <10.0.0.1>,
  tls: { certificates: <{ cert: a, key: b }> } }>
routes: <{ split: <{ service: a }>, retry: { on: <connect> } }>";
    let read = |text: String| format!("{:?}", parse("c.yaml", &text).unwrap());
    assert_eq!(read(file.replace(['<', '>'], "")), read(file.replace('<', "[").replace('>', "]")));
}

#[test]
fn aliases_are_limited_only_by_their_expanded_size() {
    let route = |n| format!("- {{ <<: *first, match: {{ path: /{n} }} }}\n");
    let file = format!(
        "routes:\n- &first {{ service: a, match: {{ path: / }} }}\n{}",
        (0..500).map(route).collect::<String>()
    );
    assert_eq!(resolved(&file).unwrap().route_lines[500], "/499: /499 -> a, adaptive");
    let level = |n: usize| format!("a{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(10));
    let error = resolved(&format!("a0: &a0 x\n{}", (1..12).map(level).collect::<String>())).unwrap_err();
    assert!(error.to_string().contains("more than 500000 keys and values"), "{error}");
    let error = resolved(&"- ".repeat(10_000)).unwrap_err();
    assert!(error.to_string().contains("nested"), "{error}");
}

#[test]
fn blank_and_nan_are_refused_where_a_value_is_needed() {
    for (text, expected) in [
        ("routes:\n- service: a\n  requestHeaders: { set: { x: null } }", ":3:31: this key has no value"),
        ("tracing: { endpoint: 'http://a', sampleRatio: .nan }", "must be from 0 to 1, not NaN"),
    ] {
        let error = resolved(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn errors_are_one_short_line() {
    let long = "word ".repeat(5000);
    for text in [
        long.clone(),
        format!("port: {long}"),
        format!("name: '{long}"),
        format!("drainGrace: {}", "9".repeat(5000)),
        format!("serviceRegistryURL: {long}"),
        format!("routes: {{ service: a, match: {{ path: \"{long}\\n\" }} }}"),
    ] {
        let error = resolved(&text).unwrap_err().to_string();
        assert!(error.len() < 600 && !error.contains('\n'), "{error}");
    }
}

#[test]
fn regex_classes_can_be_repeated_and_keep_their_meaning() {
    let matches =
        |pattern, input: &str| route::pattern::Pattern::new(pattern).unwrap().is_match(input.as_bytes());
    assert!(matches(r"/users/\w{1,255}", "/users/a_1") && !matches(r"/users/\w{1,255}", "/users/a-1"));
    assert!(matches(r"\w+", "café") && matches(r".{4}", "café") && matches(r"\p{L}{1,32}", "café"));
    assert!(matches(r"\w{1,64}=.*", "a=é") && !matches(r"\w+", "a é"));
}

#[test]
fn access_log_words_are_not_file_names() {
    let sink = |text| resolved(&format!("accessLog: {text}")).unwrap().access_log;
    assert_eq!(["false", "off", "OFF", "no", "none"].map(sink), [const { None }; 5]);
    assert_eq!(["true", "on", "Stdout", "'-'"].map(sink), [const { Some(Sink::Stdout) }; 4]);
    assert_eq!(["stderr", "./false"].map(sink), [Some(Sink::Stderr), Some(Sink::File("./false".into()))]);
}

#[test]
fn secrets_expand_variables() {
    let expand = |text| {
        secret::expand(text, |name| {
            [("A", "x${B}"), ("E", "")].iter().find(|v| v.0 == name).map(|v| v.1.into())
        })
    };
    assert_eq!(expand("1${A}2$${A}$3${").unwrap(), "1x${B}2${A}$3${");
    assert!(["${B}", "${E}", "${A:-default}", "${}"].map(expand).iter().all(Result::is_err));
}

#[test]
fn grpc_targets_are_accepted_as_registry_urls() {
    for (target, url) in [
        ("dns:///host:9091", "http://host:9091"),
        ("dns:host:9091", "http://host:9091"),
        ("dns://10.0.0.2:53/host:9091", "http://host:9091"),
        ("dns:///host", "http://host:443"),
        ("dns:///[::1]:9091", "http://[::1]:9091"),
        ("passthrough:///host:9091", "http://host:9091"),
        (":9091", "http://localhost:9091"),
        ("dns:9091", "http://dns:9091"),
        ("HTTP://host", "http://host"),
        ("HTTPS://host:1/", "https://host:1"),
        ("host:8081/api/v1/services", "http://host:8081"),
    ] {
        assert_eq!(resolved(&format!("serviceRegistryURL: '{target}'")).unwrap().registry, [url]);
    }
    for (target, cause) in [
        ("https:a", "not a registry URL"),
        ("unix:///run/a", "Unix"),
        ("a:99999", "port"),
        ("dns://a:1", "slashes"),
    ] {
        let error = resolved(&format!("serviceRegistryURL: '{target}'")).unwrap_err().to_string();
        assert!(error.starts_with("serviceRegistryURL") && error.contains(cause), "{error}");
    }
}

#[test]
fn addresses_that_cannot_be_bound_together_are_rejected() {
    for (first, second, admin, is_valid) in [
        ("0.0.0.0:1", "[::]:1", "127.0.0.1:2", true),
        ("127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1", true),
        ("0.0.0.0:0", "127.0.0.1:0", "127.0.0.1:0", true),
        ("0.0.0.0:1", "127.0.0.1:1", "127.0.0.1:2", false),
        ("[::1]:1", "[::]:1", "127.0.0.1:2", false),
        ("127.0.0.1:1", "[::ffff:127.0.0.1]:1", "127.0.0.1:2", false),
        ("127.0.0.1:1", "0.0.0.0:2", "127.0.0.1:2", false),
        ("127.0.0.1:1", "[::]:2", "127.0.0.1:2", false),
        ("127.0.0.1:1", "127.0.0.1:2", "[::]:2", false),
    ] {
        let text =
            format!("listeners: [{{ address: '{first}' }}, {{ address: '{second}' }}]\nadmin: '{admin}'");
        assert_eq!(resolved(&text).is_ok(), is_valid, "{text}");
    }
}

#[test]
fn secret_from_a_flag_is_not_expanded() {
    let flags =
        Flags { sticky_secret: Some("a${BALANCER_TEST_UNSET}b".to_owned().into()), ..Flags::default() };
    resolve(flags, parse("c.yaml", "port: 8085").unwrap()).unwrap();
}

#[test]
fn durations_and_sizes_are_read_as_in_the_other_programs() {
    for size in ["32KiB", "32 k", "32768", "32_768", "0x8000"] {
        let config = resolved(&format!("maxHeaderBytes: {size}\nupgradeTimeout: 2 min")).expect(size);
        assert_eq!((config.limits.buffer_bytes_max, config.upgrade_timeout.as_secs()), (32_768, 120));
    }
    outcomes(
        &["drainGrace: 5M", "drainGrace: 300y", "maxHeaderBytes: 64 Kbit"],
        expect![[r#"
            c.yaml:1:13: drainGrace: duration "5M" is ambiguous, because M can mean months; write 5m for minutes
            c.yaml:1:13: drainGrace: duration "300y" is too long
            c.yaml:1:17: maxHeaderBytes: "64 Kbit" is not a size; write it like 512B, 64KiB or 1MiB
        "#]],
    );
}
