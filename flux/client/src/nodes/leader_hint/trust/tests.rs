use tokio::time::Instant;

use super::*;
use crate::nodes::leader_hint::Nodes;

#[test]
fn hints_and_members_are_used_only_where_it_is_safe() {
    // The endpoint, whether the client has a CA and a token, the advertised URL, and the URL that is used for it.
    let cases = [
        ("https://a:1", true, true, "https://b:1", Some("https://b:1")),
        ("https://a:1", true, true, "http://b:1", None),
        ("https://a:1", true, false, "http://b:1", None),
        ("https://a:1", true, true, "http://a:1", None),
        ("http://a:1", false, false, "https://b:1", Some("http://b:1")),
        ("http://a:1", false, true, "https://b:1", None),
        ("http://a:1", false, true, "https://a:1", None),
        ("http://a:1", true, true, "https://b:1", Some("https://b:1")),
        ("http://a:1", true, true, "http://b:1", Some("http://b:1")),
        ("http://127.0.0.1:1", false, false, "http://b:1", Some("http://b:1")),
        ("http://localhost:1", false, true, "http://b:1", None),
        ("http://[::1]:1", false, true, "http://127.0.0.2:1", Some("http://127.0.0.2:1")),
    ];
    for case @ (endpoint, has_tls, has_token, advertised, used) in cases {
        let [configured, advertised] = [endpoint, advertised].map(|url| Node::parse(url).expect("a URL"));
        let trust = Trust::new(std::slice::from_ref(&configured), has_tls, has_token);
        let mut hinted = Nodes::new(vec![configured]).with_trust(trust);
        let mut told = hinted.clone();
        hinted.follow(&advertised);
        told.learn([advertised]);
        let urls = |nodes: &Nodes| -> Vec<String> {
            nodes.order(Instant::now()).iter().map(|node| node.rest.to_string()).collect()
        };
        assert_eq!(urls(&hinted), used.into_iter().chain([endpoint]).collect::<Vec<_>>(), "{case:?}");
        assert_eq!(urls(&told), [endpoint].into_iter().chain(used).collect::<Vec<_>>(), "{case:?}");
    }
}

#[test]
fn tls_client_uses_only_the_tls_address_of_a_mixed_member() {
    let trust = Trust::new(&[Node::parse("https://a:1").expect("a URL")], true, true);
    let member = Node::from_urls("http://b:2", "https://b:1").expect("addresses");
    assert_eq!(trust.admit(&member), Ok(Node::parse("https://b:1").expect("a URL")));
}
