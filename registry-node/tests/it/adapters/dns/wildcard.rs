//! A server on a wildcard address.

use std::net::SocketAddr;

use hickory_proto::rr::RecordType;
use tokio::{
    net::{TcpListener, UdpSocket},
    time::timeout,
};

use super::{TEST_TIMEOUT, WEB, query};
use crate::node::Cluster;

#[tokio::test]
async fn a_response_comes_from_the_address_of_its_query() {
    let has_ipv6 = UdpSocket::bind("[::1]:0").await.is_ok();
    for any_port in ["0.0.0.0:0"].into_iter().chain(has_ipv6.then_some("[::]:0")) {
        // Other tests use the ports of `free_ports` on their own addresses, which a wildcard would include.
        let address = TcpListener::bind(any_port).await.unwrap().local_addr().unwrap();
        let _cluster = Cluster::start(1, &["--dns", &address.to_string(), "--open-to", "192.0.2.0/24"]).await;
        let asked = SocketAddr::from(([127, 0, 0, 2], address.port()));
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.send_to(&query(WEB, RecordType::A).to_vec().unwrap(), asked).await.unwrap();
        let (_, source) = timeout(TEST_TIMEOUT, client.recv_from(&mut [0; 512])).await.unwrap().unwrap();
        assert_eq!(source, asked, "{address}");
    }
}
