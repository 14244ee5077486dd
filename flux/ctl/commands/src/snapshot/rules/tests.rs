use clap::{Args, Command, FromArgMatches};
use flux_client::ServiceSettings;
use flux_records::Table;
use flux_records::history::DataSource;
use proto::registry::v1 as wire;

use super::{Action, KeyState, Rules};
use crate::snapshot::flags::Restore;
use crate::snapshot::index::{Comparison, Index};

const OPEN: &str = r#"{"match":{"host":"a.test"}}"#;
const SLOW: &str = r#"{"match":{"host":"a.test"},"timeouts":{"total":"9s"}}"#;
const NARROW: &str = r#"{"match":{"host":"a.test","path":"/public"}}"#;
const PROTECTED: &str = r#"{"match":{"host":"a.test"},"policy":"office"}"#;
const HIDDEN: &str = r#"{"match":{"host":"a.test"},"respond":{"status":404}}"#;
const STOP: &str = r#"{"state":"stopped"}"#;
const PARTIAL_STOP: &str = r#"{"state":"stopped","allow":["10.0.0.0/8"]}"#;
const PAUSE: &str = r#"{"state":"paused","maxHoldMs":1000}"#;
const ROUTE: &str = "web\t1";

/// Where the backup comes from.
#[derive(Clone, Copy, Debug)]
enum Origin {
    ThisCluster,
    AnotherCluster,
    /// The cluster was rebuilt from a later backup of the same lost cluster.
    BeforeRebuild,
    /// It was rebuilt from an earlier one.
    AfterRebuild,
}
use Origin::{AfterRebuild, AnotherCluster, BeforeRebuild, ThisCluster};

fn comparison(origin: Origin) -> Comparison {
    let mut both = Comparison::default();
    both.saved.cluster_id = "old".to_owned();
    both.live.cluster_id = if matches!(origin, ThisCluster) { "old" } else { "new" }.to_owned();
    both.saved_index = 10;
    both.source = match origin {
        BeforeRebuild => Some(DataSource { cluster_id: "old".to_owned(), index: 11 }),
        AfterRebuild => Some(DataSource { cluster_id: "old".to_owned(), index: 9 }),
        ThisCluster | AnotherCluster => None,
    };
    both
}

fn row(key: &str, value: &str) -> wire::TableRow {
    wire::TableRow { key: key.to_owned(), value: value.into(), ..Default::default() }
}

fn instance(tags: &[&str]) -> wire::Instance {
    let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
    wire::Instance { id: "web-1".to_owned(), service: "web".to_owned(), tags, ..Default::default() }
}

fn make_internal(index: &mut Index) {
    let mut settings = ServiceSettings::default();
    settings.internal = true;
    index.settings.insert("web".to_owned(), settings);
}

