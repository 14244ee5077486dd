//! Status overrides, and the status in heartbeats.

use serde_json::json;

use super::{Adapters, Client, ROOT, until};

#[tokio::test]
async fn overrides_and_heartbeats_change_the_status() {
    let adapters = Adapters::start_secured(1, &[]).await;
    let client = Client::of(&adapters, 0).with_token(ROOT);
    let operator = client.with_token(&adapters.token("operator", &["operate:web"]).await);
    assert_eq!(client.register("WEB", json!({ "status": "OUT_OF_SERVICE", "hostName": "h1" })).await, 204);
    assert_eq!(operator.status("PUT apps/WEB/h1/status?value=UP").await, 403);
    for (request, expected) in [
        ("PUT apps/WEB/h1/status?value=UP", ["UP", "UP"]),
        ("PUT apps/WEB/h1?status=OUT_OF_SERVICE&lastDirtyTimestamp=10", ["UP", "UP"]),
        ("DELETE apps/WEB/h1/status", ["OUT_OF_SERVICE", "DRAINING"]),
        ("PUT apps/WEB/h1?status=UP&lastDirtyTimestamp=9", ["OUT_OF_SERVICE", "DRAINING"]),
        ("PUT apps/WEB/h1?status=UP&lastDirtyTimestamp=10", ["UP", "UP"]),
        ("PUT apps/WEB/h1/status?value=DOWN", ["DOWN", "MAINTENANCE"]),
        ("PUT apps/WEB/h1?status=STARTING", ["STARTING", "MAINTENANCE"]),
        ("PUT apps/WEB/h1?status=UP", ["DOWN", "MAINTENANCE"]),
    ] {
        assert_eq!(client.status(request).await, 200, "{request}");
        assert_eq!(client.statuses(&adapters).await, expected, "{request}");
    }
    assert_eq!(operator.status("PUT apps/WEB/h1/status?value=UP").await, 200);
    assert_eq!(client.statuses(&adapters).await, ["UP", "UP"]);
    let native = adapters.native("GET /v1/instances/eureka:web:h1", "").await.json();
    assert_eq!(native["instance"]["metadata"]["fallback-address"], "127.0.0.1");

    assert_eq!(client.register("JOB", json!({ "lastDirtyTimestamp": null })).await, 204);
    assert_eq!(client.status("PUT apps/JOB/h1?lastDirtyTimestamp=10").await, 200);
    assert_eq!(client.status("PUT apps/JOB/h1?lastDirtyTimestamp=9999999999999").await, 404);

    // An override ends with the lease, and maintenance through the native API does not.
    assert_eq!(client.status("PUT apps/WEB/h1/status?value=OUT_OF_SERVICE").await, 200);
    let held = adapters.native("PUT /v1/instances/eureka:job:h1/status", r#"{"status":"MAINTENANCE"}"#).await;
    assert_eq!(held.status, 200, "{held:?}");
    assert_eq!(client.register("PAY", json!({ "overriddenStatus": "OUT_OF_SERVICE" })).await, 204);
    // The leases end one at a time, because self-preservation would keep all three.
    for (app, expected) in [("WEB", "UP"), ("PAY", "UP"), ("JOB", "OUT_OF_SERVICE")] {
        assert_eq!(client.register(app, json!({ "leaseInfo": { "durationInSecs": 1 } })).await, 204);
        until("the lease expires", async || client.status(&format!("GET apps/{app}")).await == 404).await;
        assert_eq!(client.register(app, json!({})).await, 204);
        assert_eq!(client.get(&format!("apps/{app}/h1"), "instance").await["status"], expected);
    }
}
