use std::pin::pin;

use tokio::io::{AsyncReadExt, duplex};
use tokio::time::timeout;

use super::*;

const IDLE: Duration = Duration::from_secs(3600);
const FAREWELL: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_close_after_its_endpoint_holds_no_slot_for_long() {
    let ((mut client, mut down), (endpoint, mut up)) = (duplex(64), duplex(64));
    drop(endpoint);
    let (mut ahead, mut said) = (Vec::new(), b"bye".to_vec());
    let joined = run((&mut down, &mut ahead), (&mut up, &mut said), IDLE, FAREWELL);
    assert_eq!(timeout(2 * FAREWELL, joined).await.expect("it ends"), (0, 3));
    drop(down);
    let mut heard = Vec::new();
    client.read_to_end(&mut heard).await.unwrap();
    assert_eq!(heard, b"bye");
}

#[tokio::test(start_paused = true)]
async fn a_tunnel_ends_when_both_sides_have_been_silent_for_too_long() {
    let ((mut client, mut down), (_endpoint, mut up)) = (duplex(64), duplex(64));
    let (mut ahead, mut said) = (Vec::new(), Vec::new());
    let mut joined = pin!(run((&mut down, &mut ahead), (&mut up, &mut said), IDLE, FAREWELL));
    for _ in 0..2 {
        assert!(timeout(IDLE - FAREWELL, &mut joined).await.is_err(), "cut off");
        client.write_all(b"more").await.unwrap();
    }
    assert_eq!(timeout(IDLE + FAREWELL, joined).await.expect("it ends"), (8, 0));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_said_all_is_answered_however_long_that_takes() {
    let ((mut client, mut down), (mut endpoint, mut up)) = (duplex(64), duplex(64));
    client.shutdown().await.unwrap();
    let (mut ahead, mut said) = (Vec::new(), Vec::new());
    let mut joined = pin!(run((&mut down, &mut ahead), (&mut up, &mut said), IDLE, FAREWELL));
    assert!(timeout(2 * FAREWELL, &mut joined).await.is_err(), "cut off");
    endpoint.write_all(b"late").await.unwrap();
    drop(endpoint);
    assert_eq!(joined.await, (0, 4));
    let mut heard = Vec::new();
    client.read_to_end(&mut heard).await.unwrap();
    assert_eq!(heard, b"late");
}
