//! The admin API: conformance to its OpenAPI document, cross-origin protection, drain and explain.

use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::balancer::{eventually, system, system_with};
use crate::client::{self, TestResponse, request};

/// Validates `value` against `schema`. The error names the location. Supports only the keywords that the document uses,
/// and is stricter than JSON Schema: it rejects undocumented fields.
fn matches(document: &Value, schema: &Value, value: &Value, at: &str) -> Result<(), String> {
    if let Some(name) = schema["$ref"].as_str() {
        let pointer = name.trim_start_matches('#');
        let target = document.pointer(pointer).ok_or_else(|| format!("{at}: no {name}"))?;
        return matches(document, target, value, at);
    }
    const KNOWN: [&str; 10] = [
        "type",
        "description",
        "enum",
        "minimum",
        "maximum",
        "items",
        "properties",
        "required",
        "additionalProperties",
        "examples",
    ];
    let words = schema.as_object().ok_or_else(|| format!("{at}: no schema"))?;
    if let Some(word) = words.keys().find(|word| !KNOWN.contains(&word.as_str())) {
        return Err(format!("{at}: unsupported schema keyword {word}"));
    }
    let is = |kind: &Value| match kind.as_str() {
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("string") => value.is_string(),
        Some("integer") => value.is_u64() || value.is_i64(),
        Some("number") => value.is_number(),
        Some("boolean") => value.is_boolean(),
        Some("null") => value.is_null(),
        _ => false,
    };
    let fits = match &schema["type"] {
        Value::Array(kinds) => kinds.iter().any(is),
        kind => is(kind),
    };
    if !fits {
        return Err(format!("{at}: {value} is not {}", schema["type"]));
    }
    if schema["enum"].as_array().is_some_and(|values| !values.contains(value)) {
        return Err(format!("{at}: {value} is none of {}", schema["enum"]));
    }
    if let (Some(least), Some(number)) = (schema["minimum"].as_f64(), value.as_f64())
        && number < least
    {
        return Err(format!("{at}: {number} is less than {least}"));
    }
    if schema["maximum"].as_f64().zip(value.as_f64()).is_some_and(|(most, number)| number > most) {
        return Err(format!("{at}: {value} is more than {}", schema["maximum"]));
    }
    for (i, item) in value.as_array().into_iter().flatten().enumerate() {
        matches(document, &schema["items"], item, &format!("{at}[{i}]"))?;
    }
    let Some(fields) = value.as_object().filter(|_| words.len() > 2) else { return Ok(()) };
    for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        fields.get(name).ok_or_else(|| format!("{at}: no {name}"))?;
    }
    for (name, field) in fields {
        let described = schema["properties"].get(name).or_else(|| schema.get("additionalProperties"));
        let described = described.ok_or_else(|| format!("{at}: {name} is not described"))?;
        matches(document, described, field, &format!("{at}.{name}"))?;
    }
    Ok(())
}

/// Returns the documented response of `operation` for `status`.
fn described<'a>(document: &'a Value, operation: &'a Value, status: &str) -> &'a Value {
    let response = operation["responses"].get(status).unwrap_or(&operation["responses"]["default"]);
    match response["$ref"].as_str() {
        Some(name) => document.pointer(name.trim_start_matches('#')).expect("the reference should resolve"),
        None => response,
    }
}

