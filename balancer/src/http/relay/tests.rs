use super::*;

#[test]
fn only_short_retryable_bodies_are_buffered() {
    let mut request = Request::default();
    request.parse(b"PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 20000\r\n\r\n").unwrap();
    let availability = |sent: &[(bool, usize)]| {
        let mut replay = ReplayBuffer::default();
        sent.iter().for_each(|&(may, len)| replay.append(may, &[&vec![0u8; len]]));
        replay.availability(&request)
    };
    assert_eq!(availability(&[(false, 0)]), RequestBody::Whole);
    assert_eq!(availability(&[(true, 1), (true, REPLAY_BYTES_MAX - 1)]), RequestBody::Whole);
    assert_eq!(availability(&[(true, 1), (true, REPLAY_BYTES_MAX)]), RequestBody::Consumed);
    assert_eq!(availability(&[(true, REPLAY_BYTES_MAX), (true, 1), (true, 1)]), RequestBody::Consumed);
    assert_eq!(availability(&[(false, 1)]), RequestBody::Consumed);
}
