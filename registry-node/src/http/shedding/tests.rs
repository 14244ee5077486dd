use axum::{
    body::Body,
    http::{Method, StatusCode},
    response::Response,
};
use futures_util::future::join_all;
use tokio::{net::TcpListener, time::sleep};

use super::*;

fn shedder() -> Arc<Shedder> {
    Shedder::new(Arc::new(Metrics::new()))
}

#[test]
fn turns_fall_while_ticks_are_late_and_rise_afterwards() {
    let mut pace = Pace::default();
    let turns = "L.LLLLLLLL..L........".chars().map(|tick| pace.tick(tick == 'L').unwrap_or(0));
    let expected = [0, 0, 0, 64, 32, 16, 8, 4, 4, 4, 8, 16, 8, 16, 32, 64, 128, 256, 512, 1_024, 0];
    assert_eq!(Vec::from_iter(turns), expected);
}

#[tokio::test(start_paused = true)]
async fn overloaded_node_refuses_excess_reads_and_serves_the_rest() {
    let shedder = shedder();
    let serve = Handler::new(|_| Box::pin(async { Response::new(Body::empty()) }));
    let handler = shedder.shed_reads(serve, |request| request.method() == Method::GET);
    let statuses = async |methods: [Method; 3]| {
        let request = |method| Request::builder().method(method).body(Body::empty()).expect("a request");
        let responses = join_all(methods.map(|method| handler.call(request(method)))).await;
        Vec::from_iter(responses.iter().map(Response::status))
    };
    shedder.give_turns(Some(1));
    assert_eq!(statuses([Method::GET; READS_PER_TURN - 1]).await, [StatusCode::OK; 3]);
    let expected = [StatusCode::OK, StatusCode::TOO_MANY_REQUESTS, StatusCode::OK];
    assert_eq!(statuses([Method::GET, Method::GET, Method::POST]).await, expected);
    let recovery = async {
        sleep(TICK).await;
        shedder.give_turns(None);
    };
    assert_eq!(tokio::join!(statuses([Method::GET; 3]), recovery).0, [StatusCode::OK; 3]);
}

#[tokio::test]
async fn closed_connection_takes_no_turn() {
    let (shedder, listener) = (shedder(), TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
    let connect = async || {
        let client = TcpStream::connect(listener.local_addr().expect("it is bound")).await;
        (client.expect("a connection"), listener.accept().await.expect("a connection").0)
    };
    let ((gone, closed), (_client, open)) = (connect().await, connect().await);
    drop(gone);
    while !closed.ready(Interest::READABLE).await.expect("a runtime").is_read_closed() {
        sleep(Duration::from_millis(1)).await;
    }
    shedder.give_turns(Some(1));
    assert!(!shedder.admit_handshake(&closed).await);
    assert!(shedder.admit_handshake(&open).await);
    tokio::time::pause();
    assert!(!shedder.admit_handshake(&open).await, "there was only one turn");
}
