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
        let (url, role) =
            (format!("https://10.0.0.{id}:1"), if id == 1 { Role::Leader } else { Role::Follower });
        let member =
            Member { id, name: id.to_string(), peer: url.clone(), grpc: url.clone(), rest: url, role };
        let status = wire::StatusResponse { version: "1.0".into(), ready: true, ..Default::default() };
        let metrics = [("registry_disk_free_bytes", 5e9), (CERTIFICATE, (in_days(90) / 1_000) as f64)];
        let facts = NodeFacts {
            status: NodeStatus {
                leader_id: 1,
                committed_index: 50_000,
                applied_index: 50_000,
                ..status.into()
            },
            cluster_id: "c".into(),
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
            "quorum Problem",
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
            ["once a majority of the nodes runs, replace", "registry-node recover"],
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
