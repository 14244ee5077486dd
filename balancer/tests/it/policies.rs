//! Address lists, basic authentication and the limit on request bodies.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;

use crate::balancer::eventually;
use crate::client::{self, Client, request};
use crate::tls_backend::replace;
use crate::{http2, site};

fn user(name: &str, password: &str) -> String {
    format!("{name}:{}\n", bcrypt::hash(password, 4).unwrap())
}

fn basic(pair: &str) -> String {
    format!("Basic {}", STANDARD.encode(pair))
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_use_the_verified_address_of_direct_and_proxied_clients() {
    let settings = "
trustedProxies: [127.0.0.9]
policies: { office: { allow: [127.0.1.0/24, 10.0.0.0/8], deny: [10.9.0.0/16] } }
routes:
- { match: { path: /moved }, redirect: { path: /new }, policy: office }
- { match: { path: /fixed }, respond: { status: 200 }, policy: office }
- { service: web, policy: office }";
    let (_registry, backend, lb) = site::start(settings).await;
    let status = async |from: [u8; 4], path: &str, headers: &[(&str, &str)]| {
        let mut client = Client::connect_from(from, lb.http).await.unwrap();
        client.send(request(Method::GET, path, headers, "")).await.unwrap().status
    };
    let (stranger, colleague, proxy) = ([127, 0, 0, 2], [127, 0, 1, 2], [127, 0, 0, 9]);
    for (from, forwarded, expected) in [
        (colleague, "192.0.2.1", 200),
        (stranger, "10.0.0.1", 403),
        (proxy, "10.0.0.1", 200),
        (proxy, "10.9.0.1", 403),
        (proxy, "10.0.0.1, 192.0.2.1", 403),
    ] {
        assert_eq!(
            status(from, "/", &[("x-forwarded-for", forwarded)]).await,
            expected,
            "{from:?} {forwarded}"
        );
    }
    let upgrade = [("connection", "upgrade"), ("upgrade", "websocket")];
    for (path, headers) in [("/moved", &[][..]), ("/fixed", &[]), ("/ws", &upgrade)] {
        assert_eq!(status(stranger, path, headers).await, 403, "{path}");
    }
    assert_eq!(status(colleague, "/moved", &[]).await, 302);
    assert_eq!(backend.requests(), 2);

    assert_eq!(site::logged(&lb, "reason", "denied").await["policy"], "office");
    assert_eq!(lb.metric("balancer_refused_total{reason=\"denied\"}").await, 6.0);
    let explained = site::admin(&lb, "/v1/explain?path=/&client=192.0.2.1").await;
    assert_eq!(explained["outcome"], "refused", "{explained}");
    assert!(explained["why"].as_str().unwrap().contains("policy office"), "{explained}");
    let routes = site::admin(&lb, "/v1/routes").await;
    assert_eq!(
        routes["routes"][0]["options"][0],
        "policy office: deny 10.9.0.0/16, allow 127.0.1.0/24 10.0.0.0/8"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_follow_their_file_and_fail_closed() {
    let dir = tempfile::tempdir().unwrap();
    let (file, bob) = (dir.path().join("users"), user("bob", "b"));
    replace(&file, user("ann", "pä:ss") + &bob);
    let settings =
        "policies: { staff: { basicAuth: { usersFile: users } } }\nroutes: [{ service: web, policy: staff }]";
    let (_registry, _backend, lb) = site::start_in(dir, settings).await;
    let status = async |pair: &str| site::get(&lb, "/", &[("authorization", &basic(pair))]).await.status;

    let challenge = site::get(&lb, "/", &[]).await;
    assert_eq!(
        (challenge.status, &*challenge.header("www-authenticate")),
        (401, "Basic realm=\"staff\", charset=\"UTF-8\"")
    );
    assert_eq!(http2::get(&mut http2::connect(lb.http).await, "/").await.status, 401);
    for (pair, expected) in
        [("ann:pä:ss", 200), ("ann:pä:ss", 200), ("ann:b", 401), ("eve:b", 401), ("ann", 401)]
    {
        assert_eq!(status(pair).await, expected, "{pair}");
    }
    let two = [("authorization", &*basic("bob:b")), ("authorization", &*basic("root:x"))];
    assert_eq!(site::get(&lb, "/", &two).await.status, 401);
    assert_eq!(site::logged(&lb, "user", "ann").await["status"], 200);
    assert_eq!(lb.metric("balancer_authentications_total{result=\"admitted\"}").await, 2.0);

    // An unusable line must not keep a removed user's cached password valid.
    replace(&file, format!("{bob}new:$apr1$salt$hash\n"));
    eventually("ann is removed", async || status("ann:pä:ss").await == 401).await;
    assert_eq!(status("bob:b").await, 200);
    std::fs::remove_file(&file).unwrap();
    eventually("the missing file refuses everyone", async || status("bob:b").await == 503).await;
    replace(&file, &bob);
    eventually("the file is back", async || status("bob:b").await == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_come_before_the_rate_limit_and_that_before_the_password() {
    let dir = tempfile::tempdir().unwrap();
    replace(&dir.path().join("users"), user("ann", "a"));
    let settings = "
policies: { staff: { deny: 127.0.0.2, basicAuth: { usersFile: users } } }
routes: [{ service: web, policy: staff, rateLimit: { requests: 1, per: 1h, by: route } }]";
    let (_registry, _backend, lb) = site::start_in(dir, settings).await;
    let mut statuses = Vec::new();
    for last in [2, 1, 1, 2] {
        let mut client = Client::connect_from([127, 0, 0, last], lb.http).await.unwrap();
        statuses.push(client.get("/").await.unwrap().status);
    }
    assert_eq!(statuses, [403, 401, 429, 403]);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_password_check_does_not_hold_up_the_worker() {
    let dir = tempfile::tempdir().unwrap();
    // No password matches this hash, and a check takes longer than the test.
    replace(&dir.path().join("users"), user("ann", "a").replace("$04$", "$17$"));
    let settings = "
policies: { staff: { basicAuth: { usersFile: users } } }
routes: [{ match: { path: /staff }, service: web, policy: staff }, { service: web }]";
    let (_registry, _backend, lb) = site::start_in(dir, settings).await;
    let guess = |n: usize| {
        let request =
            request(Method::GET, "/staff", &[("authorization", &basic(&format!("nobody:{n}")))], "");
        tokio::spawn(client::send(lb.http, request))
    };
    // The ninth guess from one address finds the queue full. The others are waiting or being checked.
    let (refused, _, waiting) = futures_util::future::select_all((0..9).map(guess)).await;
    assert_eq!(refused.unwrap().unwrap().status, 429);
    assert_eq!(site::get(&lb, "/", &[]).await.status, 200);
    assert!(waiting.iter().all(|guess| !guess.is_finished()));
}

#[tokio::test(flavor = "multi_thread")]
async fn body_limit_counts_while_streaming_and_leaves_responses_alone() {
    let settings = "maxBodyBytes: 10\nroutes: [{ match: { path: /up }, service: web, maxBodyBytes: 1KiB }, { service: web }]";
    let (_registry, backend, lb) = site::start(settings).await;
    let post =
        async |path: &str, len: usize| client::post(lb.http, path, &"x".repeat(len)).await.unwrap().status;
    assert_eq!((post("/", 11).await, post("/up", 1025).await, backend.requests()), (413, 413, 0));
    assert_eq!((post("/", 10).await, post("/up", 1024).await), (200, 200));
    let chunked = async |body: &str| {
        let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
        client::raw(lb.http, format!("{head}{body}").as_bytes()).await
    };
    assert!(chunked("5\r\n12345\r\n5\r\n12345\r\n0\r\n\r\n").await.starts_with("HTTP/1.1 200"));
    // The refusal does not wait for the end of the body.
    assert!(chunked("5\r\n12345\r\n6\r\n123456\r\n").await.starts_with("HTTP/1.1 413"));
    assert_eq!(http2::post_streamed(lb.http, &["12345", "12345"]).await.status, 200);
    assert_eq!(http2::post_streamed(lb.http, &["12345", "123456"]).await.status, 413);
    let endless = Client::connect(lb.http)
        .await
        .unwrap()
        .sender()
        .send_request(request(Method::GET, "/sse", &[], ""))
        .await;
    assert_eq!(endless.unwrap().status(), 200);
    assert_eq!(site::logged(&lb, "reason", "too_large").await["status"], 413);
}

#[test]
fn check_shows_policies_and_refuses_those_that_would_not_protect() {
    let dir = tempfile::tempdir().unwrap();
    replace(&dir.path().join("users"), user("ann", "a"));
    replace(&dir.path().join("md5"), "ann:$apr1$salt$hash\n");
    // UTF-16 without a byte order mark.
    replace(&dir.path().join("wide"), String::from_iter(user("ann", "a").chars().flat_map(|c| [c, '\0'])));
    let config = "
policies:
  office: { allow: 10.0.0.0/8, basicAuth: { usersFile: users } }
routes: [{ service: web, policy: office, maxBodyBytes: 10MiB }]";
    let report = site::check(dir.path(), config).unwrap();
    assert!(report.contains("policy    office: allow 10.0.0.0/8, password of 1 user"), "{report}");
    assert!(report.contains(", policy office, body up to 10485760 bytes"), "{report}");
    let report = site::check(dir.path(), "policies: { a: { basicAuth: { usersFile: md5 } } }").unwrap();
    assert!(report.contains("md5: line 1: the password of \"ann\" is not hashed"), "{report}");
    let config = "policies: { p: { deny: ::1 } }
routes: [{ match: { path: /admin }, service: a, policy: p }, { match: { host: a.test }, service: a }]";
    assert!(site::check(dir.path(), config).unwrap().contains("a.test/ outranks /admin"));
    site::assert_refused(
        dir.path(),
        &[
            (
                "policies: { office: { deny: ::1 } }\nroutes: [{ service: a, policy: ofice }]",
                "did you mean \"office\"",
            ),
            ("routes:\n- service: a\n  policy:\n", "has no value"),
            ("policies: { a: {} }", "would admit everyone"),
            ("policies:\n  a:\n    allow:\n", "has no value"),
            ("policies: { a: { basicAuth: { usersFile: absent } } }", "cannot read absent"),
            ("policies: { a: { basicAuth: { usersFile: wide } } }", "save the file as UTF-8"),
            ("policies: { a: { allow: '10.0.0.0/8, ::1' } }", "write a list, as in [10.0.0.0/8, ::1]"),
            ("policies: { a: { allow: 10.0.0.0/8, satisfy: any } }", "needs allow, and either"),
            ("policies: { a: { forwardAuth: { service: s, path: auth } } }", "is not a path"),
            (
                "policies: { a: { forwardAuth: { service: s, path: /, copyHeaders: host } } }",
                "cannot be copied",
            ),
            ("maxBodyBytes: 0", "must be at least 1"),
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_routes_and_traefik_middlewares_name_policies() {
    let settings = "registryRoutes: true
tagRoutes: { formats: [traefik], hosts: ['*.test'] }
policies: { local: { allow: 127.0.0.1 }, office: { allow: 10.0.0.0/8 } }";
    let mut s = crate::registry_routes::System::start(settings).await;
    let tags = |host: &str, middlewares: &str| {
        let router = format!("traefik.http.routers.{host}");
        [format!("{router}.rule=Host(`{host}.test`)"), format!("{router}.middlewares={middlewares}")]
    };
    s.add(
        "web-1",
        serde_json::json!({"tags": ([tags("one", "local@file"), tags("both", "local,office")].concat())}),
    )
    .await;
    s.add("typo-1", serde_json::json!({"tags": tags("unknown", "local,ofice")})).await;
    for policy in ["local", "office", "absent"] {
        s.store("web", serde_json::json!({"match": {"host": format!("{policy}.test")}, "policy": policy}))
            .await;
    }
    let cases =
        [("local", 200), ("office", 403), ("absent", 503), ("one", 200), ("both", 403), ("unknown", 503)];
    for (host, status) in cases {
        assert_eq!(
            site::get(&s.lb, "/", &[("host", &format!("{host}.test"))]).await.status,
            status,
            "{host}"
        );
    }
    assert_eq!((s.backends[0].requests(), s.backends[1].requests()), (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn other_spellings_of_a_protected_path_are_refused() {
    let routes = serde_json::json!([
        {"match": {"path": ["/admin", "/büro", {"exact": "/one"}, {"regex": "/u/[0-9]+"}, "/old/*"]}, "policy": "office"},
        {"match": {"path": "/report", "method": "GET"}, "policy": "office"},
        {"match": {"path": ["/", "/admin/open"]}},
        {"match": {"path": ["/admin.css", {"exact": "/admin.js"}]}},
        {"match": {"host": "open.test"}},
    ]);
    let mut routes = routes.as_array().unwrap().clone();
    routes.iter_mut().for_each(|route| route["service"] = "web".into());
    for source in ["registryRoutes: true".to_owned(), format!("routes: {}", serde_json::json!(routes))] {
        let settings = format!("policies: {{ office: {{ allow: 10.0.0.0/8 }} }}\n{source}");
        let mut s = crate::registry_routes::System::start(&settings).await;
        for route in routes.iter().filter(|_| source.starts_with("registry")) {
            s.store("web", route.clone()).await;
        }
        s.add("web-1", serde_json::json!({})).await;
        let lb = s.lb;
        for (want, paths) in [
            (403, "/admin/X /x/../admin /one /old/x"),
            (400, "/Admin /%41DMIN/x /admin/../x /Admin/%2e%2e/x /admin/../admin/open /Admin;x /Old/x"),
            (400, "/one/ /ONE /U/1 /u/1/ /B%C3%9CRO"),
            (
                400,
                "/admin.json /Admin.JSON/ /admin%2Ejson /admin. /admin.tar.gz /admin.json;x /one.xml /u/1.json",
            ),
            (400, "/index.php/admin/users /INDEX.PHP/one.json /admin.php/users /report.csv"),
            (400, "/admin%20 /%09admin/x /admin%C2%A0 /admin%20.json /one.json%20 /admin%3Fx /one%23"),
            (200, "/Administrator /X/../y /admin/open/X /one/two"),
            (
                200,
                "/administrators /administrators.json /admin-guide.pdf /.admin /x/admin.json /one/two.json",
            ),
            (200, "/admin.css /admin.js /admin/open/a.json /admin.v2/x /index.php/shop /admin%20guide"),
        ] {
            for path in paths.split(' ') {
                assert_eq!(site::get(&lb, path, &[]).await.status, want, "{path} with {source}");
            }
        }
        assert_eq!(site::get(&lb, "/Admin", &[("host", "open.test")]).await.status, 200);
        assert_eq!(
            client::send(lb.http, request(Method::HEAD, "/report", &[], "")).await.unwrap().status,
            400
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_address_can_replace_authentication() {
    let dir = tempfile::tempdir().unwrap();
    replace(&dir.path().join("users"), user("ann", "a") + "new:$apr1$salt$hash\n");
    let settings = "
policies:
  staff: { satisfy: any, allow: 127.0.1.0/24, deny: 127.0.1.9, basicAuth: { usersFile: users, realm: Büro } }
  sso: { satisfy: any, allow: 127.0.1.0/24, forwardAuth: { service: absent, path: /, copyHeaders: x-user } }
routes: [{ service: web, policy: staff }, { match: { path: /sso }, service: web, policy: sso }]";
    let (_registry, _backend, lb) = site::start_in(dir, settings).await;
    let send = async |from: [u8; 4], path: &str, header: (&str, &str)| {
        let mut client = Client::connect_from(from, lb.http).await.unwrap();
        client.send(request(Method::GET, path, &[header], "")).await.unwrap()
    };
    let (inside, outside, denied) = ([127, 0, 1, 2], [127, 0, 0, 2], [127, 0, 1, 9]);
    for (from, pair, want) in
        [(inside, "", 200), (outside, "new:x", 401), (outside, "ann:a", 200), (denied, "ann:a", 403)]
    {
        assert_eq!(send(from, "/", ("authorization", &basic(pair))).await.status, want, "{from:?} {pair}");
    }
    assert_eq!(send(outside, "/sso", ("x-user", "forged")).await.status, 503);
    for (path, arrives) in [("/", true), ("/sso", false)] {
        assert_eq!(
            send(inside, path, ("x-user", "forged")).await.json().to_string().contains("forged"),
            arrives
        );
    }
}
