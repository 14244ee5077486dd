//! Internal listeners, and what the other listeners serve of an internal service. `cluster/tests` has the registry's part.

use std::net::SocketAddr;

use serde_json::json;
use testkit::http::{Client, request};
use testkit::wait::TIMEOUT;

use crate::backend::Backend;
use crate::balancer::{Balancer, command, eventually, free_address};
use crate::registry::Registry;

/// Starts a balancer with a public listener, one at `internal`, and the further lines `more`.
async fn start(registry: &Registry, internal: SocketAddr, more: &str) -> Balancer {
    let listeners = format!("- address: 127.0.0.1:0\n- {{ address: '{internal}', internal: true }}");
    let lb = Balancer::spawn(
        &[],
        &format!("serviceRegistryURL: {}\nlisteners:\n{listeners}\n{more}", registry.url()),
    )
    .await;
    eventually("the balancer is ready", async || lb.ready().await).await;
    lb
}

/// Registers the public `web`, and `pay` with a mark that no settings have reached.
async fn services() -> (Registry, [Backend; 2]) {
    let (registry, [web, pay]) = (Registry::start().await, ["web", "pay"].map(Backend::start));
    registry.register_as("web", &web.url(), &json!({"service": "web"}));
    registry.register_as("pay", &pay.url(), &json!({"service": "pay", "metadata": {"flux.internal": "c:9"}}));
    (registry, [web, pay])
}

