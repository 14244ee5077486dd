//! The token of the admin API.

use http::Method;
use serde_json::Value;

use crate::admin::assert_documented;
use crate::balancer::{Balancer, command, eventually};
use crate::client::{self, TestResponse, request};
use crate::registry::Registry;
use crate::tls_backend::replace;

const FIRST: &str = "first-0123456789abcdef";
const SECOND: &str = "second-0123456789abcdef";

async fn send(lb: &Balancer, method: Method, path: &str, authorization: Option<&str>) -> TestResponse {
    let headers: Vec<_> = authorization.map(|value| ("authorization", value)).into_iter().collect();
    client::send(lb.admin, request(method, path, &headers, "")).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_probes_and_static_files_are_open_and_the_token_can_be_rotated() {
    let (registry, dir) = (Registry::start().await, tempfile::tempdir().unwrap());
    let file = dir.path().join("admin.token");
    replace(&file, format!("\u{feff}# For the operators\r\n  {FIRST} \r\n\r\n"));
    let mut lb =
        Balancer::spawn_in(dir, &["--registry", &registry.url(), "--admin-token-file", "admin.token"], "")
            .await;
    eventually("the balancer is ready", async || lb.ready().await).await;

    let document = client::get(lb.admin, "/openapi.json").await.unwrap().json();
    let (valid, mut open) = (format!("bearer  {FIRST}"), Vec::new());
    let invalid = [
        format!("Bearer {FIRST}x"),
        format!("Bearer {}", &FIRST[..20]),
        format!("Basic {FIRST}"),
        FIRST.into(),
    ];
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let method: Method = method.to_uppercase().parse().unwrap();
            if send(&lb, method.clone(), path, None).await.status != 401 {
                assert_eq!(operation["security"], Value::Null, "{path}");
                open.push(path.as_str());
                continue;
            }
            for authorization in
                invalid.iter().map(String::as_str).chain(["Bearer", "Bearer # For the operators"])
            {
                let response = send(&lb, method.clone(), path, Some(authorization)).await;
                assert_eq!(response.status, 401, "{path} with {authorization}");
                assert!(
                    response.header("www-authenticate").starts_with("Bearer")
                        && operation["security"].is_array()
                );
                assert_documented(&document, operation, &response, path);
            }
            if method == Method::GET {
                assert_eq!(send(&lb, Method::HEAD, path, None).await.status, 401, "{path}");
            }
            if path != "/v1/drain" {
                assert_eq!(send(&lb, method, path, Some(&valid)).await.status, 200, "{path}");
            }
        }
    }
    open.sort_unstable();
    assert_eq!(open, ["/", "/livez", "/openapi.json", "/readyz"]);
    assert_eq!(client::get(lb.admin, "/assets/main.js").await.unwrap().status, 200);
    assert_eq!(client::get(lb.http, "/metrics").await.unwrap().status, 404);
    assert!(lb.ready().await, "no request has started a drain");

    let is_valid = async |token| {
        send(&lb, Method::GET, "/v1/routes", Some(&format!("Bearer {token}"))).await.status == 200
    };
    replace(&file, format!("{FIRST}\n{SECOND}\n"));
    eventually("the second token is valid", async || is_valid(SECOND).await).await;
    assert!(is_valid(FIRST).await);
    replace(&file, SECOND);
    eventually("the first token is revoked", async || !is_valid(FIRST).await).await;
    replace(&file, "");
    eventually("the empty file is reported", async || {
        assert!(is_valid(SECOND).await && !is_valid("").await);
        lb.log().contains("it has no token")
    })
    .await;

    assert_eq!(send(&lb, Method::POST, "/v1/drain", Some(&format!("Bearer {SECOND}"))).await.status, 202);
    assert!(lb.exited().await.success());
    assert!(!lb.log().contains("0123456789abcdef"));
}

#[test]
fn a_weak_token_is_refused_and_not_shown() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("c.yaml"), "port: 0\nadminTokenFile: admin.token\n").unwrap();
    for weak in ["hunter2", "hunter2 hunter2 hunter2"] {
        std::fs::write(dir.path().join("admin.token"), format!("{FIRST}\n{weak}\n")).unwrap();
        let output = command(dir.path()).args(["check", "c.yaml"]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(78) && error.contains("line 2") && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn token_file_may_be_in_utf16_and_have_comments() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("c.yaml"), "port: 0\nadminTokenFile: admin.token\n").unwrap();
    let text = format!("\u{feff}# For the operators\r\n{FIRST} # since May\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(dir.path().join("admin.token"), utf16).unwrap();
    let output = command(dir.path()).args(["check", "c.yaml"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
