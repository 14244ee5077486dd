use expect_test::expect;

use super::*;

fn short(text: &str) -> Result<StoredRoute, Problem> {
    StoredRoute::from_shorthand("web", text, &Shorthand { strip_prefix: true, ..Shorthand::default() })
}

fn file(text: &str) -> String {
    match RoutesFile::parse("web", text) {
        Ok(file) => {
            for (_, GivenRoute { route, .. }) in &file.routes {
                assert_eq!(StoredRoute::from_json("web", route.json()).as_ref(), Ok(route));
            }
            file.routes.iter().map(|(_, given)| format!("{}\n", given.route.json())).collect()
        }
        Err(problem) => format!("{}: {problem}\n", problem.at.map_or(0, |at| at.line)),
    }
}

#[test]
fn spellings_of_a_shorthand_give_one_route() {
    let host = [
        "shop.example.com",
        "SHOP.Example.COM.",
        " https://shop.example.com/ ",
        "HTTP://shop.example.com:80",
    ];
    for text in host {
        assert_eq!(short(text).unwrap().json(), r#"{"match":{"host":"shop.example.com"},"service":"web"}"#);
    }
    for text in ["example.com/shop", "https://Example.com.:443/shop/", "example.com/%73hop//"] {
        let route = short(text).unwrap();
        let want = r#"{"match":{"host":"example.com","path":"/shop"},"rewrite":{"stripPrefix":true},"service":"web"}"#;
        assert_eq!(route.json(), want);
        assert_eq!((route.id(), route.action()), ("example.com/shop".into(), "web, strip prefix".into()));
        assert_eq!(route.addresses(), ["example.com/shop"]);
    }
    assert_eq!(short("/").unwrap().json(), r#"{"service":"web"}"#);
    assert_eq!(short("*.Example.com").unwrap().hosts(), [Host::Wildcard("example.com".into())]);
}

#[test]
fn spellings_of_numbers_and_booleans_give_one_route() {
    let routes = |yes: &str, number: &str| {
        file(&format!(
            "- {{ match: {{ path: /a }}, rewrite: {{ stripPrefix: {yes} }}, split: [{{ weight: {number} }}] }}\n\
             - {{ match: {{ path: /b }}, respond: {{ status: {number}, body: 'TRUE' }} }}"
        ))
    };
    assert_eq!(routes("TRUE", "'200'"), routes("true", "200"));
    assert!(routes("true", "200").contains(r#"{"body":"TRUE","status":200}"#));
}

#[test]
fn text_stays_as_written_in_a_stored_route() {
    let characters = "\0\t\n\u{7f}\u{85}\u{a0}\u{2028}\u{feff}\u{ffff}😀 \"\\/#: ";
    for text in
        [characters, " 1 ", "1.10", "007", "0x1F", "12e4567", "no", "null", "~", "", "<<", "-1", "2027-01-05"]
    {
        let json =
            serde_json::json!({"match": {"query": {"é": text}}, "respond": {"status": "200", "body": text}});
        let route = StoredRoute::from_json("web", &json.to_string()).unwrap();
        let Action::Respond(response) = &route.spec().action else { panic!("{route:?}") };
        assert_eq!(response.text, text.as_bytes());
        let stored: serde_json::Value = serde_json::from_str(route.json()).unwrap();
        assert_eq!(stored["match"]["query"]["é"], text);
    }
    assert!(file("# é\nmatch: { query: { é: 1.10 } }").contains(r#""é":"1.10""#));
    let deep = format!(r#"{{"split":{}{}}}"#, "[".repeat(100), "]".repeat(100));
    assert!(StoredRoute::from_json("web", &deep).is_err());
}

#[test]
fn invalid_shorthands_name_the_fix() {
    let texts = [
        "",
        "*",
        "a.com:8080",
        "ftp://a.com",
        "a.com,b.com",
        "a.com/x?y=1",
        "a.com/api/*",
        ".a.com",
        "a.*.com",
        "a.com/x/../y",
        "https:///x",
        "ａ.de",
        "[zz]",
    ];
    let errors: String = texts.iter().map(|text| format!("{}\n", short(text).unwrap_err())).collect();
    expect![[r#"
        route "": write a host, a path or both, as in shop.example.com/api
        route "*": leave out the host to match every host, as in /api
        route "a.com:8080": a host cannot have a port, because ports are ignored in matching
        route "ftp://a.com": the scheme must be http or https, or be left out
        route "a.com,b.com": write one route without spaces, and repeat the flag for several
        route "a.com/x?y=1": a query or fragment is not allowed; to match a query, use a routes file
        route "a.com/api/*": a path has no wildcards; it matches itself and every path below it, and a routes file can have a regex
        route ".a.com": host ".a.com" has an empty label; write a name such as shop.example.com or *.example.com
        route "a.*.com": a wildcard must be the whole first label, as in *.example.com
        route "a.com/x/../y": a path cannot contain repeated slashes or dot segments, because requests are normalised before matching
        route "https:///x": write a host, a path or both, as in shop.example.com/api
        route "ａ.de": write this name in Punycode, which starts with xn--
        route "[zz]": host "[zz]" is not an IPv6 address
    "#]].assert_eq(&errors);
}

#[test]
fn spellings_of_a_file_give_one_route() {
    let want = file("- match: { host: [a.com, b.com], path: /x }\n  retry: { attempts: 2 }");
    assert!(want.starts_with('{'), "{want}");
    for text in [
        "routes:\n  - retry: { attempts: 2 }\n    service: web\n    match: { path: /x/, host: [B.com., a.com, a.com] }",
        "match:\r\n  host: [a.com, b.com]\r\n  path: [{ prefix: /x }]\r\nretry:\r\n  attempts: 2\r\nname:\r\n",
        r#"[{"match": {"host": ["a.com", "b.com"], "path": "/x"}, "retry": {"attempts": 2}}]"#,
    ] {
        assert_eq!(file(text), want, "{text}");
    }
    assert_eq!(file("[]") + &file("routes: []"), "");
}

#[test]
fn text_keeps_its_spelling_in_json() {
    let text =
        "- split: [{ version: 1.10, weight: 9 }, { version: 007 }]\n  mirror: { version: no, percent: 0.5 }";
    expect![[r#"
        {"mirror":{"percent":0.5,"service":"web","version":"no"},"split":[{"service":"web","version":"1.10","weight":9},{"service":"web","version":"007"}]}
    "#]].assert_eq(&file(text));
    assert_eq!(RoutesFile::parse("web", text).unwrap().routes[0].1.route.versions(), ["1.10", "007", "no"]);
}

#[test]
fn invalid_files_give_the_line_and_the_fix() {
    let hosts: Vec<String> = (0..257).map(|n| format!("h{n}.com")).collect();
    let texts = [
        String::new(),
        "routes:".into(),
        "port: 80\nroutes: []".into(),
        "- match: { host: a.com }\n  servcie: web".into(),
        "- match: { host: a.com }\n  service: api".into(),
        "- service: '*'".into(),
        "- split: [{ version: v1 },\n    { service: api }]".into(),
        "- version: v1\n  mirror: { service: api }".into(),
        "- match: { host: a.com }\n  respond:".into(),
        "- match: { host: a.com }\n  policy:".into(),
        "- match: { host: [a.com, b.com] }\n- match: { host: B.com, path: / }".into(),
        "- match: { path: { regex: 'a{1000}{100}' } }".into(),
        "- strategy: random\n  hashOn: clientIp".into(),
        "- strategy: fastest".into(),
        format!("- match: {{ host: [{}] }}", hosts.join(", ")),
        format!("- respond: {{ status: 200, body: {} }}", "x".repeat(JSON_BYTES_MAX)),
    ];
    expect![[r#"
        0: the file has no routes; write [] to remove all routes
        1: the file has no routes; write [] to remove all routes
        1: a routes file has only the key routes; remove "port"
        2: unknown key "servcie", did you mean "service"?
        2: a route of "web" cannot send requests to "api"; remove the key, or set the route on that service
        1: a route of "web" cannot send requests to "*"; remove the key, or set the route on that service
        2: a route of "web" cannot send requests to "api"; remove the key, or set the route on that service
        2: a route of "web" cannot send requests to "api"; remove the key, or set the route on that service
        1: a route needs one of service ("*" for all instances), split, redirect or respond
        2: routes.policy has no value; give it one, indent the lines that belong to it, or remove it
        2: the route on line 1 already matches b.com/; remove one of them
        1: regex "a{1000}{100}" is too large for a stored route; lower its repetition counts, or use + instead
        2: hashOn requires the consistent_hash strategy, but this route uses random
        1: routes.strategy: unknown value "fastest"; expected one of round_robin, least_connections, least_request, peak_ewma, consistent_hash, random, sticky_sessions, adaptive
        1: the route has 257 combinations of host, path and method, and the limit is 256; divide it
        1: the route has 8228 bytes as JSON, and the limit is 8192; shorten it or divide it
    "#]].assert_eq(&texts.iter().map(|text| file(text)).collect::<String>());
}

#[test]
fn identity_has_every_condition() {
    let json = r#"{"match": {"host": ["b.com", "a.com"], "path": {"exact": "/x"}, "method": "GET",
        "headers": {"X-B": {"regex": "a+"}, "x-a": "1"}, "query": {"q": {"present": true}}}}"#;
    let route = StoredRoute::from_json("web", json).unwrap();
    let rest = r#"=/x [GET] [header x-a=1] [header x-b~"a+"] [query q]"#;
    assert_eq!(route.id(), format!("a.com,b.com{rest}"));
    assert_eq!(route.matches(), [format!("a.com{rest}"), format!("b.com{rest}")]);
}

#[test]
fn conditions_of_a_later_release_are_read_as_far_as_possible() {
    let read = |json: &str| StoredRoute::rules_of(json).map(|rules| identity::whole(&rules));
    assert_eq!(read(r#"{"match": {"host": "a.com", "method": "GET"}, "new": 1}"#).unwrap(), "a.com/ [GET]");
    assert_eq!(read(r#"{"match": {"host": "a.com", "path": "/x", "new": 1}}"#).unwrap(), "a.com/x");
    assert_eq!(read(r#"{"match": {"new": 1}}"#), None);
    assert_eq!(read("{"), None);
    assert_eq!(read("[]"), None);
}

#[test]
fn wildcards_cover_the_names_below_them() {
    let covers = |a: &str, b: &str| Host::configured(a).unwrap().covers(&Host::configured(b).unwrap());
    for (a, b) in
        [("a.com", "A.com."), ("*.a.com", "x.y.a.com"), ("*.a.com", "*.y.a.com"), ("*.a.com", "*.a.com")]
    {
        assert!(covers(a, b), "{a} {b}");
    }
    for (a, b) in
        [("*.a.com", "a.com"), ("*.a.com", "xa.com"), ("a.com", "*.a.com"), ("*.y.a.com", "*.a.com")]
    {
        assert!(!covers(a, b), "{a} {b}");
    }
}

#[test]
fn addresses_and_listings_are_routes_files() {
    let want = file("- match: { host: xn--bcher-kva.de }\n- match: { host: '*.b.com', path: /x }");
    let entry = |json: &str| format!(r#"{{"service": "web", "definition": {json}}}"#);
    let entries = Vec::from_iter(want.lines().chain(["null"]).map(entry)).join(",");
    for text in [
        "# sites\r\nBÜcher.de # shop\r\n\r\n*.b.com/x",
        "- bücher.de\n- *.b.com/x\n",
        "routes: [bücher.de, '*.b.com/x']",
        &format!(r#"{{"routes": [{entries}, {{"service": "api", "definition": {{}}}}], "warnings": []}}"#),
    ] {
        assert_eq!(file(text), want, "{text}");
    }
    for text in ["Forbidden", "Not found.", &format!("[{}]", entry("null"))] {
        assert!(RoutesFile::parse("web", text).is_err(), "{text}");
    }
}

#[test]
fn folded_header_value_is_stored_as_one_line() {
    assert_eq!(
        file("responseHeaders:\n  set:\n    x: >\n      a\n      b\n"),
        file("responseHeaders: { set: { x: a b } }")
    );
}
