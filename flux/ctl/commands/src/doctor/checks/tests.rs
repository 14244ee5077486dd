use proto::registry::v1 as wire;

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;
const CERTIFICATE: &str = "registry_certificate_expiry_timestamp_seconds{certificate=\"node\"}";

fn in_days(days: u64) -> u64 {
    NOW_MS + days * DAY_MS
}

/// Returns three secured nodes and a balancer, with nothing to report.
fn healthy() -> Observations {
    let node = |id: u64| {
        let url = format!("https://10.0.0.{id}:1");
        let role = if id == 1 { wire::member::Role::Leader } else { wire::member::Role::Follower }.into();
        let member = Member::from(wire::Member {
            id,
            name: id.to_string(),
            peer: url.clone(),
            grpc: url.clone(),
            rest: url,
            role,
        });
        let leader = Some(wire::Member { id: 1, ..Default::default() });
        let status = wire::StatusResponse {
            header: Some(wire::ResponseHeader { leader, ..Default::default() }),
            version: "1.0".into(),
            ready: true,
            committed_index: 50_000,
            applied_index: 50_000,
            ..Default::default()
        };
        let metrics = [("registry_disk_free_bytes", 5e9), (CERTIFICATE, (in_days(90) / 1_000) as f64)];
        let facts = NodeFacts {
            status: status.into(),
            cluster_id: "c".into(),
            unreachable: None,
            age: Duration::ZERO,
            identity: Ok(Identity::from(wire::WhoAmIResponse {
                authentication_enabled: true,
                name: "root".into(),
                grants: vec!["admin".into()],
                ..Default::default()
            })),
            anonymous_grants: Vec::new(),
            metrics: Ok(metrics.map(|(name, value)| (name.to_owned(), value)).into()),
        };
        (member, Ok(facts))
    };
    let balancer = ParticipantInfo::from(wire::Participant {
        id: "lb-1".into(),
        name: "lb".into(),
        state: wire::participant::State::Connected.into(),
        revision: 1,
        ..Default::default()
    });
    Observations {
        now_ms: NOW_MS,
        cluster_id: "c".into(),
        nodes: (1..=3).map(node).collect(),
        asked_peers: true,
        endpoints: Vec::new(),
        balancers: Ok(vec![balancer]),
        tokens: Vec::new(),
        has_hosts: Some(false),
        own_certificates: Vec::new(),
    }
}

fn second(cluster: &mut Observations) -> &mut NodeFacts {
    cluster.nodes[1].1.as_mut().expect("the node responds")
}

fn set_metric(cluster: &mut Observations, name: &str, value: u64) {
    second(cluster).metrics.as_mut().expect("metrics").insert(name.to_owned(), value as f64);
}

fn turn_authentication_off(cluster: &mut Observations) {
    second(cluster).identity.as_mut().expect("an identity").authentication_enabled = false;
}

#[test]
fn each_fault_gives_its_finding_with_a_remedy() {
    type Fault = fn(&mut Observations);
    let cases: [(Fault, &str); 18] = [
        (|_| {}, ""),
        (
            |c| c.nodes[1].1 = Err(Error::new(Code::Unavailable, "down")),
            "reachability Problem, quorum Warning",
        ),
        (|c| c.endpoints.push(("http://other:1".into(), Ok("d".into()))), "reachability Problem"),
        (
            |c| c.nodes.iter_mut().flat_map(|n| &mut n.1).for_each(|n| n.status.ready = false),
            "quorum Problem, quorum Problem, quorum Problem, quorum Problem",
        ),
        (|c| second(c).status.alarm = "diverged".into(), "quorum Problem"),
        (|c| second(c).status.version = "1.1".into(), "versions Warning"),
        (|c| second(c).status.applied_index = 1, "lag Warning"),
        (|c| second(c).age = Duration::from_secs(9), "lag Problem"),
        (|c| set_metric(c, "registry_disk_free_bytes", 500 << 20), "disk Warning"),
        (|c| set_metric(c, "registry_disk_full", 1), "disk Problem"),
        (|c| set_metric(c, CERTIFICATE, in_days(20) / 1_000), "certificates Warning"),
        (|c| c.own_certificates.push(("ca.pem".into(), in_days(2))), "certificates Problem"),
        (
            |c| c.balancers.iter_mut().flatten().for_each(|b| b.state = ParticipantState::Lost),
            "balancers Problem",
        ),
        (turn_authentication_off, "access Problem"),
        (
            |c| {
                turn_authentication_off(c);
                (c.nodes[1].0.rest, c.nodes[1].0.peer) =
                    ("http://127.0.0.1:1".into(), "http://[::1]:2".into());
            },
            "access Warning",
        ),
        (|c| c.nodes[1].0.peer = "http://10.0.0.2:1".into(), "access Problem"),
        (|c| second(c).anonymous_grants = vec!["read".into()], "access Warning"),
        (|c| second(c).anonymous_grants = vec!["admin".into()], "access Problem"),
    ];
    for (number, (fault, expected)) in cases.into_iter().enumerate() {
        let mut cluster = healthy();
        fault(&mut cluster);
        let mut findings = judge(&cluster);
        findings.retain(|finding| finding.severity != Severity::Ok);
        let found: Vec<String> = findings.iter().map(|f| format!("{} {:?}", f.check, f.severity)).collect();
        assert_eq!(found.join(", "), expected, "case {number}: {findings:?}");
        assert!(findings.iter().all(|finding| !finding.remedy.is_empty()), "{findings:?}");
    }
}

