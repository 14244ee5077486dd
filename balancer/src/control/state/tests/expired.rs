//! Instances that stay although their leases have expired.

use failpoints::here;

use super::*;
use crate::control::record::RouteTags;

const KEEP: Duration = Duration::from_secs(3_600);

fn routes(selector: Selector, keep: Duration) -> Arc<Routes> {
    Arc::new(Routes::over(vec![selector]).with_keep_expired(keep))
}

/// Returns a script in which these instances are healthy.
fn serving(ids: &str) -> Script {
    let mut script = Script::new(Policy::default());
    script.state.set_routes(routes(Selector::of("web"), KEEP), script.start);
    script.line(&format!("0 reset {ids}"));
    ids.split(' ').for_each(|id| _ = script.line(&format!("1 ok {id}")));
    script
}

impl Script {
    /// Runs lines that are separated by commas, and lists the endpoints. A star marks those that have expired.
    fn pool_after(&mut self, lines: &str) -> String {
        lines.split(", ").for_each(|line| _ = self.line(line));
        let name =
            |entry: &Entry| format!("{}{}", entry.endpoint.id, if entry.is_expired { "*" } else { "" });
        let names = Vec::from_iter(self.state.table().entries().map(name));
        assert_eq!(self.state.expired().count(), names.iter().filter(|it| it.ends_with('*')).count());
        names.join(" ")
    }

    fn put_record(&mut self, record: Record) {
        self.state.apply(Change::Events { revision: 99, events: vec![Event::Put(record)] }, self.start);
    }
}

#[test]
fn instances_are_kept_if_most_of_them_expire_together() {
    for (ids, lines, expected) in [
        ("a", "10 expire a", "a*"),
        ("a b", "10 expire a b", "a* b*"),
        ("a b", "10 expire a", "b"),
        ("a b c", "10 expire a b", "a* b* c"),
        ("a b c", "10 expire a, 4000 expire b", "a* b* c"),
        ("a b c", "10 expire a, 70000 expire b", "c"),
        ("a b c", "10 expire a b, 900000 expire c", "a* b* c*"),
        // The other instance cannot take the requests.
        ("a b", "10 drain b, 20 expire a", "a* b"),
        ("a b", "10 fail b refused, 20 expire a", "a* b"),
        // Neither of these returns with the majority.
        ("a b", "10 fail a refused, 20 expire a, 30 expire b", "b*"),
        ("a b c", "10 expire a, 20 put d http://a:80, 30 expire b c", "b* c* d"),
        ("a", "10 drain a, 20 expire a", ""),
        ("a", "10 gone a", ""),
        // Another program may have taken the address of a crashed instance.
        ("a", "10 fail a refused, 300 tick, 400 ok a, 800 tick, 900 ok a, 2000 expire a", ""),
        ("a", "6000 tick, 6010 refused a, 7000 tick, 7010 ok a, 8000 tick, 8010 ok a, 9000 expire a", ""),
        ("a", "10 fail a refused, 300 tick, 400 ok a, 800 tick, 900 ok a, 200000 expire a", "a*"),
        // The count is repeated at every change.
        ("a b", "10 expire a b, 20 put c, 30 ok c", "a* b* c"),
        ("a b", "10 expire a b, 20 put c, 30 ok c, 40 put d, 50 ok d", "c d"),
        // A minority returns if the others leave within a minute.
        ("a b", "10 expire a, 20 drain b", "a* b"),
        ("a b", "10 expire a, 20 gone b", "a*"),
        ("a b", "10 expire a, 20 fail b refused", "a* b"),
        ("a", "10 expire a, 20 put b, 30 ok b, 40 gone b", "a*"),
        ("a b", "10 expire a, 70000 gone b", ""),
        ("a b", "10 expire a, 20 gone b, 300 refused a, 2000 tick", ""),
    ] {
        assert_eq!(serving(ids).pool_after(lines), expected, "{ids}: {lines}");
    }
}

#[test]
fn instance_on_a_fixed_port_is_not_kept_if_it_expires_alone() {
    for (ids, lines, expected) in [
        ("a", "10 expire a", ""),
        ("a", "10 reset b", "b"),
        ("a b", "10 expire a, 20 gone b", ""),
        ("a b", "10 fail b refused, 20 expire a b", ""),
        ("a b", "10 expire a, 70000 expire b", ""),
        ("a b c", "10 expire a b, 900000 expire c", "a* b*"),
        ("a b", "10 expire a b", "a* b*"),
        ("a b", "10 expire a, 9000 expire b, 900000 tick", "a* b*"),
        ("a b", "10 expire a b, 300 gone b, 900000 tick", "a*"),
        // An empty catalog has its own, short hold.
        ("a", "10 reset, 20000 tick", "a"),
        ("a", "10 reset, 31000 tick", ""),
    ] {
        let mut script = serving(ids);
        ids.split(' ')
            .for_each(|id| script.put_record(Record { has_automatic_port: false, ..record(id, None) }));
        assert_eq!(script.pool_after(lines), expected, "{ids}: {lines}");
    }
}