/// Checks a decision. `expected` is the name of an action, or a part of the reason for a skip.
#[track_caller]
fn check(both: Comparison, flags: &str, expected: &str, decide: impl FnOnce(&Rules<'_>) -> Action) {
    let words = ["restore", "FILE"].into_iter().chain(flags.split_whitespace());
    let matches = Restore::augment_args(Command::new("restore")).try_get_matches_from(words).unwrap();
    let parsed = Restore::from_arg_matches(&matches).unwrap();
    let action = decide(&Rules::new(&parsed, both));
    let is_right = match &action {
        Action::Skip(why) => why.contains(expected),
        other => format!("{other:?}") == expected,
    };
    assert!(is_right, "with {flags}: expected {expected}, and got {action:?}");
}

#[test]
fn rows_of_the_backup() {
    use Table::{Certificates, Hosts, Pauses, Routes};
    for (origin, table, key, saved, live, flags, expected) in [
        (AnotherCluster, Routes, ROUTE, OPEN, None, "", "Add"),
        (AfterRebuild, Routes, ROUTE, OPEN, None, "--keep", "Add"),
        (BeforeRebuild, Routes, ROUTE, OPEN, None, "--keep", "has removed it"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(OPEN), "--keep", "Keep"),
        (ThisCluster, Routes, ROUTE, OPEN, None, "--keep", "--revert removed-routes"),
        (ThisCluster, Routes, ROUTE, OPEN, None, "--replace", "--revert removed-routes"),
        (ThisCluster, Routes, ROUTE, OPEN, None, "--only routes:web", "--revert removed-routes"),
        (ThisCluster, Routes, ROUTE, OPEN, None, "--revert removed-routes", "Add"),
        (ThisCluster, Routes, ROUTE, OPEN, None, "--revert routes", "Add"),
        (ThisCluster, Routes, ROUTE, OPEN, None, "--revert routes --only routes:we", "Ignore"),
        (ThisCluster, Routes, ROUTE, OPEN, None, "--revert routes --only route:we*", "Add"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(SLOW), "--revert removed-routes", "--revert routes"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(SLOW), "--replace", "Overwrite"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(NARROW), "--replace", "--revert routes"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(NARROW), "--revert routes", "Overwrite"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(HIDDEN), "--replace", "--revert routes"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(HIDDEN), "--revert routes", "Overwrite"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(PROTECTED), "--replace --revert routes", "--revert policies"),
        (ThisCluster, Routes, ROUTE, OPEN, Some(PROTECTED), "--revert policies", "Overwrite"),
        (ThisCluster, Routes, ROUTE, PROTECTED, Some(OPEN), "--replace", "Overwrite"),
        (AnotherCluster, Pauses, "web", STOP, None, "", "Add"),
        (ThisCluster, Pauses, "web", STOP, None, "--keep", "--revert pauses"),
        (ThisCluster, Pauses, "web", STOP, Some(PAUSE), "--replace", "Overwrite"),
        (ThisCluster, Pauses, "web", PAUSE, Some(STOP), "--replace", "--revert pauses"),
        (ThisCluster, Pauses, "web", PARTIAL_STOP, Some(STOP), "--replace", "--revert pauses"),
        (ThisCluster, Pauses, "web", PARTIAL_STOP, Some(STOP), "--revert pauses", "Overwrite"),
        (
            ThisCluster,
            Certificates,
            "certificate/a.test/1",
            "1",
            Some("2"),
            "--replace",
            "--revert certificates",
        ),
        (
            AnotherCluster,
            Certificates,
            "certificate/a.test/1",
            "1",
            None,
            "--only certificates:a.test",
            "Add",
        ),
        (
            AnotherCluster,
            Certificates,
            "certificate/a.test/1",
            "1",
            None,
            "--only certificates:b.test",
            "Ignore",
        ),
        (AnotherCluster, Hosts, "host/a", "{}", None, "--only hosts:a", "Add"),
        (ThisCluster, Hosts, "host/a", "{}", None, "--replace --revert hosts", "has removed it"),
        (BeforeRebuild, Hosts, "host/a", "{}", None, "--replace --revert hosts", "has removed it"),
    ] {
        let mut both = comparison(origin);
        both.saved.add_row(table, &row(key, saved));
        if let Some(live) = live {
            both.live.add_row(table, &row(key, live));
        }
        check(both, flags, expected, |rules| rules.row(table, &row(key, saved)));
    }
}

#[test]
fn routes_in_tags_are_overwritten_only_on_request() {
    let (open, narrow) = ("urlprefix-a.test/", "urlprefix-a.test/ allow=ip:10.0.0.0/8");
    for (live, flags, expected) in [
        (&[open, "new"][..], "--replace", "Overwrite"),
        (&[narrow], "--replace", "--revert routes"),
        (&[], "--replace", "--revert routes"),
        (&[narrow], "--replace --revert routes", "Overwrite"),
    ] {
        let mut both = comparison(ThisCluster);
        both.saved.add_instance(&instance(&[open]));
        both.add_live(&instance(live));
        check(both, flags, expected, |rules| rules.instance(&instance(&[open])));
    }
}

#[test]
fn rows_that_only_the_cluster_has() {
    use Table::{Pauses, Routes};
    for (table, key, live, has_removed_route, flags, expected) in [
        (Routes, ROUTE, OPEN, false, "", "Remove"),
        (Routes, ROUTE, OPEN, false, "--only routes:api", "Ignore"),
        (Routes, ROUTE, OPEN, true, "", "--revert removed-routes"),
        (Routes, ROUTE, OPEN, true, "--revert routes", "Remove"),
        (Routes, ROUTE, HIDDEN, false, "", "--revert routes"),
        (Routes, ROUTE, PROTECTED, false, "--revert routes", "--revert policies"),
        (Routes, ROUTE, PROTECTED, false, "--revert policies", "Remove"),
        (Pauses, "web", PAUSE, false, "", "Remove"),
        (Pauses, "web", STOP, false, "", "--revert pauses"),
        (Pauses, "web", STOP, false, "--revert pauses", "Remove"),
        (Pauses, "unknown", STOP, false, "", "Remove"),
        (Pauses, "unknown", STOP, false, "--only pauses", "--revert pauses"),
    ] {
        let mut both = comparison(ThisCluster);
        both.saved.add_instance(&instance(&[]));
        both.live.add_row(table, &row(key, live));
        if has_removed_route {
            both.saved.add_row(Routes, &row("web\t2", OPEN));
        }
        check(both, &format!("--replace {flags}"), expected, |rules| rules.other_row(table, key));
    }
}

#[test]
fn internal_service_is_published_only_on_request() {
    for origin in [ThisCluster, AnotherCluster] {
        for (flags, expected) in [
            ("--keep", "become internal"),
            ("--replace", "become internal"),
            ("--revert removed-routes", "become internal"),
            ("--revert routes", "Add"),
        ] {
            let both = || {
                let mut both = comparison(origin);
                both.saved.add_row(Table::Routes, &row(ROUTE, OPEN));
                make_internal(&mut both.live);
                both
            };
            check(both(), flags, expected, |rules| rules.row(Table::Routes, &row(ROUTE, OPEN)));
            check(both(), flags, expected, |rules| rules.instance(&instance(&["urlprefix-a.test/"])));
            check(both(), flags, "Add", |rules| rules.instance(&instance(&["blue"])));
        }
    }
}

#[test]
fn selected_records_need_what_protects_them() {
    for (flags, of_instance, of_route) in [
        ("--only instances --only routes", "--only settings:web", "--only pauses:web"),
        ("--only instances --only routes --only settings:web --only pauses:web", "Add", "Add"),
        ("--only keys", "Ignore", "Ignore"),
    ] {
        let both = || {
            let mut both = comparison(AnotherCluster);
            both.saved.add_row(Table::Routes, &row(ROUTE, OPEN));
            both.saved.add_row(Table::Pauses, &row("web", STOP));
            make_internal(&mut both.saved);
            both
        };
        check(both(), flags, of_instance, |rules| rules.instance(&instance(&[])));
        check(both(), flags, of_route, |rules| rules.row(Table::Routes, &row(ROUTE, OPEN)));
    }
}

#[test]
fn keys() {
    use KeyState::{Differs, Held, Missing, Same};
    for (origin, state, flags, expected) in [
        (AnotherCluster, Missing, "", "Add"),
        (ThisCluster, Same, "--keep", "Keep"),
        (ThisCluster, Missing, "--replace", "overwrite no key, add --only keys:"),
        (BeforeRebuild, Missing, "--keep", "has removed it"),
        (ThisCluster, Missing, "--only keys:app/", "Add"),
        (ThisCluster, Missing, "--only keys", "Add"),
        (ThisCluster, Missing, "--revert keys", "Add"),
        (ThisCluster, Missing, "--only keys:other/ --revert keys", "Ignore"),
        (ThisCluster, Differs, "--only keys:app/", "--revert keys"),
        (ThisCluster, Differs, "--only keys:app/mode --revert keys", "Overwrite"),
        (ThisCluster, Differs, "--only keys:other/ --revert keys", "Ignore"),
        (ThisCluster, Held, "--revert keys", "held as a lock"),
    ] {
        check(comparison(origin), flags, expected, |rules| rules.key("app/mode", state));
    }
    for (is_held, flags, expected) in [
        (false, "--replace", "Ignore"),
        (false, "--revert keys", "Ignore"),
        (false, "--replace --revert keys", "Remove"),
        (false, "--replace --revert keys --only keys:other/", "Ignore"),
        (true, "--replace --revert keys", "held as a lock"),
    ] {
        check(comparison(ThisCluster), flags, expected, |rules| rules.other_key("app/mode", is_held));
    }
}

#[test]
fn tokens() {
    let token = |grant: &str| wire::TokenInfo {
        name: "ci".to_owned(),
        grants: vec![grant.to_owned()],
        ..Default::default()
    };
    for (origin, live, lacks_host, flags, expected) in [
        (AnotherCluster, None, false, "", "Add"),
        (AfterRebuild, None, false, "", "Add"),
        (AnotherCluster, None, true, "", "its host"),
        (AnotherCluster, None, false, "--only tokens:other", "Ignore"),
        (ThisCluster, None, false, "--replace --only tokens:ci", "revoked"),
        (BeforeRebuild, None, false, "--keep", "revoked"),
        (ThisCluster, Some("admin"), false, "--replace", "Keep"),
        (AnotherCluster, Some("read"), false, "--replace", "another token"),
    ] {
        let live = live.map(token);
        check(comparison(origin), flags, expected, |rules| {
            rules.token(&token("admin"), live.as_ref(), lacks_host)
        });
    }
}