#[test]
fn remedies_suit_the_way_the_cluster_was_set_up() {
    type Fault = fn(&mut Observations);
    let cases: [(Fault, [&str; 2]); 6] = [
        (|c| second(c).cluster_id = "d".into(), ["was run on 2, keep that host", "was recovered, keep it"]),
        (
            |c| {
                second(c).status.ready = false;
                c.nodes[0].1 = Err(Error::new(Code::Unavailable, "down"));
                c.nodes[2].1 = Err(Error::new(Code::Unavailable, "down"));
            },
            ["`registryctl recover`", "registry-node recover"],
        ),
        (|c| c.nodes.truncate(1), ["registryctl invite", "cluster join"]),
        (
            |c| c.nodes[1].1 = Err(Error::new(Code::Unavailable, "down")),
            ["hosts remove 2", "cluster replace 2"],
        ),
        (|c| second(c).status.version = "1.1".into(), ["registryctl upgrade", "one node at a time"]),
        (|c| set_metric(c, CERTIFICATE, in_days(20) / 1_000), ["renew their own", "tls issue"]),
    ];
    for (fault, phrases) in cases {
        for (has_hosts, expected) in
            [(Some(true), [true, false]), (Some(false), [false, true]), (None, [true, true])]
        {
            let mut cluster = Observations { has_hosts, ..healthy() };
            fault(&mut cluster);
            let remedies: String = judge(&cluster).into_iter().map(|finding| finding.remedy).collect();
            assert_eq!(phrases.map(|phrase| remedies.contains(phrase)), expected, "{remedies}");
        }
    }
}

fn stop(cluster: &mut Observations, position: usize) {
    cluster.nodes[position].1 = Err(Error::new(Code::Unavailable, "no connection"));
}

fn stall_all(cluster: &mut Observations) {
    for facts in cluster.nodes.iter_mut().flat_map(|node| &mut node.1) {
        facts.status.ready = false;
        facts.status.not_ready_reason = "its disk hangs".into();
    }
}

#[test]
fn no_node_is_to_be_replaced_unless_it_is_down_and_the_others_have_every_write() {
    type Fault = fn(&mut Observations);
    let cases: [(Fault, &str); 7] = [
        (
            |c| {
                stop(c, 2);
                let mut status = second(c).status.clone();
                status.alarm = "the registry was rolled back".into();
                c.nodes[1].1 =
                    Ok(NodeFacts::relayed(status, "c".into(), Error::new(Code::Unavailable, "refused")));
            },
            "may have the only copy",
        ),
        (
            |c| {
                let error = Error::new(Code::Unavailable, "no connection");
                c.nodes[1].1 = Ok(NodeFacts::relayed(second(c).status.clone(), "c".into(), error));
            },
            "node 2 runs, but this machine cannot reach it",
        ),
        (
            |c| {
                stop(c, 1);
                c.asked_peers = false;
            },
            "no other node could be asked",
        ),
        (
            |c| {
                stop(c, 0);
                stop(c, 2);
                stall_all(c);
            },
            "may have the only copy",
        ),
        (stall_all, "node 3 is not ready: its disk hangs"),
        (
            |c| {
                c.nodes.truncate(1);
                stall_all(c);
            },
            "node 1 is not ready: its disk hangs",
        ),
        (
            |c| {
                c.nodes.truncate(1);
                stop(c, 0);
            },
            "may have the only copy",
        ),
    ];
    for (fault, expected) in cases {
        let mut cluster = Observations { has_hosts: None, ..healthy() };
        fault(&mut cluster);
        let text: String = judge(&cluster).iter().map(|f| format!("{}: {}\n", f.message, f.remedy)).collect();
        assert!(text.contains(expected) && !text.contains("replace") && !text.contains("remove"), "{text}");
    }
}
