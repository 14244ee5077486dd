//! The headers that an intermediary reads and writes: the client's address, prefixes, `Via` and `Max-Forwards`.

use http::Method;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend::RecordingBackend;
use crate::balancer::{Balancer, eventually, system_with};
use crate::client::{self, Client, TestResponse, request};
use crate::http2;
use crate::registry::Registry;

/// The last byte of an address in `trustedProxies`, and of one outside it.
const PROXY: u8 = 9;
const STRANGER: u8 = 2;

const TRUSTED: &str = "trustedProxies: [127.0.0.8/29, 'fd00::/8']\n";

/// Sends a GET from the address 127.0.0.`source`.
async fn get_from(source: u8, lb: &Balancer, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    let mut client = Client::connect_from([127, 0, 0, source], lb.http).await.unwrap();
    client.send(request(Method::GET, path, headers, "")).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_port_is_the_one_that_the_client_has_asked_for() {
    let (_registry, _backends, lb) = system_with(1, TRUSTED).await;
    let cases = [
        (STRANGER, &[("x-forwarded-port", "66")][..], "80"),
        (STRANGER, &[("host", "[::1]:8080")], "8080"),
        (STRANGER, &[("host", "[::1]")], "80"),
        (PROXY, &[("x-forwarded-port", "66")], "66"),
        (PROXY, &[("x-forwarded-proto", "https")], "443"),
        (PROXY, &[("host", "inner:81"), ("x-forwarded-host", "shop.example:8443")], "8443"),
    ];
    for (source, headers, port) in cases {
        assert_eq!(get_from(source, &lb, "/", headers).await.echoed("x-forwarded-port"), port, "{headers:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_trusted_proxies_can_name_the_client() {
    let (_registry, _backends, lb) = system_with(1, &format!("{TRUSTED}accessLog: stdout\n")).await;
    let claims = [
        ("x-forwarded-for", "192.0.2.66, 192.0.2.1, fd00::1"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-host", "other.example"),
        ("x-real-ip", "192.0.2.66"),
        ("forwarded", "for=192.0.2.66"),
        ("connection", "x-real-ip, forwarded"),
    ];
    let received = |response: TestResponse| claims.map(|(name, _)| response.echoed(name));
    assert_eq!(
        received(get_from(STRANGER, &lb, "/", &claims).await),
        ["127.0.0.2", "http", "shop.example", "127.0.0.2", "", ""]
    );
    let forwarded = "for=192.0.2.1;proto=https;host=\"other.example\"";
    assert_eq!(
        received(get_from(PROXY, &lb, "/", &claims).await),
        ["192.0.2.1, fd00::1, 127.0.0.9", "https", "other.example", "192.0.2.1", forwarded, ""]
    );
    let mut sender = http2::connect(lb.http).await;
    let sent = request(Method::GET, "http://shop.example/", &claims[..5], "");
    let body = sender.send_request(sent).await.unwrap().into_body();
    let body = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
    let echo = String::from_utf8_lossy(&body);
    assert!(echo.contains("x-real-ip") && !echo.contains("192.0.2") && !echo.contains("https"), "{echo}");
    eventually("all requests are logged", async || lb.output().len() == 3).await;
    for client in ["127.0.0.2", "192.0.2.1", "127.0.0.1"] {
        let field = format!("\"client\":\"{client}\"");
        assert!(lb.output().iter().any(|line| line.contains(&field)), "{:?}", lb.output());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_peer_is_trusted_by_default() {
    let (_registry, _backends, lb) = system_with(1, "").await;
    let claims = [
        ("x-forwarded-for", "192.0.2.66"),
        ("x-real-ip", "192.0.2.66"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-host", "other.example"),
    ];
    for sent in [&claims[..], &[]] {
        let response = get_from(STRANGER, &lb, "/", sent).await;
        assert_eq!(
            claims.map(|(name, _)| response.echoed(name)),
            ["127.0.0.2", "127.0.0.2", "http", "shop.example"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_direct_loopback_client_gets_the_metrics() {
    let (registry, backends, lb) = system_with(1, TRUSTED).await;
    assert!(get_from(PROXY, &lb, "/metrics", &[]).await.text().contains("loadbalancer_backend_status"));
    for header in [
        ("x-forwarded-for", "127.0.0.1"),
        ("forwarded", "for=192.0.2.1"),
        ("x-real-ip", "::1"),
        ("via", "1.1 a"),
    ] {
        for source in [PROXY, STRANGER] {
            assert_eq!(get_from(source, &lb, "/metrics", &[header]).await.status, 404, "{header:?}");
        }
    }
    assert_eq!(backends[0].requests(), 0);

    let config = "listeners: [{ address: '127.0.0.1:0', proxyProtocol: true }]";
    let lb = Balancer::spawn(&["--registry", &registry.url()], config).await;
    let mut visitor = TcpStream::connect(lb.http).await.unwrap();
    let sent = "PROXY TCP4 192.0.2.1 192.0.2.2 4711 80\r\nGET /metrics HTTP/1.0\r\n\r\n";
    visitor.write_all(sent.as_bytes()).await.unwrap();
    let mut response = String::new();
    visitor.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.0 404"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limits_hashing_and_matchers_use_the_real_client() {
    let routes = "routes:
- { match: { path: /limited }, service: web, rateLimit: { requests: 1, per: 1h } }
- { name: one client, match: { headers: { x-real-ip: 192.0.2.200 } }, respond: { status: 204 } }
- { service: web, strategy: consistent_hash }
";
    let (_registry, _backends, lb) = system_with(3, &format!("{TRUSTED}{routes}")).await;
    let get = async |source, path, client: &str| {
        get_from(source, &lb, path, &[("x-forwarded-for", client), ("x-real-ip", "192.0.2.200")]).await
    };
    for (source, path, client, status) in [
        (PROXY, "/limited", "192.0.2.1", 200),
        (PROXY, "/limited", "192.0.2.2", 200),
        (PROXY + 1, "/limited", "192.0.2.66, 192.0.2.1", 429),
        (STRANGER, "/limited", "192.0.2.3", 200),
        (STRANGER, "/limited", "192.0.2.4", 429),
        (PROXY, "/", "192.0.2.200", 204),
        (PROXY, "/", "192.0.2.1", 200),
        (STRANGER, "/", "192.0.2.200", 200),
    ] {
        assert_eq!(get(source, path, client).await.status, status, "{source} {path} {client}");
    }
    for n in 20..30 {
        let proxied = get(PROXY, "/", &format!("127.0.0.{n}")).await;
        assert_eq!(proxied.header("x-instance"), get(n, "/", "192.0.2.1").await.header("x-instance"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_changes_the_trusted_proxies_of_open_connections() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yaml");
    let config = "port: 0\nhost: 127.0.0.1\nroutes: [{ redirect: { path: /new } }]\n";
    let registry = Registry::start().await;
    let lb = Balancer::spawn_in(dir, &["--registry", &registry.url()], config).await;
    let mut client = Client::connect(lb.http).await.unwrap();
    for (key, scheme) in
        [("", "http"), ("trustedProxies: 127.0.0.1", "https"), ("trustedProxies: []", "http")]
    {
        std::fs::write(&file, format!("{config}{key}\n")).unwrap();
        assert_eq!(client::post(lb.admin, "/v1/reload", "").await.unwrap().status, 200);
        // The workers receive the new table shortly after the reload returns.
        eventually(&format!("{key:?} gives {scheme}"), async || {
            let response =
                client.send(request(Method::GET, "/", &[("x-forwarded-proto", "https")], "")).await;
            response.unwrap().header("location") == format!("{scheme}://shop.example/new")
        })
        .await;
    }
}

const PREFIXES: &str = "routes:
- { match: { path: /shop }, service: web, rewrite: { stripPrefix: true } }
- { match: { path: /api/v1 }, service: web, rewrite: { replacePrefix: /v1 } }
- { match: { path: /old }, service: web, rewrite: { replacePrefix: /reply } }
- { match: { path: /always }, service: web, rewrite: { stripPrefix: true, host: inner, location: always } }
- { match: { path: /never }, service: web, rewrite: { stripPrefix: true, location: never } }
- match: { path: /own }
  service: web
  rewrite: { stripPrefix: true }
  requestHeaders: { set: { x-forwarded-prefix: /mine } }
";

#[tokio::test(flavor = "multi_thread")]
async fn endpoint_is_told_the_removed_prefix() {
    let (_registry, _backends, lb) = system_with(1, &format!("{TRUSTED}{PREFIXES}")).await;
    for (source, path, want) in [
        (STRANGER, "/shop", "/shop"),
        (STRANGER, "//%73hop/a/b?c", "/shop"),
        (STRANGER, "/api/v1/users", "/api"),
        (STRANGER, "/old/a", ""),
        (STRANGER, "/own/a", "/mine"),
        (PROXY, "/shop/a", "/outer/shop"),
    ] {
        let response = get_from(source, &lb, path, &[("x-forwarded-prefix", "/outer/")]).await;
        assert_eq!(response.echoed("x-forwarded-prefix"), want, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_get_the_prefix_back() {
    let (_registry, backends, lb) = system_with(1, PREFIXES).await;
    let own_address = format!("{}/login", backends[0].url());
    for (path, location, want) in [
        ("/shop/reply", "/login?next=/a#b", "/shop/login?next=/a#b"),
        ("/shop/reply", "/", "/shop/"),
        ("/shop/reply", "/shopping", "/shop/shopping"),
        ("/shop/reply", "https://SHOP.example:443/login", "https://SHOP.example:443/shop/login"),
        ("/shop/reply", &own_address, "http://shop.example/shop/login"),
        ("/old", "/reply/a", "/old/a"),
        ("/always/reply", "/api/v1/users", "/always/api/v1/users"),
        ("/always/reply", "http://inner/login", "http://shop.example/always/login"),
        // These are correct already, or not the balancer's to change.
        ("/shop/reply", "/shop/login", ""),
        ("/shop/reply", "/outer/shop/login", ""),
        ("/shop/reply", "/api/v1/users", ""),
        ("/shop/reply", "login/a", ""),
        ("/shop/reply", "//other.example/login", ""),
        ("/shop/reply", "https://other.example/login", ""),
        ("/old", "/elsewhere", ""),
        ("/never/reply", "/login", ""),
    ] {
        let response = get_from(1, &lb, path, &[("x-status", "302"), ("x-reply-location", location)]).await;
        assert_eq!(response.header("location"), if want.is_empty() { location } else { want }, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirect_to_the_same_host_stays_on_https() {
    let settings = "trustedProxies: [127.0.0.1]
routes:
- { service: web }
- { match: { path: /shop }, service: web, rewrite: { stripPrefix: true, location: always } }
- { match: { path: /never }, service: web, rewrite: { stripPrefix: true, location: never } }";
    let (_registry, _backend, lb) = crate::site::start(settings).await;
    for (url, public_host, location, want) in [
        (
            "https://a.test/reply",
            "",
            "http://a.test/items/?a=http://b#c",
            "https://a.test/items/?a=http://b#c",
        ),
        ("https://a.test/reply", "", "HTTP://A.test:80", "https://a.test"),
        ("https://a.test:8443/reply", "", "http://a.test:8443/x", "https://a.test:8443/x"),
        ("https://a.test:8443/reply", "", "http://a.test/x", "https://a.test:8443/x"),
        ("https://a.test/shop/reply", "", "http://a.test/x", "https://a.test/shop/x"),
        ("https://inner/reply", "a.test", "http://a.test/x", "https://a.test/x"),
        // These stay as they are.
        ("https://inner/reply", "a.test", "http://inner/x", ""),
        ("https://a.test/reply", "", "http://a.test:8080/x", ""),
        ("https://a.test/reply", "", "http://a.test.example/x", ""),
        ("https://a.test/reply", "", "/x", ""),
        ("https://a.test/never/reply", "", "http://a.test/x", ""),
        ("http://a.test/reply", "", "http://a.test/x", ""),
    ] {
        let uri: http::Uri = url.parse().unwrap();
        let mut headers = vec![
            ("host", uri.authority().unwrap().as_str()),
            ("x-forwarded-proto", uri.scheme_str().unwrap()),
            ("x-status", "307"),
            ("x-reply-location", location),
        ];
        headers.extend((!public_host.is_empty()).then_some(("x-forwarded-host", public_host)));
        let response = crate::site::get(&lb, uri.path(), &headers).await;
        assert_eq!(response.header("location"), if want.is_empty() { location } else { want }, "{url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_lose_the_path_of_the_instance_url() {
    let (registry, backends, lb) = system_with(1, "healthCheckType: tcp\n").await;
    registry.register("b1", &format!("{}/reply", backends[0].url()));
    registry.deregister("b0");
    lb.wait_for_rotation(&["b1"]).await;
    for (location, want) in
        [("/reply/login", "/login"), ("/reply", "/"), ("/reply//a.example", "/reply//a.example")]
    {
        let response = get_from(1, &lb, "/", &[("x-status", "201"), ("x-reply-location", location)]).await;
        assert_eq!(response.header("location"), want);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn via_is_appended_in_both_directions_if_enabled() {
    let (_registry, _backends, lb) = system_with(1, "via: true\nname: edge 1\n").await;
    let response = get_from(1, &lb, "/", &[("via", "1.0 first")]).await;
    assert_eq!(response.echoed("via"), "1.0 first|1.1 edge-1");
    assert_eq!(response.header("via"), "1.1 edge-1");
    let response = http2::get(&mut http2::connect(lb.http).await, "/").await;
    assert_eq!((response.echoed("via"), response.header("via")), ("2 edge-1".into(), "1.1 edge-1".into()));
    let (_registry, _backends, lb) = system_with(1, "").await;
    let response = get_from(1, &lb, "/", &[]).await;
    assert_eq!((response.echoed("via"), response.header("via")), (String::new(), String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn max_forwards_limits_options_and_trace() {
    let (_registry, backends, lb) = system_with(1, "routes: [{ match: { path: /a }, service: web }]\n").await;
    let send = async |method, target, limit| {
        let headers = [("max-forwards", limit), ("cookie", "secret"), ("x-api-key", "secret")];
        client::send(lb.http, request(method, target, &headers, "")).await.unwrap()
    };
    for target in ["/a", "*"] {
        let options = send(Method::OPTIONS, target, "0").await;
        assert!(options.status == 200 && options.header("allow").contains("GET"), "{options:?}");
    }
    let trace = send(Method::TRACE, "/a?b", "00").await;
    assert_eq!(trace.header("content-type"), "message/http");
    assert_eq!(trace.text(), "TRACE /a?b HTTP/1.1\r\nhost: shop.example\r\nmax-forwards: 00\r\n\r\n");
    assert_eq!(backends[0].requests(), 0);
    for (method, limit, want) in [
        (Method::OPTIONS, "1", "0"),
        (Method::TRACE, "10", "9"),
        (Method::TRACE, "99999999999999999999999", "18446744073709551614"),
        (Method::OPTIONS, "-1", "-1"),
        (Method::GET, "0", "0"),
    ] {
        assert_eq!(send(method, "/a", limit).await.echoed("max-forwards"), want);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_post_gets_a_length() {
    use crate::http2::{GET, POST, Raw, frame, head};

    let (sender, mut heads) = tokio::sync::mpsc::channel(2);
    let (_registry, _backend, lb) = crate::scripted::system("", move |mut connection| {
        let sender = sender.clone();
        async move {
            while let Some(head) = connection.head().await {
                sender.send(head).await.unwrap();
            }
        }
    })
    .await;
    for (method, length) in [(POST, Some("0")), (GET, None)] {
        let mut client = Raw::connect(lb.http).await;
        // HEADERS with END_STREAM and END_HEADERS.
        client.send(&frame(1, 5, 1, &head(method, "/logout"))).await;
        let received = tokio::time::timeout(client::TIMEOUT, heads.recv()).await.unwrap().unwrap();
        assert_eq!(crate::scripted::header(&received, "content-length"), length);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn translated_location_has_the_scheme_of_the_client() {
    let settings =
        "trustedProxies: [127.0.0.1]\nroutes: [{ service: web, rewrite: { host: inner, location: always } }]";
    let (_registry, _backend, lb) = crate::scripted::system(settings, async |mut connection| {
        while connection.head().await.is_some() {
            connection.respond("302 Found\r\nlocation: http://inner/login", "").await;
        }
    })
    .await;
    for scheme in ["http", "https"] {
        let response = crate::site::get(&lb, "/", &[("x-forwarded-proto", scheme)]).await;
        assert_eq!(response.header("location"), format!("{scheme}://shop.example/login"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_required_keeps_the_protocols_that_the_route_allows() {
    let response = b"HTTP/1.1 426 Upgrade Required\r\nconnection: upgrade\r\nupgrade: h2c, websocket\r\n\
                     content-length: 0\r\n\r\n";
    let (registry, backend) = (Registry::start().await, RecordingBackend::start(response).await);
    registry.register("b0", &backend.url());
    let lb = Balancer::start(&registry, &[]).await;
    assert_eq!(client::get(lb.http, "/").await.unwrap().header("upgrade"), "websocket");
    let response = http2::get(&mut http2::connect(lb.http).await, "/").await;
    assert_eq!((response.status, response.header("upgrade")), (426, String::new()));
}
