use std::sync::Arc;

use tokio::net::{TcpListener, TcpSocket};

use super::*;
use crate::pool::Address;

fn endpoint(host: &Arc<Host>) -> Endpoint {
    let address = Address::parse("http://app.test").unwrap();
    Endpoint::new(1, "a", "web", address).with_host(Some(host.clone()))
}

fn resolved(ips: &[&str]) -> Arc<Host> {
    let host = Host::new("app.test");
    host.set(Ok(ips.iter().map(|ip| SocketAddr::new(ip.parse().unwrap(), 0)).collect()));
    Arc::new(host)
}

#[tokio::test]
async fn refusing_and_silent_addresses_are_skipped() {
    let listener = TcpListener::bind("127.0.5.3:0").await.unwrap();
    let good = listener.local_addr().unwrap();
    // A listener with a full backlog does not answer.
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind(SocketAddr::from(([127, 0, 5, 2], good.port()))).unwrap();
    let silent = silent.listen(0).unwrap();
    let _fills_backlog = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();

    let endpoint = endpoint(&resolved(&["127.0.5.1", "127.0.5.2", "127.0.5.3"]));
    let stream = tokio::time::timeout(Duration::from_secs(10), connect(&endpoint, good.port())).await;
    assert_eq!(stream.unwrap().unwrap().peer_addr().unwrap(), good);
    assert_eq!(endpoint.preferred_address.load(Ordering::Relaxed), 2);

    drop((listener, silent));
    assert_eq!(connect(&endpoint, good.port()).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn connection_waits_for_the_first_lookup() {
    let host = Arc::new(Host::new("app.test"));
    let endpoint = endpoint(&host);
    let fails = async {
        tokio::task::yield_now().await;
        host.set(Err("no such name".into()));
    };
    let (connected, ()) = tokio::join!(connect(&endpoint, 80), fails);
    assert_eq!(connected.unwrap_err().to_string(), "cannot resolve app.test: no such name");
}

#[tokio::test]
async fn the_fallback_address_is_used_only_while_the_name_has_none() {
    let fallback = TcpListener::bind("127.0.5.4:0").await.unwrap();
    let port = fallback.local_addr().unwrap().port();
    let named = TcpListener::bind(("127.0.5.5", port)).await.unwrap();
    let host = Arc::new(Host::new("app.test"));
    let endpoint = endpoint(&host).with_fallback_address(Some([127, 0, 5, 4].into()));
    let reached = async || connect(&endpoint, port).await.unwrap().peer_addr().unwrap();
    assert_eq!(reached().await, fallback.local_addr().unwrap(), "during the first lookup");
    host.set(Err("no such name".into()));
    assert_eq!(reached().await, fallback.local_addr().unwrap());
    host.set(Ok([SocketAddr::from(([127, 0, 5, 5], 0))].into()));
    assert_eq!(reached().await, named.local_addr().unwrap());
}
