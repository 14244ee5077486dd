//! The service, the version and the gRPC status in the access log, in spans and in metrics.

use bytes::Bytes;
use h2::Reason;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use serde_json::json;

use crate::balancer::{eventually, system_with};
use crate::scripted::{Connection, ScriptedBackend};
use crate::traces::Collector;
use crate::{access_log, client, http2};

/// Ends each call as its path says.
async fn serve(connection: Connection) {
    let Ok(mut connection) = h2::server::handshake(connection.stream).await else { return };
    let mut unanswered = Vec::new();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let head = Response::builder().header("content-type", "application/grpc");
        match request.uri().path().rsplit_once('/').unwrap() {
            ("/head", code) => {
                drop(respond.send_response(head.header("grpc-status", code).body(()).unwrap(), true))
            }
            ("/http", status) => drop(respond.send_response(head.status(status).body(()).unwrap(), true)),
            ("/reset", code) => respond.send_reset(Reason::from(code.parse::<u32>().unwrap())),
            (_, "hang") => unanswered.push(respond),
            (kind, code) => {
                let Ok(mut body) = respond.send_response(head.body(()).unwrap(), false) else { continue };
                let _ = body.send_data(Bytes::from_static(&[0; 5]), kind != "/trailer");
                if kind == "/trailer" {
                    let trailer = ("grpc-status".parse().unwrap(), code.parse().unwrap());
                    let _ = body.send_trailers(HeaderMap::from_iter([trailer]));
                }
            }
        }
    }
}

fn call(path: &str) -> Request<Full<Bytes>> {
    Request::post(format!("http://a{path}"))
        .header("content-type", "application/grpc")
        .body(Full::default())
        .unwrap()
}

fn series(service: &str, version: &str, status: u16, grpc_status: &str) -> String {
    format!(
        r#"balancer_service_requests_total{{grpc_status="{grpc_status}",service="{service}",status="{status}",version="{version}"}}"#
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn each_end_of_a_call_is_recorded_with_the_status_that_the_client_sees() {
    let (dir, collector) = (tempfile::tempdir().unwrap(), Collector::start(0).await);
    let log = dir.path().join("access.log");
    let routes = "routes: [{match: {path: /absent}, service: pay}, {service: web}]";
    let (registry, _, lb) =
        system_with(0, &format!("{routes}\naccessLog: {}\n{}", log.display(), collector.config(1.0))).await;
    let backend = ScriptedBackend::start(serve).await;
    registry.register_as("g", &backend.url, &json!({"version": "v7", "metadata": {"protocol": "h2c"}}));
    lb.wait_for_rotation(&["g"]).await;
    let mut client = http2::connect::<Full<Bytes>>(lb.http).await;
    for (path, status, code, is_error) in [
        ("/hang", 499, 1, false),
        ("/trailer/0", 200, 0, false),
        ("/trailer/13", 200, 13, true),
        ("/trailer/999", 200, 2, true),
        ("/head/5", 200, 5, false),
        ("/head/15", 200, 15, true),
        ("/no-status", 200, 2, true),
        ("/http/404", 404, 12, true),
        ("/reset/11", 502, 8, true),
        ("/absent", 503, 14, true),
    ] {
        let response = client.send_request(call(path));
        if path == "/hang" {
            eventually("the call is in flight", async || lb.endpoint("g", "in_flight").await == 1).await;
            drop(response);
        } else if let Ok(response) = response.await {
            response.into_body().collect().await.unwrap();
        }
        let (service, version) = if path == "/absent" { ("pay", None) } else { ("web", Some("v7")) };
        let line = access_log::line(&log, path).await;
        let logged = ["service", "version", "status", "grpc_status"].map(|name| &line[name]);
        assert_eq!(json!(logged), json!([service, version, status, code]), "{line}");
        let (span, _) = collector.request(path).await;
        let traced = ["balancer.service", "balancer.version", "rpc.grpc.status_code"]
            .map(|name| span.attributes.get(name));
        assert_eq!(json!(traced), json!([service, version, code.to_string()]), "{span:?}");
        assert_eq!(span.status.is_some(), is_error, "{span:?}");
        assert!(
            lb.metric(&series(service, version.unwrap_or_default(), status, &code.to_string())).await >= 1.0
        );
    }
    assert_eq!(lb.metric(r#"balancer_service_failed_attempts_total{service="web",version="v7"}"#).await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_changes_its_version_is_counted_under_each() {
    let (registry, backends, lb) = system_with(1, "").await;
    for version in ["v1", "v2"] {
        registry.register_as("b0", &backends[0].url(), &json!({"version": version}));
        eventually("the balancer has the version", async || {
            lb.endpoints().await["revision"] == registry.revision()
        })
        .await;
        lb.wait_for_rotation(&["b0"]).await;
        for _ in 0..10 {
            assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
        }
        let expected = format!("{} 10\n", series("web", version, 200, ""));
        eventually(&expected, async || lb.metrics().await.contains(&expected)).await;
    }
}
