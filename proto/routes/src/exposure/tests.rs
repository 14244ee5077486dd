use http::Method;
use proptest::prelude::*;

use super::*;
use crate::Shorthand;
use crate::matcher::Matcher;
use crate::rules::MatchInput;

/// Parses addresses. `!` gives one a policy, `-` strips its prefix, and `~` starts a regex on the host `a`.
fn routes(text: &str) -> Vec<StoredRoute> {
    let route = |word: &str| match word.strip_prefix('~') {
        Some(regex) => {
            let json = serde_json::json!({"match": {"host": "a", "path": {"regex": regex}}});
            StoredRoute::from_json("web", &json.to_string())
        }
        None => {
            let options = Shorthand {
                strip_prefix: word.contains('-'),
                buffer_requests: false,
                response_timeout: None,
                policy: word.contains('!').then(|| "p".into()),
            };
            StoredRoute::from_shorthand("web", word.trim_end_matches(['!', '-']), &options)
        }
    };
    text.split_whitespace().map(|word| route(word).unwrap()).collect()
}

#[test]
fn changes_are_losses_or_warnings_or_harmless() {
    for (before, after, want) in [
        ("a!", "a b", "loss"),
        ("a!", "b", "loss"),
        ("a!", "a! a/x", "loss"),
        ("a a/x!", "a", "loss"),
        ("*.a!", "*.a! b.a", "loss"),
        ("/x!", "/x! a", "loss"),
        ("a/x!", "a/x! ~.*css", "loss"),
        ("a/x!", "a/x! ~/y?x", "loss"),
        ("a/x!", "a/x! ~/y/.*", ""),
        ("a a/x!", "a a/x! b", "loss"),
        ("a b", "a a/x! b", "warning"),
        ("a! b", "a! b b/x", "warning"),
        ("a/x!", "a/x! a/y-", "loss"),
        ("a!", "", "warning"),
        ("a a/x!", "a a/x! b b/x!", ""),
        ("a/x!", "a a/x!", ""),
        ("a a/x!", "a!", ""),
        ("a! a/x", "a! a/x a/x/y", ""),
        ("a! b", "a! b", ""),
    ] {
        let Exposure { losses, warnings } = compare(&routes(before), &routes(after));
        let got = losses.first().map(|_| "loss").or(warnings.first().map(|_| "warning"));
        assert_eq!(got.unwrap_or_default(), want, "{before} -> {after}: {losses:?} {warnings:?}");
    }
}

#[test]
fn removed_policy_counts_until_its_paths_are_public() {
    for (removed, before, after, is_loss, is_private) in [
        ("a/x!", "", "a", true, false),
        ("a/x!", "", "b", true, false),
        ("a/x!", "", "a/x/y", true, true),
        ("a/x!", "", "a/y", false, true),
        ("a/x!", "", "b b/x!", false, true),
        ("a!", "a/x", "a/x a/x/y", false, true),
        ("a!", "a/x", "a/x a", true, false),
    ] {
        let (old, new) = (routes(removed), routes(after));
        let got = (!reopened(&old, &routes(before), &new).is_empty(), still_private(&old, &new).contains(&0));
        assert_eq!(got, (is_loss, is_private), "{removed}: {before} -> {after}");
    }
}

fn any_routes() -> impl Strategy<Value = String> {
    let all = prop::collection::btree_map(r"(|b\.a|\*\.a)/(|x|x/y|y)", "!?", 0..6);
    all.prop_map(|all| all.iter().map(|(address, policy)| format!("{address}{policy} ")).collect())
}

fn has_policy(routes: &[StoredRoute], host: &str, path: &str) -> Option<bool> {
    let matcher = Matcher::new(routes.iter().map(|route| route.spec().rules.clone()).collect());
    let input = MatchInput {
        host: Some(host.as_bytes()),
        method: &Method::GET,
        query: None,
        any_field: &|_, _| false,
    };
    Some(!routes[matcher.find(path, &input).ok()?].spec().policies.is_empty())
}

proptest! {
    #[test]
    fn request_that_loses_its_policy_in_the_matcher_is_a_loss(before in any_routes(), after in any_routes()) {
        let (before, after) = (routes(&before), routes(&after));
        for host in ["b.a", "c.a", "d"] {
            for path in ["/", "/x", "/x/y", "/y"] {
                if (has_policy(&before, host, path), has_policy(&after, host, path)) == (Some(true), Some(false)) {
                    prop_assert!(!compare(&before, &after).losses.is_empty(), "{}{}", host, path);
                }
            }
        }
    }
}
