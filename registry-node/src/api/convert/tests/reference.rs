//! Generates the manual's table of error codes from the responses that the node builds.

use testkit::docs::{assert_current, table};

use super::*;
use crate::http::reply::Problem;

/// The meaning of each code. Links are relative to `docs/reference`.
const MEANINGS: &[(&str, &str)] = &[
    ("NOT_READY", "No effect. The node cannot serve the call yet. Retry on the leader or another node."),
    ("NO_LEADER", "No effect. The node knows no leader. Retry, or try another node."),
    ("OVERLOADED", "No effect. A [limit](node-configuration.md#limits) was reached. Retry later."),
    ("DISK_FULL", "No effect. Retry when there is [free space](node.md#full-disk)."),
    ("UNKNOWN_OUTCOME", "May have taken effect. Read the record, or retry with the same `client` and `seq`."),
    ("NOT_FOUND", "The instance is not registered, or the session has ended."),
    ("PRECONDITION", "The record is not at `expected_revision`."),
    ("SUPERSEDED", "`reg_rev` belongs to an earlier registration."),
    ("STALE_SEQUENCE", "`seq` is too old for its outcome to be known."),
    ("REFUSED", "The current state does not allow the operation."),
    (
        "LOST_BALANCERS",
        "A deploy or restart was refused, because all balancers are [lost](deploys.md#lost-balancers).",
    ),
    ("COMPACTED", "The revision is no longer available."),
    ("INVALID", "A field is invalid. The detail names it."),
    ("UNAUTHENTICATED", "The token is missing, unknown, expired or revoked."),
    ("PERMISSION_DENIED", "The caller lacks the grant that the detail names."),
    ("UNSUPPORTED", "Not all nodes support the call yet."),
    ("TLS_REQUIRED", "The port accepts only [TLS](access-control.md#tls)."),
    ("LEASE_LOST", "Register again."),
    ("MALFORMED", "The request cannot be parsed, or a value has the wrong type."),
    ("CROSS_ORIGIN", "A [browser](#requests-from-browsers) sent the request for another site."),
    ("TOO_LARGE", "The body exceeds 1 MiB."),
    ("NO_SUCH_PATH", "Unknown path."),
    ("NO_SUCH_METHOD", "Wrong method for this path."),
    ("INTERNAL", "A bug. The outcome is unknown."),
];

/// The files that spell the codes.
const SOURCES: [&str; 2] =
    [include_str!("../../../../core/src/error.rs"), include_str!("../../../http/reply.rs")];

/// Returns each error with its gRPC status, if a gRPC call can end with it.
fn every_problem() -> Vec<(Problem, Option<Code>)> {
    let of_registry = |error: Error| (Problem::of(&error, None), Some(wire(&error).grpc));
    // No call returns `Error::Unsupported`.
    let returned = every_error().into_iter().filter(|error| !matches!(error, Error::Unsupported { .. }));
    let mut problems = Vec::from_iter(returned.map(of_registry));
    problems.extend([
        (Problem::tls_required(String::new()), Some(Code::FailedPrecondition)),
        (Problem::cross_origin(String::new()), Some(Code::PermissionDenied)),
        (Problem::lease_lost(""), None),
        (Problem::malformed(""), None),
        (Problem::too_large(0), None),
        (Problem::no_such_path(String::new()), None),
        (Problem::no_such_method(String::new()), None),
        (Problem::internal(""), None),
    ]);
    problems
}

/// Returns the name of a status as the gRPC specification spells it.
fn grpc_name(code: Code) -> String {
    let name = format!("{code:?}");
    let words = name.chars().flat_map(|letter| [letter.is_uppercase().then_some('_'), Some(letter)]);
    format!("`{}`", String::from_iter(words.flatten().skip(1)).to_uppercase())
}

#[test]
fn generated_error_codes_are_current() {
    let mut rows = Vec::from_iter(every_problem().into_iter().map(|(problem, grpc)| {
        let problem = serde_json::to_value(problem).expect("a problem is JSON");
        let code = problem["code"].as_str().expect("a problem has a code");
        let meaning = MEANINGS.iter().find(|(known, _)| *known == code);
        let (_, meaning) = meaning.unwrap_or_else(|| panic!("add {code} to MEANINGS"));
        let grpc = grpc.map(grpc_name).unwrap_or_default();
        [format!("`{code}`"), problem["status"].to_string(), grpc, (*meaning).to_owned()]
    }));
    rows.sort();
    rows.dedup();
    let is_code = |text: &&str| text.len() > 3 && text.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    for code in SOURCES.iter().flat_map(|source| source.split('"')).filter(is_code) {
        assert!(rows.iter().any(|row| row[0] == format!("`{code}`")), "add {code} to every_problem");
    }
    assert_current("error codes", &[("registry".into(), table(["Code", "HTTP", "gRPC", "Meaning"], rows))]);
}
