use super::*;

fn home(addresses: &str, has_ca: bool) -> Arc<Home> {
    let nodes = addresses.split(' ').map(|address| Node::parse(address).unwrap()).collect();
    Home::new(nodes, has_ca, IntGauge::new("strangers", "help").unwrap())
}

/// A step is `ADDRESS=CLUSTER` for a node that checks requests, `ADDRESS<CLUSTER` for one that was recovered from the
/// client's cluster, and `ADDRESS?CLUSTER` for one of an earlier release.
fn meet(home: &Arc<Home>, steps: &str) -> String {
    for step in steps.split(' ') {
        let (address, id) = step.split_once(['=', '<', '?']).unwrap();
        let node = Node::parse(address).unwrap();
        if step.contains('?') {
            assert_eq!(home.admit(&node, id).is_ok(), !home.differs_from(id));
            continue;
        }
        let name =
            if home.differs_from(id) && step.contains('=') { OTHER_CLUSTER_HEADER } else { CLUSTER_HEADER };
        home.visit(&node).observe(&HeaderMap::from_iter([(name.parse().unwrap(), id.parse().unwrap())]));
    }
    let strangers = home.strangers();
    assert_eq!(home.strangers_metric.get(), strangers.len() as i64);
    let strangers = strangers.iter().map(|(node, id)| format!(" {}={id}", node.rest.replace("http://", "")));
    home.cluster().unwrap().id + &strangers.collect::<String>()
}

#[test]
fn client_moves_only_to_a_cluster_that_has_replaced_its_own() {
    for (addresses, has_ca, steps, expected) in [
        ("a b", false, "a=1 b=2", "1 b=2"),
        ("a b", false, "a=1 b=2 a=2", "1 a=2 b=2"),
        ("a b", false, "a=1 b=2 b=1", "1"),
        ("a b", false, "a=1 b<2", "2"),
        ("a b", false, "a=1 b<2 a=1", "2 a=1"),
        ("a b c", false, "b=1 a<2 b=1 c=1", "2 b=1 c=1"),
        ("https://a https://b", true, "https://b=1 https://a<2 https://b=1", "2 https://b=1"),
        ("a", false, "a=1 a<2 a=1", "1"),
        ("a", false, "a=1 a=2", "2"),
        ("a", false, "a=1 learned=2", "1 learned=2"),
        ("a b c", false, "a=1 b=2 b=2 learned=2", "1 b=2 learned=2"),
        ("a b c", false, "a=1 b=2 c=3", "1 b=2 c=3"),
        ("a b c", false, "a=1 b=2 c=2", "2"),
        ("a b c d", false, "a=1 b=2 c=2", "1 b=2 c=2"),
        ("https://a https://b", true, "https://a=1 https://b=2", "2"),
        ("https://a https://b", false, "https://a=1 https://b=2", "1 https://b=2"),
        ("https://a b", true, "https://a=1 b=2", "1 b=2"),
        ("a b", false, "a=1 b?2", "1 b=2"),
        ("a b", false, "a?1 b=2", "1 b=2"),
        ("a b", false, "a?1 b?2", "2"),
    ] {
        assert_eq!(meet(&home(addresses, has_ca), steps), expected, "{addresses}: {steps}");
    }
}

#[test]
fn response_to_a_request_for_any_cluster_proves_no_descent() {
    let (home, node) = (home("a b", false), Node::parse("b").unwrap());
    let early = home.visit(&node);
    meet(&home, "a=1");
    early.observe(&HeaderMap::from_iter([(CLUSTER_HEADER.parse().unwrap(), HeaderValue::from_static("2"))]));
    assert!(home.is_stranger(&node) && home.admit(&node, "2").is_err());
}

#[test]
fn saved_home_applies_while_one_of_its_addresses_is_configured() {
    let earlier = home("a b", false);
    meet(&earlier, "a=1");
    for (addresses, expected) in [("b c", "1 c=2"), ("c d", "2")] {
        let later = home(addresses, false);
        later.resume(&earlier.cluster().unwrap());
        assert_eq!(meet(&later, "c=2"), expected);
    }
}
