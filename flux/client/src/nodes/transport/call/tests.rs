use expect_test::expect;

use super::*;

/// These are the forms that the API reference documents.
#[test]
fn rest_requests_keep_their_form() {
    let (id, consistency) = (|| "a/b c".to_owned(), wire::Consistency::Stale.into());
    let instance = Some(wire::Instance { id: id(), ..Default::default() });
    let settings =
        wire::UpdateSettingsRequest { service: "web".into(), min_ready: Some(0), ..Default::default() };
    let requests: [&dyn Request; 9] = [
        &wire::RegisterRequest { instance, expected_revision: Some(0), ..Default::default() },
        &wire::HeartbeatRequest { beats: vec![wire::Beat { id: id(), reg_rev: 7 }] },
        &wire::DeregisterRequest { id: id(), why: "x&y".into(), ..Default::default() },
        &wire::GetRequest { id: id(), consistency, min_revision: 3 },
        &wire::ListRequest::default(),
        &wire::ListRequest { service: "web".into(), at_revision: 5, ..Default::default() },
        &wire::PromoteRequest { id: 4 },
        &wire::TransferLeadershipRequest { to: 2 },
        &settings,
    ];
    let lines = requests.map(|request| {
        let RestRequest { method, path_and_query, body, .. } = request.rest();
        format!("{method} {path_and_query} {}", String::from_utf8_lossy(&body)).trim_end().to_owned()
    });
    expect![[r#"
        PUT /v1/instances/a%2Fb%20c?expected_revision=0 {"id":"a/b c"}
        POST /v1/instances/a%2Fb%20c/heartbeat?reg_rev=7
        DELETE /v1/instances/a%2Fb%20c?why=x%26y
        GET /v1/instances/a%2Fb%20c?consistency=stale&min_revision=3
        GET /v1/instances
        GET /v1/services/web?at=5
        POST /v1/members/4/promote
        POST /v1/leader/transfer?to=2
        PATCH /v1/services/web/settings {"service":"web","minReady":0}"#]]
    .assert_eq(&lines.join("\n"));
}
