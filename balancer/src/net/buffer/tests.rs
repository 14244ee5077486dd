use std::collections::VecDeque;
use std::task::Waker;

use proptest::prelude::*;

use super::*;

const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Generates byte counts: zero, small, or around the buffer size.
fn bytes() -> impl Strategy<Value = usize> {
    prop_oneof![Just(0), 1..100_usize, 0..2 * HEAD_BYTES_MAX]
}

proptest! {
    #[test]
    fn read_buffer_keeps_order_and_releases_memory_while_waiting(
        steps in prop::collection::vec((bytes(), bytes()), 1..12),
    ) {
        let cx = &mut Context::from_waker(Waker::noop());
        let (mut far, mut near) = tokio::io::duplex(1 << 20);
        let mut input = ReadBuffer::new(BufferPool::new(HEAD_BYTES_MAX));
        let (mut unused, mut rng) = (VecDeque::new(), fastrand::Rng::with_seed(1));
        for (come, used) in steps {
            let mut sent = vec![0; come];
            rng.fill(&mut sent);
            prop_assert!(Pin::new(&mut far).poll_write(cx, &sent).is_ready());
            unused.extend(sent);

            let before = input.bytes().len();
            let filled = input.poll_fill(cx, &mut near).map(Result::unwrap);
            let len = input.bytes().len();
            prop_assert!(unused.make_contiguous().starts_with(input.bytes()));
            if before == unused.len() {
                prop_assert_eq!((filled, len, input.large.is_some()), (Poll::Pending, before, len > SMALL_MAX));
            } else {
                prop_assert_eq!(filled, Poll::Ready(len - before));
                prop_assert!(len > before || len == HEAD_BYTES_MAX + EXTRA_BYTES);
            }

            input.consume(used.min(len));
            unused.drain(..used.min(len));
        }
    }
}
