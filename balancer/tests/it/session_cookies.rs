//! The cookies of sticky sessions: caching, `Secure`, and applications that set their own `SESSIONID`.

use http::Method;

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually, system_with};
use crate::client::{self, Client, TestResponse, request};
use crate::registry::Registry;
use crate::{http2, listeners};

const STICKY: &str = "strategy: sticky_sessions\n";
const SECRET: &str = "stickySecret: a-secret-of-more-than-sixteen-bytes\n";

async fn get(lb: &Balancer, headers: &[(&str, &str)]) -> TestResponse {
    client::send(lb.http, request(Method::GET, "/reply", headers, "")).await.unwrap()
}

/// Returns the `Cookie` header that a browser would send after `response`.
fn cookies(response: &TestResponse) -> String {
    let set = response.header("set-cookie");
    set.split('|').filter_map(|cookie| cookie.split(';').next()).collect::<Vec<_>>().join("; ")
}

#[tokio::test(flavor = "multi_thread")]
async fn only_responses_that_set_the_cookie_become_private() {
    let route = "routes: [{ service: web, responseHeaders: { add: { cache-control: s-maxage=600 } } }]\n";
    let cacheable =
        [("x-reply-cache-control", "public, max-age=60"), ("x-reply-cdn-cache-control", "max-age=9")];
    for secret in ["", SECRET] {
        let (_registry, _backends, lb) = system_with(1, &format!("{STICKY}{secret}{route}")).await;
        let first = get(&lb, &cacheable).await;
        assert_eq!(first.header("cache-control"), "private, max-age=60");
        assert_eq!(first.header("cdn-cache-control"), "");
        let later = get(&lb, &[cacheable[0], cacheable[1], ("cookie", &cookies(&first))]).await;
        assert_eq!(later.header("cache-control"), "public, max-age=60|s-maxage=600");
        assert_eq!(later.header("cdn-cache-control"), "max-age=9");
        let over_http2 = http2::get(&mut http2::connect(lb.http).await, "/").await;
        assert_eq!(over_http2.header("cache-control"), "private");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cookie_is_secure_if_the_client_used_tls() {
    let (registry, backend, dir) =
        (Registry::start().await, Backend::start("b0"), tempfile::tempdir().unwrap());
    registry.register("b0", &backend.url());
    let certificate = listeners::certificate(dir.path(), "a.example");
    let config = format!(
        "{STICKY}serviceRegistryURL: {}\ntrustedProxies: [127.0.0.2]\nlisteners:\n- address: 127.0.0.1:0\n\
         - {{ address: '127.0.0.1:0', tls: {{ certificates: [{{ cert: a.example.pem, key: a.example.key }}] }} }}\n",
        registry.url()
    );
    let lb = Balancer::spawn_in(dir, &[], &config).await;
    lb.wait_for_rotation(&["b0"]).await;
    let is_secure = async |client: anyhow::Result<Client>| {
        let sent = request(Method::GET, "/", &[("x-forwarded-proto", "https")], "");
        client.unwrap().send(sent).await.unwrap().header("set-cookie").ends_with("; Secure")
    };
    let tls = listeners::connect(lb.listeners[1], "a.example", &certificate).await.unwrap();
    assert!(is_secure(Client::over(tls).await).await);
    assert!(is_secure(Client::connect_from([127, 0, 0, 2], lb.http).await).await);
    assert!(!is_secure(Client::connect_from([127, 0, 0, 3], lb.http).await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn session_stays_where_the_application_set_its_cookie() {
    let (registry, _backends, lb) = system_with(3, STICKY).await;
    let other = Balancer::start(&registry, &["--strategy", "sticky_sessions"]).await;
    other.wait_for_rotation(&["b0", "b1", "b2"]).await;
    for n in 0..20 {
        // Half of the clients already have a session, which the login replaces.
        let before = if n % 2 == 0 { cookies(&get(&lb, &[]).await) } else { String::new() };
        let set = format!("SESSIONID=user-{n}; Path=/");
        let login = get(&lb, &[("cookie", &before), ("x-reply-set-cookie", &set)]).await;
        assert_eq!(login.header("cache-control"), "private");
        for lb in [&lb, &other] {
            let next = get(lb, &[("cookie", &cookies(&login))]).await;
            assert_eq!(next.header("x-instance"), login.header("x-instance"));
            assert_eq!(next.header("set-cookie"), "");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn added_cookie_has_the_scope_and_lifetime_of_the_application_cookie() {
    let (_registry, _backends, lb) = system_with(1, STICKY).await;
    for (theirs, ours) in [
        ("SESSIONID=a; Path=/app", "Path=/; HttpOnly"),
        ("SESSIONID=; max-age=0", "Path=/; HttpOnly; max-age=0"),
        (
            "SESSIONID=a; Domain=shop.example; HttpOnly; SameSite=None; Secure",
            "Path=/; HttpOnly; Domain=shop.example; SameSite=None; Secure",
        ),
    ] {
        let set = get(&lb, &[("x-reply-set-cookie", theirs)]).await.header("set-cookie");
        let (kept, added) = set.split_once('|').unwrap();
        assert_eq!((kept, added.split_once("; ").unwrap().1), (theirs, ours));
    }
    let set = get(&lb, &[("x-reply-set-cookie", "OTHER=1")]).await.header("set-cookie");
    assert!(set.starts_with("OTHER=1|SESSIONID="), "{set}");
    assert!(set.ends_with("; Path=/; Max-Age=86400; HttpOnly; SameSite=Lax"), "{set}");
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_session_follows_a_login_made_while_its_endpoint_is_down() {
    let (_registry, mut backends, lb) =
        system_with(2, &format!("{STICKY}{SECRET}healthCheckInterval: 50ms\n")).await;
    let first = get(&lb, &[]).await;
    let home = backends.iter_mut().find(|backend| backend.id == first.header("x-instance")).unwrap();
    home.kill();
    eventually("the endpoint is down", async || lb.endpoint(&home.id, "state").await != "up").await;
    let login = get(&lb, &[("cookie", &cookies(&first)), ("x-reply-set-cookie", "SESSIONID=user")]).await;
    assert!(cookies(&login).contains("LBSESSION="), "{:?}", login.headers);
    home.revive();
    lb.wait_for_rotation(&["b0", "b1"]).await;
    let next = get(&lb, &[("cookie", &cookies(&login))]).await;
    assert_eq!(next.header("x-instance"), login.header("x-instance"));
}
