use super::*;

fn home(addresses: &str, has_ca: bool) -> Arc<Home> {
    let nodes = addresses.split(' ').map(|address| Node::parse(address).unwrap()).collect();
    Home::new(nodes, has_ca, IntGauge::new("strangers", "help").unwrap())
}

/// A step is `ADDRESS=CLUSTER` for a node that checks requests, `ADDRESS<CLUSTER` for one that was recovered from the
/// client's cluster, and `ADDRESS?CLUSTER` for a response that names its cluster only in the body.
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
        ("a b", false, "a=1 b=2 a=2", "2"),
        ("a a b", false, "b=1 a=2", "1 a=2"),
        ("a b", false, "a=1 a<2 a=1 b=1", "2 a=1 b=1"),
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
        ("https://a https://b", true, "https://a=1 https://b=2", "1 https://b=2"),
        ("a b", false, "a=1 b?2", "1 b=2"),
        ("a b", false, "a?1 b=2", "1 b=2"),
        ("a b", false, "a?1 b?2", "1 b=2"),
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

/// A step is a time in seconds, after `-` for a failed attempt, `+` for a response of the home, or `?` for the stranger's.
#[test]
fn certificate_is_enough_only_after_a_long_silence_of_the_home() {
    for (stranger, has_ca, steps, expected) in [
        ("https://b", true, "-0 -50 -100 ?120", "2"),
        ("https://b", true, "?0 ?50 ?100 ?120", "2"),
        ("https://b", true, "-0 -50 -100 ?119", "1"),
        ("https://b", true, "-0 -50 +60 -100 ?120", "1"),
        ("https://b", true, "?0 ?3600", "1"),
        ("https://b", false, "-0 -50 -100 ?120", "1"),
        ("b", true, "-0 -50 -100 ?120", "1"),
    ] {
        let home = home(&format!("https://a {stranger}"), has_ca);
        meet(&home, "https://a=1");
        let began = Instant::now();
        for step in steps.split(' ') {
            let now = began + Duration::from_secs(step[1..].parse().unwrap());
            match &step[..1] {
                "-" => home.note_failure(now),
                "+" => _ = home.observe(&home.configured[0], "1", Sign::Named, now),
                _ => _ = home.observe(&home.configured[1], "2", Sign::Named, now),
            }
        }
        assert_eq!(home.cluster().unwrap().id, expected, "{stranger} {has_ca}: {steps}");
    }
}

/// A response is `ADDRESS=CLUSTER=MEMBERS`, with the responding node as the first member. The client has reached `a` first.
#[test]
fn new_client_chooses_the_cluster_with_most_of_its_addresses() {
    let response = |text: &str| {
        let parts: Vec<&str> = text.split('=').collect();
        let members: Vec<Node> = parts[2].split(',').map(|member| Node::parse(member).unwrap()).collect();
        let address = Node::parse(parts[0]).unwrap();
        Membership { address, cluster_id: parts[1].to_owned(), advertised: members.first().cloned(), members }
    };
    for (addresses, text, is_enough, expected) in [
        ("a b c", "a=1=x,y,z", true, Some("1")),
        ("a b c", "a=1=a,b", true, Some("1")),
        ("a b c", "a=1=a", false, Some("1")),
        ("a b", "a=1=a b=1=a", true, Some("1")),
        ("a b", "a=1=a b=2=b,a,c", true, Some("2")),
        ("a b", "a=1=x b=2=y,x,z", true, Some("2")),
        ("a b", "a=1=a b=2=b,y,z", false, Some("1")),
        ("a b", "b=2=b,a", true, Some("2")),
        ("a b", "b=2=b", false, None),
    ] {
        let home = home(addresses, false);
        let responses: Vec<Membership> = text.split(' ').map(response).collect();
        assert_eq!(home.can_choose(&responses), is_enough, "{addresses}: {text}");
        home.choose(&home.configured[0], &responses);
        assert_eq!(home.cluster().map(|cluster| cluster.id).as_deref(), expected, "{addresses}: {text}");
    }
}
