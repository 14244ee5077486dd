use super::*;

/// Reads versions. A star marks an expired instance, and a question mark one that is not healthy.
fn members(text: &str) -> Vec<Member<'_>> {
    text.split(' ')
        .map(|word| Member {
            version: word.trim_end_matches(['*', '?']),
            is_expired: word.ends_with('*'),
            is_healthy: !word.ends_with('?'),
        })
        .collect()
}

#[test]
fn expired_instances_are_kept_while_they_outnumber_the_healthy_ones_with_a_share() {
    for (instances, with_share, is_kept) in [
        ("v1*", None, true),
        ("v1* v1", None, false),
        ("v1* v1?", None, true),
        ("v1* v1* v1", None, true),
        ("v1* v2", None, false),
        ("v1* v2", Some("v1"), true),
        ("v1* v2* v1", Some("v1"), false),
        ("v1* v1* v2", Some("v2"), false),
        ("v1* v2?", Some("v2"), true),
    ] {
        let shares = Shares::from_iter(with_share.map(|version| (version.to_owned(), 100)));
        assert_eq!(keeps_expired(&members(instances), &shares), is_kept, "{instances}, {with_share:?}");
    }
}

#[test]
fn records_of_one_process_do_not_expire_together() {
    let start = Instant::now();
    let together = |expiries: &[(&'static str, u64)]| {
        let expiries = expiries.iter().map(|(url, second)| (*url, start + Duration::from_secs(*second)));
        Vec::from_iter(expired_together(expiries)).join(" ")
    };
    assert_eq!(together(&[("http://a:1", 0), ("http://a:1/v2", 0)]), "");
    assert_eq!(
        together(&[("http://c:1", 200), ("http://a:2", 59), ("http://a:1", 0)]),
        "http://a:1 http://a:2"
    );
}
