//! Tests which services and routes would lack ready instances if a host were drained.

use flux_records::{calls::CallsChange, drain::HostDrain};
use registry_catalog::{
    Place,
    tables::{RowWrite, Table},
};

use super::*;

/// Returns a leader with one balancer, after `steps`. An instance is written as its host, its version and any of `sick`,
/// `ejected`, `unseen`, `draining` and tags.
fn site(steps: &[&str]) -> Leader {
    let mut leader = Leader::new(0, &[]);
    for name in ["a", "b", "c"] {
        leader.apply(Command::Deregister { id: id(name), reg_rev: None });
    }
    leader.apply(Command::JoinAt { id: "lb".into(), name: "lb".into(), place: Place::Host });
    let mut ack = Acknowledgement { id: "lb".into(), seq: 1, ..Acknowledgement::default() };
    let mut details = Details::default();
    for (number, step) in steps.iter().enumerate() {
        let words = Vec::from_iter(step.split(' '));
        let mut change = SettingsChange::default();
        match words[..] {
            ["route", json] => {
                let writes = vec![RowWrite::put(format!("web\t{number}"), json.as_bytes().to_vec())];
                leader.apply(Command::WriteRows { table: Table::Routes, writes });
            }
            ["drained", host] => {
                let drain = HostDrain { addresses: [host.to_owned()].into(), ..HostDrain::default() };
                let writes = vec![RowWrite::put(HostDrain::key(host), drain.encode())];
                leader.apply(Command::WriteRows { table: Table::Pauses, writes });
            }
            ["listener", tag] => {
                let targets = [Target { tag: tag.to_owned(), ..Target::default() }].into();
                details.routes.push(FileRoute { name: "db".to_owned(), service: web(), targets });
            }
            ["port", tag] => {
                change.internal = Some(true);
                change.calls =
                    CallsChange { tcp_port: Some(5432), tcp_tag: Some(tag.into()), ..CallsChange::default() };
            }
            ["minReady", count] => change.min_ready = count.parse().ok(),
            ["share", version] => change.traffic = Some([(version.to_owned(), 100)].into()),
            [host, version, ref flags @ ..] => {
                let mut spec = Spec::new(id(host), web(), format!("http://{host}:80"));
                spec.version = version.into();
                spec.tags = flags.iter().map(|flag| (*flag).to_owned()).collect();
                spec.status = if flags.contains(&"draining") { Status::Draining } else { Status::Up };
                leader.apply(Command::Register { spec: spec.into(), expected: None });
                for (flag, cause) in [("sick", Cause::BadStatus), ("ejected", Cause::Ejected)] {
                    let obstacle = Obstacle { kind: ObstacleKind::NotReady, reason: flag.into(), cause };
                    ack.obstacles.extend(flags.contains(&flag).then_some((id(host), obstacle)));
                }
            }
            _ => unreachable!("an unknown step"),
        }
        leader.apply(Command::SetSettings { service: web(), change });
        if !words.contains(&"unseen") {
            ack.revision = leader.catalog.revision();
        }
    }
    leader.report_details(&ack, details);
    leader
}

const ANY: &str = r#"route {"service":"web"}"#;
const V1: &str = r#"route {"service":"web","version":"v1"}"#;
const SPLIT: &str = r#"route {"split":[{"service":"web","version":"v1"},{"service":"web","version":"v2"}]}"#;

#[test]
fn losses_without_the_host_a() {
    use Need::*;
    let cases: &[(&[&str], &[Need])] = &[
        (&["a v1"], &[Service]),
        (&["a v1", "b v1", ANY], &[]),
        (&["a v1", "b v1 sick", ANY], &[Service, Route]),
        (&["a v1", "b v1 ejected"], &[Service]),
        (&["a v1", "b v1 unseen"], &[Service]),
        (&["a v1", "b v1 draining"], &[Service]),
        (&["a v1", "b v1", "drained b"], &[Service]),
        // A repeated drain finds what the first one has found.
        (&["a v1", "b v1 sick", "drained a"], &[Service]),
        (&["a v1 ejected", "b v1 sick"], &[Service]),
        (&["a v1 sick", "b v1 sick", ANY], &[]),
        (&["a v1 draining", ANY], &[]),
        (&["a v1 primary", "b v1 replica", "port primary"], &[Route]),
        (&["a v1 replica", "b v1 primary", "port primary"], &[]),
        (&["a v1 replica", "b v1 replica", "port primary"], &[]),
        (&["a v1 primary", "b v1 replica", "listener primary"], &[Route]),
        (&["a v1 primary", "b v1 replica"], &[]),
        (&["a v1", "b v2", V1], &[Route]),
        (&["a v1", "b v2", SPLIT], &[]),
        (&["a v1", "b v2", "share v1", ANY], &[Service, Route]),
        (&["a v1", "b v2", "share v2", ANY], &[]),
        (&["a v1", "b v2", "share v2", V1], &[Route]),
        // A version without a share takes over from one that fails.
        (&["a v1", "b v2 sick", "share v2"], &[Service]),
        (&["a v1", "b v1", "minReady 2"], &[MinReady]),
        (&["a v1", "b v1", "c v1", "minReady 2"], &[]),
        (&["a v1 urlprefix-/x urlprefix-/y", "b v1 urlprefix-/x"], &[TagRoute]),
        (&["a v1 urlprefix-/x", "b v1 urlprefix-/x urlprefix-/y"], &[]),
    ];
    for (steps, expected) in cases {
        let leader = site(steps);
        for service in [None, Some(&web())] {
            let shortages = leader.tracker.shortages(&leader.catalog, service, &["a".to_owned()].into());
            let losses = Vec::from_iter(shortages.iter().filter(|it| it.is_loss).map(|it| it.need));
            assert_eq!(losses, *expected, "{steps:?}");
        }
    }
}

#[test]
fn unserved_routes_name_the_cause() {
    let cases: &[(&[&str], &str)] = &[
        (&["a v1 replica", "port primary"], "the TCP port 5432 has no instance with the tag primary"),
        (
            &["a v1 primary", "b v1", "port primary", "drained a"],
            "the TCP port 5432 has no instance with the tag primary that is up",
        ),
        (
            &["a v1 primary sick", "b v1", "listener primary"],
            "the route db at lb has no healthy instance with the tag primary: sick",
        ),
        (&["a v1 primary ejected", "port primary"], ""),
        (&["a v1 primary", "share v2", "port primary"], ""),
    ];
    for (steps, expected) in cases {
        let leader = site(steps);
        assert_eq!(leader.tracker.unserved_routes(&leader.catalog)[0].problem, *expected, "{steps:?}");
    }
}

#[test]
fn guarded_drain_keeps_an_instance_for_each_route() {
    let cases: &[(&[&str], &str)] = &[
        (&["a v1 primary", "b v1", "port primary", "minReady 1"], "wait"),
        (&["a v1 primary", "b v1 primary", "port primary", "minReady 1"], "guarded"),
        // Without a minimum, even the last instance may go.
        (&["a v1 primary", "b v1", "port primary"], "guarded"),
        // A reload may change the routes in an instance's tags.
        (&["a v1 urlprefix-/x", "b v1 urlprefix-/y", "minReady 1"], "guarded"),
    ];
    for (steps, expected) in cases {
        assert_eq!(site(steps).decision("a"), *expected, "{steps:?}");
    }
}
