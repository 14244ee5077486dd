//! Who may read and write the rows of tables.

use serde_json::json;

use super::{ROOT, Secured, assert_denied};

#[tokio::test]
async fn rows_are_limited_to_their_grants_and_stay_out_of_the_audit_log() {
    let secured = Secured::start(1, &[]).await;
    let node = &secured.leader;
    let (web, sealer) =
        (secured.token("web", &["read:web"]).await, secured.token("lb", &["certificates"]).await);
    let others = secured.token("others", &["balance", "operate", "deploy", "route", "admin:web"]).await;

    // "c2VhbGVk" is "sealed".
    let write = json!({ "writes": [{ "key": "a.com", "value": "c2VhbGVk" }] }).to_string();
    for (request, body) in
        [("POST /v1/tables/certificates/rows", &*write), ("GET /v1/tables/certificates/rows", "")]
    {
        assert_denied(&node.call(&others, request, body).await, "certificates");
        assert_eq!(node.call(&sealer, request, body).await.status, 200);
    }
    assert_eq!(node.call(&sealer, "POST /v1/tables/pauses/rows", &write).await.status, 409);
    assert_denied(&node.call(&others, "GET /v1/tables/hosts/rows", "").await, "admin");
    for request in ["GET /v1/tables/pauses/rows", "GET /v1/instances", "GET /v1/status"] {
        assert_denied(&node.call(&sealer, request, "").await, "read");
    }

    let rows = json!({ "rows": [{ "key": "web" }, { "key": "web2" }] }).to_string();
    assert_eq!(node.call(ROOT, "POST /v1/tables/pauses/restore", &rows).await.json()["restored"], 2);
    let own = node.call(&web, "GET /v1/tables/pauses/rows", "").await.json();
    assert_eq!((own["rows"].as_array().map(Vec::len), &own["rows"][0]["key"]), (Some(1), &json!("web")));
    // A caller with other grants must not continue from this cursor, or it would miss rows.
    let next = format!("GET /v1/tables/pauses/rows?cursor={}", own["cursor"].as_str().expect("a cursor"));
    assert_eq!(node.call(&web, &next, "").await.json()["resetRows"], json!(null));
    assert_eq!(node.call(&others, &next, "").await.json()["resetRows"], true);
    assert_denied(&node.call(&web, "POST /v1/tables/pauses/wait", r#"{"keys":["web2"]}"#).await, "read:web2");

    let log = || std::fs::read_to_string(secured.file("audit.log")).expect("readable");
    super::eventually("the write is in the audit log", async || log().contains(r#""written":["a.com"]"#))
        .await;
    assert!(!log().contains("c2VhbGVk") && !log().contains("sealed"), "{}", log());
}