/// Asserts that a response matches the OpenAPI document.
pub fn assert_documented(document: &Value, operation: &Value, answer: &TestResponse, what: &str) {
    let content = &described(document, operation, &answer.status.to_string())["content"];
    let kind = answer.header("content-type");
    let essence = kind.split(';').next().unwrap_or_default();
    let schema = &content[essence]["schema"];
    assert!(schema.is_object(), "{what}: {} {essence} is not in {content}", answer.status);
    if essence.ends_with("json") {
        matches(document, schema, &answer.json(), what)
            .unwrap_or_else(|why| panic!("{why}\n{}", answer.text()));
    }
    assert_eq!(answer.header("x-content-type-options"), "nosniff", "{what}");
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_match_the_openapi_document() {
    let (_registry, _backends, lb) = system(2, &[]).await;
    assert_eq!(client::get(lb.http, "/some/path").await.unwrap().status, 200);
    let document = client::get(lb.admin, "/openapi.json").await.unwrap().json();
    assert_eq!(document["openapi"], "3.1.0");
    let paths = document["paths"].as_object().expect("paths");
    assert!(paths.len() >= 8, "{paths:?}");
    for (path, methods) in paths {
        for (method, operation) in methods.as_object().expect("methods") {
            for (status, response) in operation["responses"].as_object().expect("responses") {
                for (kind, content) in
                    described(&document, operation, status)["content"].as_object().expect("content")
                {
                    let (schema, example) = (&content["schema"], &content["example"]);
                    if !example.is_null() {
                        let what = format!("the example of {method} {path} {status} {kind}");
                        matches(&document, schema, example, &what).unwrap_or_else(|why| panic!("{why}"));
                    } else {
                        assert!(
                            kind.ends_with("html") || path == "/openapi.json",
                            "{path} {response} has no example"
                        );
                    }
                }
            }
            // Send POSTs with a foreign origin, so that they are rejected and change nothing.
            let headers: &[(&str, &str)] =
                if method == "post" { &[("origin", "http://evil.example")] } else { &[] };
            let query = operation["x-example-query"].as_str().unwrap_or_default();
            let verb: Method = method.to_uppercase().parse().unwrap();
            let sent = request(verb, &format!("{path}{query}"), headers, "");
            let answer = client::send(lb.admin, sent).await.unwrap();
            assert_eq!(
                answer.status,
                if method == "post" { 403 } else { 200 },
                "{method} {path}: {}",
                answer.text()
            );
            assert_documented(&document, operation, &answer, &format!("{method} {path}"));
            let wrong = client::send(lb.admin, request(Method::DELETE, path, &[], "")).await.unwrap();
            assert_eq!(wrong.status, 405, "{path}");
            assert!(
                wrong.header("allow").contains(&method.to_uppercase()),
                "{path}: {}",
                wrong.header("allow")
            );
            assert_documented(&document, operation, &wrong, path);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_path_returns_a_problem_that_lists_valid_paths() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let answer = client::get(lb.admin, "/v1/endpoint").await.unwrap();
    assert_eq!((answer.status, answer.header("content-type").as_str()), (404, "application/problem+json"));
    let problem = answer.json();
    assert_eq!(problem["status"], 404);
    assert_eq!(problem["type"], "urn:balancer:problem:no-such-path");
    assert!(problem["detail"].as_str().unwrap().contains("/v1/endpoints"), "{problem}");
    let head = client::send(lb.admin, request(Method::HEAD, "/v1/endpoints", &[], "")).await.unwrap();
    assert_eq!((head.status, head.body.len()), (200, 0));
}

/// Cross-origin and DNS-rebinding requests from a browser are rejected. A request without `Origin` is accepted.
#[tokio::test(flavor = "multi_thread")]
async fn drain_api_shuts_down_gracefully() {
    let (_registry, backends, mut lb) = system(1, &[]).await;
    let (http, admin) = (lb.http, lb.admin);
    let held = tokio::spawn(client::get(http, "/held"));
    eventually("the request is in flight", async || lb.endpoint("b0", "in_flight").await == 1).await;
    for headers in [
        [("origin", "http://evil.example"), ("host", "127.0.0.1")],
        [("origin", "http://a.b"), ("host", "a.b")],
    ] {
        let answer = client::send(admin, request(Method::POST, "/v1/drain", &headers, "")).await.unwrap();
        assert_eq!((answer.status, answer.json()["status"].clone()), (403, 403.into()), "{headers:?}");
    }
    assert_eq!(client::get(admin, "/v1/drain").await.unwrap().status, 405);
    assert!(lb.ready().await);
    for _ in 0..2 {
        let answer = client::post(admin, "/v1/drain", "").await.unwrap();
        assert_eq!((answer.status, answer.json()["draining"].clone()), (202, true.into()));
    }
    eventually("the balancer stops accepting connections", async || client::get(http, "/").await.is_err())
        .await;
    backends[0].release();
    let answer = held.await.unwrap().expect("the request should complete");
    assert_eq!((answer.status, answer.header("connection").as_str()), (200, "close"));
    assert_eq!(lb.exited().await.code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_keeps_the_counts_of_removed_backends() {
    let (registry, _backends, lb) = system(2, &[]).await;
    for _ in 0..10 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    let overview = async || client::get(lb.admin, "/v1/overview").await.unwrap().json();
    eventually("all requests are counted", async || overview().await["traffic"]["requests"] == 10).await;
    let before = overview().await;
    assert_eq!(before["traffic"]["by_class"]["2xx"], 10);
    assert_eq!(before["in_rotation"], 2);
    assert_eq!(before["endpoints_by_state"]["up"], 2);
    let durations = before["traffic"]["durations"].as_array().unwrap();
    assert!(durations.last().unwrap()["count"].as_u64().unwrap() <= 10, "{durations:?}");
    registry.deregister("b0");
    lb.wait_for_rotation(&["b1"]).await;
    let after = overview().await;
    assert_eq!(after["traffic"]["requests"], 10, "{after}");
    assert_eq!(after["in_rotation"], 1);
}

/// The page must work without internet access, and must not execute script injected through names or error texts.
#[tokio::test(flavor = "multi_thread")]
async fn status_page_is_self_contained_and_runs_only_its_own_script() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let page = client::get(lb.admin, "/").await.unwrap();
    assert_eq!((page.status, page.header("content-type").as_str()), (200, "text/html; charset=utf-8"));
    let policy = page.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'; script-src 'nonce-"), "{policy}");
    assert!(!policy.contains("unsafe") && policy.contains("frame-ancestors 'none'"), "{policy}");
    let nonce = policy.split("'nonce-").nth(1).and_then(|rest| rest.split('\'').next()).unwrap();
    let text = page.text();
    assert_eq!(text.matches(&format!("nonce=\"{nonce}\"")).count(), 2, "one style, one script");
    assert!(!text.contains("NONCE") && !text.contains("innerHTML"));
    for elsewhere in ["src=\"", "@import", "url(", "href=\"http", "style=\"", "onclick="] {
        assert!(!text.contains(elsewhere), "{elsewhere}");
    }
    let (mut pending, mut seen) = (vec!["main.js".to_owned(), "style.css".to_owned()], Vec::new());
    while let Some(name) = pending.pop() {
        let file = client::get(lb.admin, &format!("/assets/{name}")).await.unwrap();
        let text = file.text();
        assert_eq!(file.status, 200, "{name}");
        assert!(["innerHTML", "@import", "://"].iter().all(|word| !text.contains(word)), "{name}");
        seen.push(name);
        let imports = text.split(" from \"./").skip(1).filter_map(|rest| rest.split('"').next());
        pending.extend(imports.map(str::to_owned).filter(|name| !seen.contains(name)));
    }
    assert!(seen.len() >= 8, "{seen:?}");
    let again = client::get(lb.admin, "/").await.unwrap();
    assert_ne!(again.header("content-security-policy"), policy, "a nonce is used once");
}

/// An orchestrator's pre-stop hook calls the drain API and SIGTERM follows immediately. In-flight requests must still
/// finish.
#[tokio::test(flavor = "multi_thread")]
async fn after_api_drain_only_the_second_signal_aborts_requests() {
    let (_registry, backends, mut lb) = system(1, &[]).await;
    let endless = tokio::spawn(client::get(lb.http, "/sse"));
    let held = tokio::spawn(client::get(lb.http, "/held"));
    eventually("both requests are in flight", async || lb.endpoint("b0", "in_flight").await == 2).await;
    assert_eq!(client::post(lb.admin, "/v1/drain", "").await.unwrap().status, 202);
    lb.signal(Signal::SIGTERM);
    eventually("SIGTERM is logged", async || lb.log().contains("SIGTERM")).await;
    backends[0].release();
    assert_eq!(held.await.unwrap().expect("the request should complete").status, 200);
    lb.signal(Signal::SIGTERM);
    assert_eq!(lb.exited().await.code(), Some(1));
    assert!(endless.await.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_reports_endpoint_verdicts_without_sending_a_request() {
    let (registry, backends, lb) = system(2, &["--strategy", "least_connections"]).await;
    registry.put("drained", "http://127.0.0.1:1", "DRAINING");
    eventually("the endpoint is draining", async || lb.endpoint("drained", "state").await == "draining")
        .await;
    let ask = async |query: &str| client::get(lb.admin, &format!("/v1/explain{query}")).await.unwrap();
    let verdict = |answer: &Value, id: &str| {
        let found = answer["endpoints"].as_array().unwrap().iter().find(|e| e["id"] == id).cloned().unwrap();
        (found["verdict"].as_str().unwrap().to_owned(), found["why"].as_str().unwrap().to_owned())
    };
    // One endpoint is busy, so the other is picked.
    let busy = tokio::spawn(client::get(lb.http, "/sse"));
    let in_flight = async |id: &str| lb.endpoint(id, "in_flight").await == 1;
    eventually("one endpoint is busy", async || in_flight("b0").await || in_flight("b1").await).await;
    let (idle, other) = if in_flight("b0").await { ("b1", "b0") } else { ("b0", "b1") };
    // A request counts as in flight once its endpoint is picked, which is before the backend receives it.
    let sent = 1;
    eventually("the backend receives the request", async || {
        backends[0].requests() + backends[1].requests() == sent
    })
    .await;
    let answer = ask("?host=shop.example&path=/cart%3Fx%3D1&header=accept:*/*").await.json();
    assert_eq!((&answer["outcome"], &answer["picked"]), (&"forwarded".into(), &idle.into()), "{answer}");
    assert_eq!(answer["route"]["name"], "/");
    assert_eq!(answer["route"]["strategy"], "least_connections");
    assert_eq!(verdict(&answer, idle), ("picked".into(), answer["why"].as_str().unwrap().into()));
    assert_eq!(verdict(&answer, other).0, "candidate");
    assert_eq!(
        verdict(&answer, "drained"),
        ("left_out".into(), "state is draining: marked as draining in the registry".into())
    );
    // Explain a retry after a failed attempt.
    let answer = ask(&format!("?tried={idle}")).await.json();
    assert_eq!(answer["picked"], other);
    assert_eq!(verdict(&answer, idle), ("left_out".into(), "already tried".into()));
    let answer = ask("?tried=b0&tried=b1").await.json();
    assert_eq!((&answer["outcome"], &answer["picked"]), (&"nobody_there".into(), &Value::Null), "{answer}");
    // The described request is validated as strictly as a real one.
    for (query, outcome) in [
        ("?method=CONNECT&path=/a", "refused"),
        ("?path=/metrics", "answered_here"),
        ("?host=a%20b", "refused"),
    ] {
        assert_eq!(ask(query).await.json()["outcome"], outcome, "{query}");
    }
    for (query, word) in [
        ("?hots=a", "valid parameters"),
        ("?header=a", "colon"),
        ("?path=a", "slash"),
        ("?path=/%0d", "control"),
    ] {
        let answer = ask(query).await;
        assert_eq!(answer.status, 400, "{query}");
        assert!(answer.json()["detail"].as_str().unwrap().contains(word), "{query}: {}", answer.text());
    }
    assert_eq!(backends[0].requests() + backends[1].requests(), sent, "nothing was sent");
    busy.abort();
}

const ROUTES: &str = "\
routes:
  - { name: cart, match: { host: shop.example, path: /cart }, service: web }
  - { name: cart for partners, match: { host: shop.example, path: /cart, headers: { x-partner: acme } }, service: web }
  - { name: reports, match: { path: /reports, method: POST }, service: reports }
  - { name: old, match: { host: '*.old.example' }, redirect: { host: shop.example } }
  - { name: rest, service: '*' }
";

#[tokio::test(flavor = "multi_thread")]
async fn explain_reports_the_matched_route_and_why_others_did_not_match() {
    let (_registry, _backends, lb) = system_with(1, ROUTES).await;
    let ask =
        async |query: &str| client::get(lb.admin, &format!("/v1/explain?{query}")).await.unwrap().json();
    let why = |answer: &Value, name: &str| {
        let all = answer["routes_passed_over"].as_array().unwrap();
        let found = all.iter().find(|r| r["name"] == name).unwrap_or_else(|| panic!("{name} in {answer}"));
        found["why"].as_str().unwrap().to_owned()
    };
    let answer = ask("host=shop.example&path=/cart/7").await;
    assert_eq!((&answer["route"]["name"], &answer["picked"]), (&"cart".into(), &"b0".into()), "{answer}");
    assert_eq!(why(&answer, "cart for partners"), "it requires a matching x-partner header");
    assert_eq!(why(&answer, "reports"), "it requires a path under /reports/");
    assert_eq!(why(&answer, "old"), "it requires the host *.old.example");
    assert!(why(&answer, "rest").contains("cart is more specific"), "{answer}");
    let answer = ask("host=shop.example&path=/cart&header=x-partner:acme").await;
    assert_eq!(answer["route"]["name"], "cart for partners");
    let answer = ask("host=a.old.example&path=/").await;
    assert_eq!(
        (&answer["outcome"], &answer["route"]["name"]),
        (&"answered_here".into(), &"old".into()),
        "{answer}"
    );
    let answer = ask("method=POST&path=/reports").await;
    assert_eq!((&answer["outcome"], &answer["route"]["name"]), (&"nobody_there".into(), &"reports".into()));
    assert_eq!(answer["endpoints"][0]["why"], "the request goes to instances of reports");
    assert_eq!(why(&ask("path=/reports").await, "reports"), "it requires the method POST");
    let listed = client::get(lb.admin, "/v1/routes").await.unwrap().json();
    let names: Vec<&str> =
        listed["routes"].as_array().unwrap().iter().filter_map(|r| r["name"].as_str()).collect();
    assert_eq!(names[..5], ["cart", "cart for partners", "reports", "old", "rest"]);
    assert_eq!(
        (&listed["routes"][0]["endpoints"], &listed["routes"][2]["endpoints"]),
        (&1.into(), &0.into())
    );
}

/// For example, a canary route that has not received traffic yet.
#[tokio::test(flavor = "multi_thread")]
async fn overview_lists_routes_without_traffic() {
    let (_registry, _backends, lb) = system_with(1, ROUTES).await;
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    let overview = async || client::get(lb.admin, "/v1/overview").await.unwrap().json();
    eventually("the request is counted", async || overview().await["traffic"]["requests"] == 1).await;
    let had = |requests: u64| json!({"requests": requests, "errors": 0});
    let want = json!({"cart": had(0), "cart for partners": had(0), "old": had(0), "reports": had(0), "rest": had(1)});
    assert_eq!(overview().await["traffic"]["by_route"], want);
}

/// Explain also reports the limits that could keep a request from its endpoint.
#[tokio::test(flavor = "multi_thread")]
async fn explain_reports_rate_limits_and_queues() {
    let settings = "maxRequestsPerEndpoint: 1\nqueue: {size: 9, timeout: 1m}\nroutes:\n  - { service: \"*\", \
                    rateLimit: { requests: 100, per: 1s, burst: 200, by: header, header: x-key } }\n";
    let (_registry, _backends, lb) = system_with(1, settings).await;
    let explained = async || client::get(lb.admin, "/v1/explain?host=a&path=/").await.unwrap().json();
    let rate = "; rejected with 429 above 100 requests in 1s, burst 200, with the same x-key";
    let free = explained().await;
    assert_eq!((&free["outcome"], &free["picked"]), (&"forwarded".into(), &"b0".into()));
    assert!(free["why"].as_str().is_some_and(|why| why.ends_with(rate)), "{free}");
    let busy = tokio::spawn(client::get(lb.http, "/never"));
    eventually("the request is in flight", async || lb.endpoint("b0", "in_flight").await == 1).await;
    let full = explained().await;
    let why = "every endpoint is at its request limit; the request waits up to 1m in a queue of 9";
    assert_eq!((&full["outcome"], full["why"].as_str()), (&"full".into(), Some(&*format!("{why}{rate}"))));
    busy.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_has_route_targets_and_the_errors_and_latency_of_endpoints() {
    let routes = "
routes:
  - name: canary
    match: { method: [GET, PUT], host: a.example, path: { regex: '/a/.*' }, headers: { x-beta: 1, x-api-key: hunter2 } }
    split: [{ service: web, weight: 3 }, { service: next, weight: 1 }]
  - { name: rest, service: web }
";
    let (_registry, _backends, lb) = system_with(1, routes).await;
    assert_eq!(client::get(lb.http, "/slow?ms=50").await.unwrap().status, 200);
    let failing = request(Method::GET, "/reply", &[("x-status", "500")], "");
    assert_eq!(client::send(lb.http, failing).await.unwrap().status, 500);

    let overview = client::get(lb.admin, "/v1/overview").await.unwrap().json();
    let (endpoint, canary) = (&overview["endpoints"][0], &overview["routes"][0]);
    assert_eq!((&endpoint["responses"], &endpoint["errors"]), (&2.into(), &1.into()), "{endpoint}");
    assert!(endpoint["response_time_ms"].as_f64().unwrap() >= 50.0, "{endpoint}");
    let conditions = [
        "method GET or PUT",
        "host a.example",
        "path ~ /a/.*",
        "header x-api-key (value hidden)",
        "header x-beta = 1",
    ];
    assert_eq!(canary["conditions"], json!(conditions));
    let target = |service: &str, percent: f64, count: u32| {
        json!({"instances": format!("instances of {service}"), "percent": percent, "is_mirror": false,
               "endpoints": count, "in_rotation": count})
    };
    assert_eq!(canary["targets"], json!([target("web", 75.0, 1), target("next", 25.0, 0)]));
    assert_eq!(lb.metric("balancer_healthy_endpoints{service=\"web\"}").await, 1.0);
    assert_eq!(lb.metric("balancer_healthy_endpoints{service=\"next\"}").await, 0.0);
}
