use std::sync::Arc;

use proto::registry::v1 as pb;
use registry_catalog::{
    Catalog, Command, Outcome, Proposal, TokenHash,
    tables::{RowWrite, Table},
};

use super::{
    admission::{Admission, admit, check_clock, new_host},
    invitations::{invitation_writes, new_invitation},
    keeper::promotions,
    narrowing::narrow,
    nodes::Nodes,
    rows::{self, CLUSTER, ClusterRow, HostRow},
    tokens::service_token,
};

const HOUR_MS: u64 = 3_600_000;

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

fn write(catalog: &mut Catalog, writes: Vec<RowWrite>) -> bool {
    let proposal = Proposal::new(Command::WriteRows { table: Table::Hosts, writes }, Arc::default());
    matches!(catalog.apply(1, &proposal).outcome, Outcome::RowsWritten(_))
}

/// Returns a catalog with an invitation that was created at time 0, and the hash of its secret.
fn invited(roles: &[&str], uses: u32) -> (Catalog, String) {
    let (mut catalog, mut request) = (Catalog::default(), pb::CreateInvitationRequest::default());
    catalog.apply(
        1,
        &Proposal::new(Command::SetFeatureLevel { level: registry_catalog::FEATURE_LEVEL }, Arc::default()),
    );
    request.secret_sha256 = TokenHash::of("secret").to_hex();
    (request.roles, request.uses, request.ttl_ms) = (texts(roles), uses, HOUR_MS);
    let mut writes = invitation_writes(&new_invitation(&request, "root", 0).unwrap(), &[]);
    writes.push(rows::put(CLUSTER, &ClusterRow { last_node_id: 1, ..ClusterRow::default() }, 0));
    assert!(write(&mut catalog, writes));
    (catalog, request.secret_sha256)
}

fn host(number: u8) -> HostRow {
    let mut request = pb::JoinHostRequest::default();
    (request.name, request.address) = (format!("host-{number}"), format!("10.0.0.{number}"));
    (request.host_token, request.balancer_token_sha256) = (format!("{number:032}"), "0".repeat(64));
    new_host(&request).unwrap().0
}

fn nodes() -> Nodes {
    Nodes { cluster_id: "one".into(), members: [(1, "host-1".into())].into() }
}

fn join(catalog: &mut Catalog, sha256: &str, new: HostRow, now_ms: u64) -> Result<pb::Host, String> {
    let Admission { row, writes, .. } =
        admit(catalog, &nodes(), sha256, new, None, now_ms).map_err(|error| error.to_string())?;
    assert!(writes.is_empty() || write(catalog, writes));
    Ok(row.host)
}

#[test]
fn hosts_are_nodes_until_there_are_three_unless_the_invitation_says_so() {
    for (roles, ids) in [(&[][..], [3, 4, 0]), (&["node"], [3, 4, 5]), (&["balancer", "services"], [0, 0, 0])]
    {
        let (mut catalog, sha256) = invited(roles, 3);
        catalog.retire_node(2);
        let hosts = [2, 3, 4].map(|number| join(&mut catalog, &sha256, host(number), 0).unwrap());
        assert_eq!(hosts.each_ref().map(|host| host.node_id), ids, "{roles:?}");
        assert_eq!(hosts[2].roles, texts(if roles.is_empty() { &["balancer", "services"] } else { roles }));
    }
}

#[test]
fn host_whose_node_is_no_member_counts_only_while_it_starts() {
    let (mut catalog, sha256) = invited(&[], 3);
    for number in [2, 3] {
        join(&mut catalog, &sha256, host(number), 0).unwrap();
    }
    let id = |catalog: &Catalog, nodes, now_ms| {
        admit(catalog, &nodes, &sha256, host(4), None, now_ms).unwrap().row.host.node_id
    };
    assert_eq!(id(&catalog, nodes(), 0), 0);
    assert_eq!(id(&catalog, nodes(), HOUR_MS / 2), 4);
    assert_eq!(id(&catalog, Nodes { cluster_id: "recovered".into(), ..nodes() }, 0), 4);
    catalog.retire_node(3);
    assert_eq!(id(&catalog, nodes(), 0), 4);
    assert!(join(&mut catalog, &sha256, host(3), 0).unwrap_err().contains("hosts remove host-3"));
}