/// Requests `HOST/PATH`. Returns the instance and the path that it got, or else the status.
async fn get(listener: SocketAddr, url: &str) -> String {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let request = request("GET", &format!("http://{listener}{path}"), &[("host", host)], "");
    let Ok(reply) = Client::new(false).try_send(request, TIMEOUT).await else { return "closed".to_owned() };
    match reply.headers.get("x-instance") {
        Some(name) => format!("{} {}", name.to_str().unwrap(), reply.json()["target"].as_str().unwrap()),
        None => reply.status.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn authority_or_first_segment_selects_the_service_only_inside() {
    let ((registry, _backends), internal, listed) = (services().await, free_address(), free_address());
    let lb = start(
        &registry,
        internal,
        &format!("- {{ address: '{listed}', internal: true, allow: [192.0.2.0/24] }}"),
    )
    .await;
    for (url, expected) in [
        ("pay/pay/a", "pay /pay/a"),
        ("PAY.Internal.:7090/a?b", "pay /a?b"),
        ("127.0.0.1:7090/pay/a%2Fb?c", "pay /a%2Fb?c"),
        ("localhost/pay?a", "pay /?a"),
        ("[::1]:7090/pay/", "pay /"),
        ("localhost/payroll", "404"),
        ("localhost/pay/../web", "404"),
        ("localhost/web/", "404"),
        ("web/", "404"),
        ("shop.test/pay/", "404"),
        ("pay.internal.test/", "404"),
    ] {
        assert_eq!(get(internal, url).await, expected, "{url}");
        assert!(get(lb.http, url).await.starts_with("web "), "{url}");
    }
    assert_eq!([get(internal, "localhost/metrics").await, get(listed, "pay/").await], ["404", "closed"]);
    let explained = crate::client::get(lb.admin, "/v1/explain?host=internal:pay").await.unwrap().json();
    assert_eq!([&explained["route"]["name"], &explained["picked"]], ["internal:pay", "pay"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn body_of_unknown_length_reaches_the_called_service_with_a_length() {
    let ((registry, _backends), internal) = (services().await, free_address());
    let _lb = start(&registry, internal, "").await;
    let call = "POST /pay/a HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n\
                2\r\nab\r\n0\r\n\r\n";
    let response = crate::client::raw(internal, call.as_bytes()).await;
    for part in ["x-instance: pay", r#""target":"/a""#, r#"["content-length","2"]"#] {
        assert!(response.contains(part), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirect_leads_back_to_the_service() {
    let ((registry, [_, backend]), internal) = (services().await, free_address());
    // The backend sends the requested headers at `/reply`, so this service's own path has its name.
    registry.register_as(
        "reply",
        &backend.url(),
        &json!({"service": "reply", "metadata": {"flux.internal": "c:9"}}),
    );
    let _lb = start(&registry, internal, "").await;
    let of_nginx = format!("http://{}:{}/b", internal.ip(), backend.url().rsplit(':').next().unwrap());
    let absolute = format!("http://{internal}/pay/b");
    let with_tls = format!("https://{internal}/b");
    let of_other_service = format!("http://localhost:{}/reply/b", internal.port());
    for (path, location, expected) in [
        ("/pay/reply", "/b", "/pay/b"),
        ("/pay/reply", of_nginx.as_str(), absolute.as_str()),
        ("/pay/reply", with_tls.as_str(), absolute.as_str()),
        ("/pay/reply", of_other_service.as_str(), of_other_service.as_str()),
        ("/pay/reply", "/pay/b", "/pay/b"),
        ("/reply/reply", "/reply/1", "/reply/reply/1"),
    ] {
        let headers = [("x-forwarded-proto", "https"), ("x-status", "302"), ("x-reply-location", location)];
        let reply =
            Client::new(true).send(request("GET", &format!("http://{internal}{path}"), &headers, "")).await;
        assert_eq!(reply.header("location"), expected);
    }
    let headers = [("host", "pay:7090"), ("x-status", "302"), ("x-reply-location", "https://pay:7090/b")];
    let reply =
        Client::new(false).send(request("GET", &format!("http://{internal}/reply"), &headers, "")).await;
    assert_eq!(reply.header("location"), "http://pay:7090/b");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_has_the_settings_of_its_service_and_the_headers_of_its_caller() {
    let ((registry, _backends), internal) = (services().await, free_address());
    let settings = json!({"service": "pay", "internal": true, "addPrefix": true, "responseTimeoutMs": 300});
    registry.deploys().set_deploy(settings);
    let registry = registry.over("grpc");
    let _lb = start(&registry, internal, "trustedProxies: []").await;
    let send = async |path: &str, headers: &[(&str, &str)]| {
        Client::new(false).send(request("GET", &format!("http://{internal}{path}"), headers, "")).await
    };
    eventually("the timeout applies", async || send("/pay/slow?ms=2000", &[]).await.status == 504).await;
    let headers =
        [("x-status", "303"), ("x-reply-location", "/pay/17"), ("x-reply-set-cookie", "id=1; Path=/")];
    let reply = send("/pay/reply", &headers).await;
    assert_eq!([reply.header("location"), reply.header("set-cookie")], ["/pay/pay/17", "id=1; Path=/pay"]);
    let headers = [
        ("x-forwarded-for", "203.0.113.7"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-host", "shop.test"),
        ("x-forwarded-user", "ops"),
    ];
    let seen = send("/pay/a", &headers).await.json()["headers"].take();
    let seen = seen.as_array().expect("the headers are pairs");
    assert!(headers.iter().all(|header| seen.contains(&json!(header))), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn route_that_names_the_service_is_public_and_keeps_its_policy_outside() {
    let ((registry, _backends), internal) = (services().await, free_address());
    let routes = "policies: { office: { allow: [192.0.2.0/24] } }\nroutes:\n\
        - { match: { host: pay.test }, service: pay }\n- { match: { host: pay }, service: pay, policy: office }";
    let lb = start(&registry, internal, routes).await;
    assert_eq!([get(lb.http, "pay.test/").await, get(lb.http, "pay/").await], ["pay /", "403"]);
    assert_eq!([get(internal, "pay.test/").await, get(internal, "pay/").await], ["404", "pay /"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_points_at_an_internal_listener_reaches_nothing() {
    let ((registry, _backends), internal, tcp) = (services().await, free_address(), free_address());
    registry.register_as("door", &format!("http://{internal}/pay"), &json!({"service": "door"}));
    let route = "routes: [{ service: door }]";
    let own =
        start(&registry, internal, &format!("- {{ address: '{tcp}', tcp: {{ service: door }} }}\n{route}"))
            .await;
    let other = start(&registry, free_address(), route).await;
    for (listener, expected) in [(internal, "pay /"), (own.http, "502"), (tcp, "closed"), (other.http, "404")]
    {
        assert_eq!(get(listener, "localhost/pay/").await, expected);
    }
}

#[test]
fn listener_that_could_be_public_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for (keys, expected) in [
        ("'0.0.0.0:7090', internal: true", "needs allow"),
        ("'[::]:7090', internal: true", "needs allow"),
        ("'203.0.113.1:7090', internal: true", "needs allow"),
        ("'0.0.0.0:7090', internal: true, allow: [0.0.0.0/0]", "would make the internal services public"),
        ("'127.0.0.1:7090', internal: true, proxyProtocol: true", "only with allow"),
        ("'127.0.0.1:7090', allow: [10.0.0.0/8]", "requires internal"),
    ] {
        std::fs::write(dir.path().join("a.yaml"), format!("listeners: [{{ address: {keys} }}]\n")).unwrap();
        let output = command(dir.path()).args(["check", "a.yaml"]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(expected), "{keys}: {text}");
    }
}
