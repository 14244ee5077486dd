use super::*;

/// Simulates a kernel on which the SYN filter cannot be attached.
#[tokio::test]
async fn closing_listener_ends_while_clients_keep_connecting() {
    let listeners = Listeners::new(1);
    listeners.change(&[Listener::plain("127.0.0.1:0".parse().unwrap())]).unwrap();
    let mut sockets = listeners.for_worker(0);
    assert!(sockets.refresh().is_empty());
    let OwnSocket { bound_listener, socket, .. } = sockets.own.remove(0);
    let address = bound_listener.address;
    let connect = || drop(std::net::TcpStream::connect(address).unwrap());
    // Queue a few in advance, because `connect` can return just before the connection reaches the accept queue.
    (0..8).for_each(|_| connect());
    let mut leaving = ClosingListener { socket, bound_listener, late_left: LATE_MAX };
    let (until, mut came) = (Instant::now(), 0);
    while leaving.next(until).await.unwrap().is_some() {
        came += 1;
        connect();
    }
    assert_eq!(came, LATE_MAX);
}