#[test]
fn only_the_same_host_can_repeat_a_used_or_expired_invitation() {
    let (mut catalog, sha256) = invited(&[], 1);
    assert!(join(&mut catalog, &sha256, host(2), HOUR_MS).unwrap_err().contains("has expired"));
    let first = join(&mut catalog, &sha256, host(2), 0).unwrap();
    assert_eq!(join(&mut catalog, &sha256, host(2), 2 * HOUR_MS).unwrap(), first);
    let impostor = HostRow { token_sha256: host(3).token_sha256, ..host(2) };
    for other in [host(3), impostor] {
        assert!(join(&mut catalog, &sha256, other, 0).unwrap_err().contains("has already been used"));
    }
    let same_id = format!("{}{}", &sha256[..12], "0".repeat(52));
    assert!(join(&mut catalog, &same_id, host(2), 0).unwrap_err().contains("does not know"));
}

#[test]
fn concurrent_joins_cannot_both_commit() {
    let (mut catalog, sha256) = invited(&[], 2);
    let [first, second] =
        [2, 3].map(|number| admit(&catalog, &nodes(), &sha256, host(number), None, 0).unwrap().writes);
    assert!(write(&mut catalog, first));
    assert!(!write(&mut catalog, second));
}

#[test]
fn service_token_stays_within_the_limits_of_its_host() {
    let mut row = host(2);
    (row.host.roles, row.host.services, row.host.routes) =
        (texts(&["services"]), texts(&["shop-*"]), texts(&["*.example.com"]));
    for (service, routes, grants) in [
        ("shop-web", &["a.example.com"][..], Some("register:shop-web route:a.example.com")),
        ("shop-web", &[], Some("register:shop-web")),
        ("pay", &[], None),
        ("shop-*", &[], None),
        ("shop-web", &["example.org"], None),
        ("shop-web", &["*"], None),
    ] {
        let mut request = pb::AddServiceTokenRequest::default();
        (request.service, request.routes, request.token_sha256) =
            (service.to_owned(), texts(routes), "1".repeat(64));
        let token = service_token(&row, &request, None, 0).ok();
        assert_eq!(
            token.map(|token| token.grants.to_strings().join(" ")).as_deref(),
            grants,
            "{service} {routes:?}"
        );
        assert!(service_token(&host(2), &request, None, 0).is_err(), "the host has no roles");
    }
}

#[test]
fn promotions_make_the_number_of_voters_odd() {
    for (voters, ready, promoted) in
        [(1, 0, 0), (1, 1, 0), (1, 2, 2), (1, 3, 2), (2, 0, 0), (2, 1, 1), (2, 2, 1), (3, 1, 0)]
    {
        assert_eq!(promotions(voters, ready), promoted, "{voters} voters, {ready} learners");
    }
}

#[test]
fn wrong_clock_is_refused() {
    assert!(check_clock(HOUR_MS + 60_000, HOUR_MS).is_ok());
    assert!(check_clock(0, HOUR_MS).unwrap_err().to_string().contains("3600 s behind"));
}

#[test]
fn restored_host_gets_what_both_its_invitation_and_its_backup_allow() {
    // A host is written as its roles, services and routes, with `|` between them.
    let parse = |text: &str| {
        let mut lists = text.split('|').map(|list| list.split_whitespace().map(str::to_owned).collect());
        pb::Host {
            roles: lists.next().unwrap_or_default(),
            services: lists.next().unwrap_or_default(),
            routes: lists.next().unwrap_or_default(),
            ..Default::default()
        }
    };
    for (invited, former, expected) in [
        ("node balancer services", "services|blog|blog.test", Some("services|blog|blog.test")),
        ("node balancer services", "node services|blog", Some("node services")),
        ("services|blog", "node balancer services", Some("services|blog")),
        ("balancer services", "services internal", Some("internal services")),
        ("internal", "balancer", Some("internal")),
        (
            "services|shop-* blog|*.a.test",
            "services|shop-1 b*|x.a.test b.test",
            Some("services|blog shop-1|x.a.test"),
        ),
        ("services|shop", "services|blog", None),
        ("services||a.test", "services||b.test", None),
        ("node", "balancer", None),
    ] {
        let mut host = parse(invited);
        let result = narrow(&mut host, &parse(former)).ok().map(|()| host);
        assert_eq!(result, expected.map(parse), "{invited} after {former}");
    }
}