#[test]
fn minority_does_not_return_to_a_drained_host() {
    let mut script = serving("a b c d");
    script.line("10 expire a b");
    script.state.forget_dropped_at(&["a".to_owned()].into());
    assert_eq!(script.pool_after("20 gone c, 30 gone d"), "b*");
}

#[test]
fn keeping_ends_at_the_first_sign_against_the_instance() {
    for (lines, expected) in [
        ("300 ok a, 3500000 tick", "a*"),
        ("300 ok a, 3601000 tick", ""),
        ("300 bad a", ""),
        ("300 refused a", ""),
        ("300 fail a refused", ""),
        ("300 put b http://a:80", "b"),
        ("300 put b http://a:81", "a* b"),
        ("300 gone a", ""),
        ("300 reborn a, 3601000 tick", "a"),
    ] {
        assert_eq!(serving("a").pool_after(&format!("200 expire a, {lines}")), expected, "{lines}");
    }
    let with_bug =
        here(Some(Bug::ExpiredOutlivesCheck), || serving("a").pool_after("200 expire a, 300 bad a"));
    assert_eq!(with_bug, "a*");

    let mut script = serving("a");
    script.line("10 expire a");
    script.put_record(Record { service: "other".into(), ..record("b", Some("http://a:80/base")) });
    assert_eq!(script.pool_after("20 tick"), "b");
}

#[test]
fn instance_that_is_too_busy_for_its_checks_is_kept() {
    let late_checks = "6000 tick, 7000 bad a, 8000 tick, 9000 bad a, 10000 tick, 11000 bad a";
    for (has_request, lines, expected) in [
        (true, format!("200 expire a, {late_checks}, 12000 tick, 12010 ok a"), "a*"),
        (true, format!("{late_checks}, 11010 expire a"), "a*"),
        (true, format!("200 expire a, {late_checks}, 12000 tick, 12010 bad a"), ""),
        (true, format!("200 expire a, {late_checks}, 12000 tick, 13000 refused a"), ""),
        (false, "200 expire a, 1200 bad a".to_owned(), ""),
    ] {
        let mut script = serving("a");
        let _request = has_request.then(|| script.state.endpoints.by_id()["a"].endpoint.begin());
        assert_eq!(script.pool_after(&lines), expected, "{lines}");
    }
}

#[test]
fn reset_neither_ends_nor_extends_the_time() {
    for reset in ["reset", "reset c"] {
        let mut script = serving("a b");
        let before = script.pool_after(&format!("10 expire a b, 3000000 {reset}, 3100000 tick"));
        assert!(before.starts_with("a* b*"), "{before}");
        assert!(!script.pool_after("3601000 tick").contains('*'));
    }
    // The balancer has missed the expiry.
    assert_eq!(serving("a b c").pool_after("10 reset c"), "a* b* c");
    assert_eq!(serving("a b c").pool_after("10 reset b c"), "b c");
}

#[test]
fn nothing_is_kept_without_the_setting_or_a_route() {
    for routes in [routes(Selector::of("web"), Duration::ZERO), routes(Selector::of("other"), KEEP)] {
        for (before, after) in [("10 expire a", "20 tick"), ("10 tick", "20 expire a")] {
            let mut script = serving("a");
            script.line(before);
            script.state.set_routes(routes.clone(), script.start);
            assert_eq!(script.pool_after(&format!("15 tick, {after}")), "");
        }
    }
}

#[test]
fn instance_that_a_tag_selects_is_not_kept() {
    let run = || {
        let mut script = serving("a");
        let primary = Selector { tag: Some("primary".into()), ..Selector::of("web") };
        script.state.set_routes(routes(primary, KEEP), script.start);
        script.put_record(Record { tags: RouteTags::of(&["primary".to_owned()]), ..record("a", None) });
        script.pool_after("10 expire a")
    };
    assert_eq!(run(), "");
    assert_eq!(here(Some(Bug::TaggedExpiredKept), run), "a*");
}

#[test]
fn old_version_is_kept_only_while_it_has_a_share_or_no_successor() {
    let mut script = serving("a");
    script.put_record(Record { version: "v1".into(), ..record("a", None) });
    let shares =
        |old: u32| Traffic::from([("web".into(), [("v1".into(), old), ("v2".into(), 100 - old)].into())]);
    script.state.set_traffic(shares(100), 1);
    script.line("10 expire a");
    script.put_record(Record { version: "v2".into(), ..record("b", None) });
    assert_eq!(script.pool_after("20 tick, 30 ok b"), "a* b");
    script.state.set_traffic(shares(0), 2);
    assert_eq!(script.pool_after("40 tick"), "b");
}

