//! The notifications that a node sends to systemd, received on a real socket.

use tokio::net::UnixDatagram;
use tokio::time::timeout;

use super::node::{Cluster, TEST_TIMEOUT};
use super::wire::call;

async fn expect(socket: &UnixDatagram, start: &str) {
    let mut buffer = [0; 256];
    let receive = async {
        loop {
            let bytes = socket.recv(&mut buffer).await.expect("a datagram");
            if buffer[..bytes].starts_with(start.as_bytes()) {
                return;
            }
        }
    };
    timeout(TEST_TIMEOUT, receive).await.expect(start);
}

#[tokio::test]
async fn node_reports_its_life_cycle_without_a_quorum() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("notify");
    let mut cluster = Cluster::prepare(2, |_| Vec::new());
    cluster.nodes[0].variables =
        vec![("NOTIFY_SOCKET", path.display().to_string()), ("WATCHDOG_USEC", "900000".into())];
    // The first time, the node waits for its peer to create the cluster. The second time, it has no quorum.
    for is_new in [true, false] {
        let socket = UnixDatagram::bind(&path).expect("a socket");
        let node = &mut cluster.nodes[0];
        node.spawn();
        expect(&socket, "READY=1").await;
        assert_eq!(call("GET", &format!("{}/livez", node.rest), "").await.status, 200);
        expect(&socket, "WATCHDOG=1").await;
        expect(&socket, "WATCHDOG=1").await;
        node.hang_up();
        expect(&socket, "RELOADING=1\nMONOTONIC_USEC=").await;
        expect(&socket, "READY=1").await;
        if is_new {
            cluster.nodes[1].spawn();
            expect(&socket, "READY=1").await;
            cluster.wait_ready().await;
            cluster.nodes[1].kill();
        }
        let (code, ()) = tokio::join!(cluster.nodes[0].stop(), expect(&socket, "STOPPING=1"));
        assert_eq!(code, Some(0));
        std::fs::remove_file(&path).expect("the socket exists");
    }
}
