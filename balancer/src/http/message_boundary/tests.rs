use super::*;

#[test]
fn stream_stops_at_the_end_of_the_current_message() {
    let cases: [(Format, &[u8], usize); 7] = [
        (Format::WebSocket, &[0x81, 0], 0),
        (Format::WebSocket, &[0x81, 125], 125),
        (Format::WebSocket, &[0x81, 0x82, 1, 2, 3, 4], 2),
        (Format::WebSocket, &[0x82, 126, 1, 0], 256),
        (Format::WebSocket, &[0x82, 127, 0, 0, 0, 0, 0, 0, 1, 1], 257),
        (Format::Grpc, &[0, 0, 0, 0, 0], 0),
        (Format::Grpc, &[1, 0, 0, 1, 2], 258),
    ];
    for (format, header, payload) in cases {
        let message = [header, &vec![0xff; payload]].concat();
        let stream = message.repeat(3);
        for cut in 0..=2 * message.len() {
            let mut boundary = MessageBoundary::new(format);
            assert_eq!(boundary.advance(&stream[..cut], false), cut);
            let end = cut + boundary.advance(&stream[cut..], true);
            assert_eq!(
                (end, boundary.is_reached()),
                (cut.next_multiple_of(message.len()), true),
                "{header:?}"
            );
        }
    }
}
