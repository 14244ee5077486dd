use expect_test::{Expect, expect};

use crate::config::{Config, Flags, parse, resolve};
use crate::picker::HashOn;
use crate::route::Retry;

fn config(text: &str) -> Result<Config, crate::config::Error> {
    resolve(Flags::default(), parse("c.yaml", text)?)
}

fn lines(text: &str, want: Expect) {
    let config = config(text).expect("the configuration is valid");
    let warnings = config.warnings.iter().map(|w| format!("warning: {w}"));
    want.assert_eq(&config.route_lines.iter().cloned().chain(warnings).collect::<Vec<_>>().join("\n"));
}

fn refused(text: &str, want: Expect) {
    want.assert_eq(&config(text).expect_err("the configuration is invalid").to_string());
}

/// Expects an error for a single route with the given YAML lines.
fn refused_route(lines: &str, want: Expect) {
    let body: String =
        lines.lines().map(|l| format!("    {}\n", l.strip_prefix("        ").unwrap_or(l))).collect();
    refused(&format!("routes:\n  - name: r\n{body}"), want);
}

#[test]
fn summary_describes_each_route() {
    lines(
        r#"
routes:
  - name: orders
    match:
      host: [shop.example.com, "*.shop.example.com"]
      path: /orders
      method: [GET, POST]
      headers: { X-Beta: 1, X-Any: { present: true } }
      query: { debug: { regex: "[0-9]+" } }
    split:
      - { service: orders, version: v1, weight: 90 }
      - { service: orders, version: v2, weight: 10 }
    mirror: { service: orders, version: v3, percent: 0.5 }
    strategy: least_request
    timeouts: { response: 5s, bodyIdle: 10s, total: 1m }
    retry: { attempts: 2, on: connect }
    rateLimit: { requests: 100, per: 1s, header: X-Api-Key }
    rewrite: { stripPrefix: true, host: orders.internal:8080 }
    requestHeaders: { set: { X-Env: prod }, remove: [X-Debug] }
    responseHeaders: { add: { X-Served: "yes" } }
  - match: { path: [{ exact: /old }, { regex: "/o[0-9]+" }] }
    redirect: { to: "https://new.example.com/x?y=1", status: 301 }
  - match: { path: /up }
    respond: { status: 204 }
  - service: "*"
  - name: dead
    match: { path: /up/ }
    service: web
"#,
        expect![[r#"
            orders: GET POST shop.example.com/ *.shop.example.com/ /orders x-any x-beta=1 ?debug~[0-9]+ -> orders v1 (90) + orders v2 (10), least_request, 0.5 % copied to orders v3, 100 requests in 1s per x-api-key
            /old: =/old ~/o[0-9]+ -> redirect 301
            /up: /up -> respond 204
            /: everything -> all services, adaptive
            dead: /up -> web, adaptive
            warning: route "dead" is unreachable: "/up" matches all of its requests"#]],
    );
}

#[test]
fn invalid_mirror_is_rejected() {
    let twice = "an instance could get both a request and its copy; mirror to another service, or name different versions here and in the route";
    for (route, mirror) in [
        ("service: a", "service: a, version: v2"),
        ("service: a, version: v1", "service: a"),
        ("service: '*'", "service: b"),
        ("split: [{ service: a }, { service: b }]", "service: b"),
    ] {
        let refusal = config(&format!("routes: [{{ {route}, mirror: {{ {mirror} }} }}]")).expect_err(mirror);
        assert!(refusal.to_string().ends_with(twice), "{refusal}");
    }
    refused_route(
        "service: a\nmirror: { service: b, percent: 101 }",
        expect!["c.yaml:4:36: percent must be from 0 to 100, not 101"],
    );
    refused_route(
        "respond: { status: 200 }\nmirror: { service: b }",
        expect!["c.yaml:4:13: mirror has no effect on a route without a backend"],
    );
}

#[test]
fn file_without_routes_has_catch_all_route() {
    let routes = config("port: 1").expect("the configuration is valid").routes;
    assert!(!routes.has_matcher() && routes.all().len() == 1 && &*routes.get(0).name == "/");
    let routes = config("routes: []").expect("the configuration is valid").routes;
    assert!(routes.has_matcher() && &*routes.get(routes.no_route_index()).name == "none");
}

#[test]
fn unknown_nested_keys_are_reported() {
    refused(
        "routes:\n  - nmae: x\n    service: a\n",
        expect![[r#"c.yaml:2:5: unknown key "nmae", did you mean "name"?"#]],
    );
    refused(
        "routes:\n  - match:\n      pth: /x\n    service: a\n",
        expect![[r#"c.yaml:3:7: unknown key "pth", did you mean "path"?"#]],
    );
    refused(
        "routes:\n  - match:\n      path:\n        exat: /x\n    service: a\n",
        expect![[r#"c.yaml:4:9: unknown key "exat", did you mean "exact"?"#]],
    );
    refused(
        "routes:\n  - split:\n      - service: a\n        wieght: 1\n",
        expect![[r#"c.yaml:4:9: unknown key "wieght", did you mean "weight"?"#]],
    );
    refused(
        "routes:\n  - service: a\n    strategy: least_requests\n",
        expect![[
            r#"c.yaml:3:15: routes.strategy: unknown value "least_requests", did you mean "least_request"?"#
        ]],
    );
    refused(
        "routes:\n  - service: a\n    retry:\n      on: [conect]\n",
        expect![[r#"c.yaml:4:12: routes.retry.on: unknown value "conect", did you mean "connect"?"#]],
    );
    refused(
        "routes:\n  - service: a\n    timeouts: { response: 5 }\n",
        expect![[
            r#"c.yaml:3:27: routes.timeouts.response: duration "5" has no unit; write it like 5s or 5ms"#
        ]],
    );
    refused(
        "routes:\n  - service: [a]\n",
        expect!["c.yaml:2:14: routes.service: expected a string, not a list"],
    );
    refused(
        "routes:\n  - rateLimit: { per: 1s }\n    service: a\n",
        expect!["c.yaml:2:16: routes.rateLimit: the key requests is required"],
    );
}

#[test]
fn invalid_routes_are_rejected_with_position() {
    refused_route(
        "match: { path: /a }",
        expect![[
            r#"c.yaml:2:5: a route needs one of service ("*" for all instances), split, redirect or respond"#
        ]],
    );
    refused_route(
        "service: a\nredirect: { scheme: https }",
        expect!["c.yaml:2:5: a route can have only one of service, split, redirect and respond"],
    );
    refused_route("version: v1\nrespond: { status: 200 }", expect!["c.yaml:3:14: version requires service"]);
    refused_route(
        "split:\n  - service: a\n  - service: a\n",
        expect![[r#"c.yaml:5:18: "a" appears twice in the split; merge the entries and add their weights"#]],
    );
    refused_route(
        "split: [{ service: a, weight: 0 }, { service: b, weight: 0 }]",
        expect!["c.yaml:3:12: all weights are 0; give at least one target a positive weight"],
    );
    refused_route("split: []", expect!["c.yaml:3:12: split is empty; list at least one service"]);
    refused_route(
        "match: { path: { regex: \"/a(\" } }\nservice: a",
        expect![[r#"c.yaml:3:20: regex "/a(": unclosed group"#]],
    );
    refused_route(
        "match: { path: a }\nservice: a",
        expect![[r#"c.yaml:3:20: path "a": a path must begin with a slash"#]],
    );
    refused_route(
        "match: { path: \"/a/../b\" }\nservice: a",
        expect![[
            r#"c.yaml:3:20: path "/a/../b": a path cannot contain repeated slashes or dot segments, because requests are normalised before matching"#
        ]],
    );
    refused_route(
        "match: { path: \"/a%2fb\" }\nservice: a",
        expect![[
            r#"c.yaml:3:20: path "/a%2fb": a path cannot contain ; or \ or an encoded slash or percent sign, because servers interpret them differently"#
        ]],
    );
    refused_route(
        "match: { host: \"a.*.com\" }\nservice: a",
        expect![[
            r#"c.yaml:3:20: host "a.*.com": a wildcard must be the whole first label, as in *.example.com"#
        ]],
    );
    refused_route(
        "match: { host: \"a.com:80\" }\nservice: a",
        expect![[
            r#"c.yaml:3:20: host "a.com:80": a host cannot have a port, because ports are ignored in matching"#
        ]],
    );
    refused_route(
        "match: { host: [] }\nservice: a",
        expect!["c.yaml:3:20: the list is empty; omit the key to match everything"],
    );
    refused_route(
        "match: { method: get }\nservice: a",
        expect![[r#"c.yaml:3:22: methods are case-sensitive; did you mean "GET"?"#]],
    );
    refused_route(
        "match: { headers: { \"x y\": 1 } }\nservice: a",
        expect![[r#"c.yaml:3:23: "x y" is not a valid header name"#]],
    );
    refused_route(
        "match: { headers: { Host: a } }\nservice: a",
        expect!["c.yaml:3:23: use match.host to match the Host header"],
    );
    refused_route(
        "match: { headers: { X: [1] } }\nservice: a",
        expect![
            "c.yaml:3:28: routes.match.headers.X: expected a string, or a block with exact, regex or present, not a list"
        ],
    );
    refused_route(
        "service: a\nrewrite: { stripPrefix: true }",
        expect![
            "c.yaml:4:14: stripPrefix requires match.path to contain only prefixes, all with the same number of segments"
        ],
    );
    refused_route(
        "match: { path: [/a, /b/c] }\nservice: a\nrewrite: { replacePrefix: /x }",
        expect![
            "c.yaml:5:31: replacePrefix requires match.path to contain only prefixes, all with the same number of segments"
        ],
    );
    refused_route(
        "service: a\nrequestHeaders: { set: { Connection: close } }",
        expect!["c.yaml:4:28: a route cannot change connection, because the balancer manages that header"],
    );
    refused_route(
        "service: a\nrequestHeaders: { set: { Host: b } }",
        expect!["c.yaml:4:28: use rewrite.host to change the Host header"],
    );
    refused_route(
        "service: a\nresponseHeaders: { add: { X: \"a\\r\\nb\" } }",
        expect![
            "c.yaml:4:29: X: a header value must be one line of ASCII text, without accents and without leading or trailing whitespace"
        ],
    );
    refused_route(
        "service: a\ntimeouts: { total: 0s }",
        expect!["c.yaml:4:24: total must be longer than 0; leave it out for the default"],
    );
    refused_route(
        "service: a\nretry: { attempts: 0 }",
        expect!["c.yaml:4:24: attempts must be from 1 (no retries) to 10, not 0"],
    );
    refused_route(
        "service: a\nrateLimit: { requests: 0 }",
        expect!["c.yaml:4:28: requests must be at least 1; to reject all requests, use respond"],
    );
    refused_route(
        "service: a\nrateLimit: { requests: 1, per: 48h }",
        expect!["c.yaml:4:36: per must be longer than 0 and at most 24h"],
    );
    refused_route(
        "service: a\nrateLimit: { requests: 1, by: header }",
        expect!["c.yaml:4:16: by: header requires the header key with the header's name"],
    );
    refused_route(
        "redirect: { status: 200, scheme: https }",
        expect!["c.yaml:3:25: redirect status must be 301, 302, 303, 307 or 308, not 200"],
    );
    refused_route(
        "redirect: { status: 301 }",
        expect!["c.yaml:3:15: a redirect needs either to, or at least one of scheme, host, path and prefix"],
    );
    refused_route(
        "redirect: { to: /x }",
        expect![[r#"c.yaml:3:21: "/x" is not a URL; write https://host/path"#]],
    );
    refused_route(
        "redirect: { scheme: ftp }",
        expect![[r#"c.yaml:3:25: scheme must be http or https, not "ftp""#]],
    );
    refused_route(
        "redirect: { scheme: https }\nstrategy: random",
        expect!["c.yaml:4:15: strategy has no effect on a route without a backend"],
    );
    refused_route(
        "redirect: { scheme: https }\nhashOn: clientIp",
        expect!["c.yaml:4:13: hashOn has no effect on a route without a backend"],
    );
    refused_route(
        "service: a\nhashOn: clientIp",
        expect!["c.yaml:4:13: hashOn requires the consistent_hash strategy, but this route uses adaptive"],
    );
    refused_route(
        "service: a\nhashBalanceFactor: 80",
        expect!["c.yaml:4:24: hashBalanceFactor, unless it is 0, must be from 101 to 1000, not 80"],
    );
    refused_route(
        "service: a\nhashBalanceFactor: 125",
        expect![
            "c.yaml:4:24: hashBalanceFactor requires consistent_hash or sticky_sessions, but this route uses adaptive"
        ],
    );
    refused_route("respond: { status: 99 }", expect!["c.yaml:3:24: status must be from 200 to 599, not 99"]);
    refused_route(
        "respond: { status: 204, body: x }",
        expect!["c.yaml:3:14: a response with status 204 cannot have a body"],
    );
    refused(
        "routes:\n  - match: { path: /a, method: GET }\n    service: a\n  - match: { path: /a }\n    service: b\n",
        expect![[
            r#"c.yaml:4:5: duplicate route name "/a"; names label the metrics, so give this route another name"#
        ]],
    );
    refused(
        "routes:\n  - name: none\n    service: a\n",
        expect![[r#"c.yaml:2:11: name "none" must have 1 to 128 printable bytes and not be "none""#]],
    );
}

/// A global `hashBalanceFactor` also applies to routes with another strategy. Without it, each strategy has its own
/// default.
#[test]
fn global_balance_factor_applies_to_every_strategy() {
    let routes = "routes:\n  - { service: a, strategy: sticky_sessions }\n  - { service: b, match: { path: /b }, strategy: consistent_hash }\n";
    let bounds = |more: &str| {
        let config = config(&format!("{more}{routes}")).expect("the configuration is valid");
        [0, 1].map(|n| config.routes.get(n).load_balancing.balance_percent())
    };
    assert_eq!(bounds(""), [0, 150]);
    assert_eq!(bounds("hashBalanceFactor: 150\n"), [150, 150]);
    assert_eq!(bounds("hashBalanceFactor: 0\nstrategy: consistent_hash\n"), [0, 0]);
    assert_eq!(bounds("strategy: consistent_hash\n"), [0, 150]);
}

#[test]
fn route_overrides_hash_settings() {
    let config = config(
        "strategy: consistent_hash
hashOn: cookie:cart
hashBalanceFactor: 200
routes:
  - { service: a }
  - { service: b, match: { path: /b }, hashOn: 'header:X-User', hashBalanceFactor: 0 }
",
    )
    .expect("the configuration is valid");
    let hashing = [0, 1].map(|n| {
        let load_balancing = &config.routes.get(n).load_balancing;
        (load_balancing.hash_on.clone(), load_balancing.balance_percent())
    });
    assert_eq!(hashing, [(HashOn::Cookie("cart".into()), 200), (HashOn::Header("x-user".into()), 0)]);
}

#[test]
fn retry_keys_are_applied() {
    let compiled = |keys: &str| {
        let file = format!("routes:\n  - {{ service: a, retry: {{ {keys} }} }}\n");
        config(&file).expect("the configuration is valid").routes.get(0).retry
    };
    assert_eq!(compiled("attempts: 2"), Retry { attempts: 2, ..Retry::default() });
    assert_eq!(
        compiled("on: connect"),
        Retry { stale: false, broke: false, sick: false, ..Retry::default() }
    );
    assert_eq!(compiled("on: [stale, broke, sick]"), Retry { connect: false, ..Retry::default() });
}

#[test]
fn upgrades_are_validated_and_applied() {
    let config = config(
        "routes:\n  - { service: a, upgrades: [WebSocket, chat/2] }\n  - { service: b, match: { path: /b }, upgrades: [] }\n  - { service: c, match: { path: /c } }\n",
    )
    .expect("the configuration is valid");
    let allowed = [0, 1, 2].map(|n| {
        ["websocket", "Chat/2", "other"]
            .map(|protocol| config.routes.get(n).allows_upgrade(protocol.as_bytes()))
    });
    assert_eq!(allowed, [[true, true, false], [false; 3], [true, false, false]]);
    refused_route(
        "service: a
        upgrades: H2C",
        expect![[
            r#"c.yaml:4:15: upgrade "H2C" is not allowed, because it would let clients bypass routing"#
        ]],
    );
    refused_route(
        "service: a
        upgrades: [web socket]",
        expect![[
            r#"c.yaml:4:15: upgrade "web socket" is not a valid protocol; write websocket or name/version"#
        ]],
    );
}

/// Cookie names must be the same across releases and balancers.
#[test]
fn session_cookie_name_depends_on_target_services() {
    let config = config(
        "routes:
  - { service: a, match: { path: /1 } }
  - { service: a, match: { path: /2 } }
  - { service: b, match: { path: /3 } }
  - { match: { path: /4 }, split: [{ service: a, version: v1 }, { service: a, version: v2, weight: 9 }] }
  - { match: { path: /5 }, split: [{ service: a, version: v2 }, { service: a, version: v1, weight: 0 }] }
  - { service: \"*\" }
",
    )
    .expect("the configuration is valid");
    let names: Vec<&str> = config.routes.all().iter().take(6).map(|route| &*route.session).collect();
    // Versions and weights do not affect the name, so sessions survive a deploy.
    expect!["LBSESSION_3b637d1c LBSESSION_3b637d1c LBSESSION_5d76f683 LBSESSION_3b637d1c LBSESSION_3b637d1c LBSESSION"]
        .assert_eq(&names.join(" "));
}
