use std::net::TcpListener;

use super::*;

#[test]
fn connect_timeout_does_not_replace_an_earlier_error() {
    let node = |endpoint: &str| Node::parse(endpoint).expect("an endpoint");
    let mut attempts = AttemptLog::new(true);
    attempts.record(node("a:1"), Error::new(Code::Unavailable, "starting"));
    attempts.next_round();
    attempts.record(node("a:1"), Error::new(Code::ResourceExhausted, "full"));
    attempts.next_round();
    attempts.record(node("a:1"), connect_timed_out());
    attempts.record(node("b:1"), connect_timed_out());
    let error = attempts.give_up(Duration::from_secs(1));
    let errors = "http://a:1: full; http://b:1: timed out while connecting";
    assert_eq!(error.to_string(), format!("no node could serve the request within 1s: {errors}"));
}

#[test]
fn attempts_get_longer_only_on_the_node_that_timed_out() {
    let [slow, other] = ["a:1", "b:1"].map(|endpoint| Node::parse(endpoint).expect("an endpoint"));
    let mut attempts = AttemptLog::new(true);
    for expected_s in [4, 8, 16] {
        attempts.record_failure(slow.clone(), Failure::timed_out(ATTEMPT_MAX));
        attempts.record(other.clone(), connect_timed_out());
        assert_eq!(attempts.timeout_on(&slow, ATTEMPT_MAX).as_secs(), expected_s);
        assert_eq!(attempts.timeout_on(&other, ATTEMPT_MAX), ATTEMPT_MAX);
    }
}

/// Starts nodes that accept connections but never respond, so that tests can run on a paused clock.
fn unresponsive<const N: usize>(limit: Duration) -> ([TcpListener; N], Dispatcher) {
    let unresponsive = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let node = |unresponsive: &TcpListener| {
        Node::parse(&unresponsive.local_addr().expect("the listener is bound").to_string())
            .expect("an endpoint")
    };
    let nodes = unresponsive.iter().map(node).collect();
    let connections = Connections::new(Transport::Auto, Arc::default(), Metrics::new(), None);
    (unresponsive, Dispatcher::new(nodes, connections, "t".into(), limit))
}

#[tokio::test(start_paused = true)]
async fn short_call_fails_over_from_an_unresponsive_node() {
    let (unresponsive, dispatcher) = unresponsive::<2>(Duration::from_secs(1));
    let error =
        dispatcher.call(wire::ListRequest::default()).await.expect_err("no node responds").to_string();
    for unresponsive in unresponsive {
        let at = unresponsive.local_addr().expect("the listener is bound").to_string();
        assert!(error.contains(&at), "{at} was not tried: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn backup_attempts_share_one_timeout() {
    let limit = Duration::from_millis(600);
    let (_mute, dispatcher) = unresponsive::<3>(limit);
    let begun = Instant::now();
    assert!(dispatcher.backup().await.is_err(), "no node responds");
    assert!(begun.elapsed() < 2 * limit, "took {:?}", begun.elapsed());
}

#[tokio::test]
async fn callers_share_the_attempts_on_a_node_that_is_down() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let node = Node::parse(&listener.local_addr().expect("it is bound").to_string()).expect("an endpoint");
    let connections = Connections::new(Transport::Auto, Arc::default(), Metrics::new(), None);
    let dispatcher = Dispatcher::new(vec![node], connections, "t".into(), Duration::from_secs(2));
    let calls =
        futures_util::future::join_all((0..30).map(|_| dispatcher.call(wire::ListRequest::default())));
    let mut accepted = 0;
    let close_each = async {
        loop {
            drop(listener.accept().await);
            accepted += 1;
        }
    };
    tokio::select! {
        results = calls => assert!(results.iter().all(Result::is_err)),
        () = close_each => {}
    }
    // Two seconds hold 14 detections, with a connection for each protocol.
    assert!((1..=45).contains(&accepted), "{accepted} connections");
}
