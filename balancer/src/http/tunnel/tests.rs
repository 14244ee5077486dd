use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::time::timeout;

use super::*;

const IDLE: Duration = Duration::from_secs(3600);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn client_must_close_soon_after_endpoint() {
    let ((mut client, mut down), (endpoint, mut up)) = (duplex(64), duplex(64));
    drop(endpoint);
    let (mut ahead, mut upstream_early) = (Vec::new(), b"bye".to_vec());
    let joined = run((&mut down, &mut ahead), (&mut up, &mut upstream_early), IDLE, CLOSE_TIMEOUT, None);
    assert_eq!(timeout(2 * CLOSE_TIMEOUT, joined).await.expect("the tunnel should end"), (0, 3));
    drop(down);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"bye");
}

#[tokio::test(start_paused = true)]
async fn idle_tunnel_times_out() {
    let ((mut client, mut down), (_endpoint, mut up)) = (duplex(64), duplex(64));
    let (mut ahead, mut upstream_early) = (Vec::new(), Vec::new());
    let mut joined =
        pin!(run((&mut down, &mut ahead), (&mut up, &mut upstream_early), IDLE, CLOSE_TIMEOUT, None));
    for _ in 0..2 {
        assert!(timeout(IDLE - CLOSE_TIMEOUT, &mut joined).await.is_err(), "the tunnel ended early");
        client.write_all(b"more").await.unwrap();
    }
    assert_eq!(timeout(IDLE + CLOSE_TIMEOUT, joined).await.expect("the tunnel should end"), (8, 0));
}

#[tokio::test(start_paused = true)]
async fn half_closed_client_receives_late_response() {
    let ((mut client, mut down), (mut endpoint, mut up)) = (duplex(64), duplex(64));
    client.shutdown().await.unwrap();
    let (mut ahead, mut upstream_early) = (Vec::new(), Vec::new());
    let mut joined =
        pin!(run((&mut down, &mut ahead), (&mut up, &mut upstream_early), IDLE, CLOSE_TIMEOUT, None));
    assert!(timeout(2 * CLOSE_TIMEOUT, &mut joined).await.is_err(), "the tunnel ended early");
    endpoint.write_all(b"late").await.unwrap();
    drop(endpoint);
    assert_eq!(joined.await, (0, 4));
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"late");
}

/// The endpoint's last bytes do not fit in the client's buffer at once, and the client's bytes can no longer be delivered.
#[tokio::test(start_paused = true)]
async fn failed_write_to_the_endpoint_does_not_discard_its_last_bytes() {
    let ((mut client, mut down), (mut endpoint, mut up)) = (duplex(64), duplex(1024));
    endpoint.write_all(&[7; 1000]).await.unwrap();
    drop(endpoint);
    client.write_all(b"more").await.unwrap();
    let (mut ahead, mut upstream_early, mut received) = (Vec::new(), Vec::new(), [0; 1000]);
    let joined = run((&mut down, &mut ahead), (&mut up, &mut upstream_early), IDLE, CLOSE_TIMEOUT, None);
    let (bytes, read) = tokio::join!(joined, timeout(IDLE, client.read_exact(&mut received)));
    assert_eq!((bytes, read.expect("the bytes should arrive").unwrap()), ((0, 1000), 1000));
}
