use super::*;

/// Only the registry can report that a call had no effect, even if a gateway's JSON looks similar.
#[test]
fn gateway_error_leaves_the_outcome_unknown() {
    let read = |body: &str| {
        let failure = parse_error(StatusCode::SERVICE_UNAVAILABLE, body.as_bytes());
        (failure.reached, failure.error.is_retryable(), failure.error.had_no_effect())
    };
    let own = r#"{"title": "not ready", "code": "NOT_READY", "retryable": true, "had_no_effect": true}"#;
    assert_eq!(read(own), (true, true, true));
    assert_eq!(read(r#"{"code": "UPSTREAM_TIMEOUT", "message": "no answer"}"#), (false, true, false));
    assert_eq!(read("<html>"), (false, true, false));
}
