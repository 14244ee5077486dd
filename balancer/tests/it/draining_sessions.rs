//! `stickyWhileDraining`: a draining instance keeps its sessions and gets no new ones.

use http::Method;

use crate::balancer::{Balancer, eventually, system_with};
use crate::client;

/// Sends a request with `cookie`. Returns the instance and the cookie that the response sets, or an empty string.
async fn visit(lb: &Balancer, cookie: &str) -> (String, String) {
    let request = client::request(Method::GET, "/", &[("cookie", cookie)], "");
    let response = client::send(lb.http, request).await.unwrap();
    let cookie = response.header("set-cookie");
    (response.header("x-instance"), cookie.split(';').next().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_instance_keeps_its_sessions_until_maintenance() {
    for secret in ["stickySecret: of-all-our-balancers\n", ""] {
        let settings = format!("strategy: sticky_sessions\nstickyWhileDraining: true\n{secret}");
        let (registry, backends, lb) = system_with(3, &settings).await;
        let mut sessions = Vec::new();
        for _ in 0..60 {
            sessions.push(visit(&lb, "a=b").await);
        }
        assert!(sessions.iter().any(|(instance, _)| instance == "b0"));

        registry.put("b0", &backends[0].url(), "DRAINING");
        lb.wait_for_rotation(&["b1", "b2"]).await;
        for (instance, cookie) in &sessions {
            assert_eq!(visit(&lb, cookie).await, (instance.clone(), String::new()), "{secret}");
        }
        for _ in 0..30 {
            let (instance, cookie) = visit(&lb, "a=b").await;
            assert_ne!(instance, "b0", "a new session went to the draining instance");
            assert_eq!(visit(&lb, &cookie).await.0, instance);
        }

        registry.put("b0", &backends[0].url(), "MAINTENANCE");
        eventually("b0 is in maintenance", async || lb.endpoint("b0", "state").await == "maintenance").await;
        for (_, cookie) in &sessions {
            assert_ne!(visit(&lb, cookie).await.0, "b0");
        }
    }
}