/// After a rollback of the registry, a copy on trial registers again before the old ones, and is then drained.
#[test]
fn replaced_version_returns_if_its_successor_stops_within_a_minute() {
    for (share, lines, expected) in [
        (None, "40 tick, 50 tick", "b"),
        (None, "40 drain b", "a* b"),
        (Some(100), "40 drain b", "a* b"),
        (Some(0), "40 drain b", "b"),
        (None, "70000 drain b", "b"),
    ] {
        let mut script = serving("a");
        script.put_record(Record { version: "v1".into(), ..record("a", None) });
        if let Some(old) = share {
            let shares = BTreeMap::from([("v1".to_owned(), old), ("v2".to_owned(), 100 - old)]);
            script.state.set_traffic(Traffic::from([("web".to_owned(), shares)]), 1);
        }
        script.line("10 expire a");
        script.state.set_traffic(Traffic::new(), 2);
        script.put_record(Record { version: "v2".into(), ..record("b", None) });
        assert_eq!(script.pool_after("20 tick, 30 ok b"), "b");
        assert_eq!(script.pool_after(lines), expected, "{share:?}, {lines}");
    }
}

#[test]
fn version_without_a_share_does_not_return_when_every_host_has_expired() {
    use crate::pool::{Deploy, DeployPhase};
    let (old, new) = ("v1".to_owned(), "v2".to_owned());
    let phase = DeployPhase::Step(50);
    let running = Deploy {
        id: 1,
        old,
        new,
        phase,
        pins: false,
        allows_status_change: false,
        is_standby: false,
        stops_first: false,
    };
    // The shares may end before or after the balancer sees the expiry.
    for (before, after) in [("10 expire a b", "20 tick"), ("10 tick", "20 expire a b")] {
        for (share, deploy, expected) in
            [(100, None, "b*"), (50, Some(running.clone()), "a*"), (50, None, "a* b*")]
        {
            let mut script = serving("a b");
            script.put_record(Record { version: "v1".into(), ..record("a", None) });
            script.put_record(Record { version: "v2".into(), ..record("b", None) });
            let shares = BTreeMap::from([("v1".to_owned(), 100 - share), ("v2".to_owned(), share)]);
            script.state.set_traffic(Traffic::from([("web".to_owned(), shares)]), 1);
            script.state.set_deploys(deploy.into_iter().map(|it| ("web".to_owned(), it)).collect());
            script.line(before);
            script.state.set_traffic(Traffic::new(), 2);
            script.state.set_deploys(BTreeMap::new());
            assert_eq!(script.pool_after(after), expected, "{share}, {before}");
        }
    }
}

#[test]
fn later_registration_at_the_address_ends_the_keeping_unless_it_expires_too() {
    for (lines, is_kept) in [("61000 tick", false), ("2000 expire b, 61000 tick", true)] {
        let mut script = serving("a");
        let both = Routes::over(vec![Selector::of("web"), Selector::of("other")]).with_keep_expired(KEEP);
        script.state.set_routes(Arc::new(both), script.start);
        script.put_record(Record {
            service: "other".into(),
            incarnation: 9,
            ..record("b", Some("http://a:80"))
        });
        assert_eq!(script.pool_after(&format!("10 expire a, {lines}")).contains("a*"), is_kept, "{lines}");
    }
}

#[test]
fn returning_instance_leaves_the_other_services_of_its_process() {
    let mut script = serving("a b c");
    let both = Routes::over(vec![Selector::of("web"), Selector::of("other")]).with_keep_expired(KEEP);
    script.state.set_routes(Arc::new(both), script.start);
    for (id, url) in [("x", "http://a:80"), ("y", "http://b:80"), ("z", "http://c:80")] {
        script.put_record(Record { service: "other".into(), ..record(id, Some(url)) });
        script.line("2 tick");
        script.line(&format!("2 ok {id}"));
    }
    let pool = script.pool_after("10 expire a x, 20 expire b y, 30 expire c z");
    assert_eq!(pool.matches('*').count(), 6, "{pool}");
}

/// A rollback of the registry replaces the running `a` with the record `b` of an earlier copy.
#[test]
fn record_that_has_not_been_checked_does_not_replace_a_healthy_instance() {
    for (lines, expected) in [
        ("10 reset b", "a* b"),
        ("10 reset b, 20 refused b, 70000 tick", "a* b"),
        ("10 reset b, 20 refused b, 30 put a", "a b"),
        ("10 reset b, 20 ok b", "b"),
    ] {
        assert_eq!(serving("a").pool_after(lines), expected, "{lines}");
    }
}
