use std::io::{ErrorKind, Read};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::{LocalSet, spawn_local, yield_now};

use super::*;

/// Runs `test` as a task alongside a running write batch, with and without io_uring.
pub async fn check(test: impl AsyncFnOnce(Rc<WriteBatch>) + Clone + 'static) {
    let ring = Ring::new().inspect_err(|error| {
        assert!(std::env::var_os("CI").is_none(), "io_uring is unavailable: {error}");
        eprintln!("testing only ordinary writes: io_uring is unavailable: {error}");
    });
    for ring in [ring.ok(), None] {
        let (tasks, batch, test) = (LocalSet::new(), Rc::<WriteBatch>::default(), test.clone());
        tasks.spawn_local(batch.clone().run(ring));
        let test = tasks.run_until(tasks.spawn_local(async move { test(batch).await }));
        tokio::time::timeout(Duration::from_secs(60), test).await.expect("the test timed out").unwrap();
    }
}

/// Returns a socket with a small send buffer that batches its first write, and its peer.
async fn pair(batch: &Rc<WriteBatch>) -> (Socket, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    SockRef::from(&near).set_send_buffer_size(16 * 1024).unwrap();
    near.set_nodelay(true).unwrap();
    let mut near = Socket::new(near, batch.clone());
    near.batch_next();
    (near, listener.accept().await.unwrap().0)
}

/// Makes the next write share its batch, because a single write does not use the ring.
async fn queue_other_write(batch: &Rc<WriteBatch>) {
    pair(batch).await.0.write_u8(0).await.unwrap();
}

async fn all_of(mut far: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    far.read_to_end(&mut bytes).await.unwrap();
    bytes
}

/// Writes until the send buffer is full. Returns the bytes written.
async fn fill(near: &mut Socket) -> Vec<u8> {
    let (mut written, mut rng) = (Vec::new(), fastrand::Rng::with_seed(1));
    while near.is_flushed() {
        let mut piece = [0; 3_000];
        rng.fill(&mut piece);
        queue_other_write(&near.batch).await;
        near.batch_next();
        near.write_all(&piece).await.unwrap();
        written.extend(piece);
        while near.is_queued() {
            yield_now().await;
        }
    }
    written
}

#[tokio::test]
async fn batched_write_is_sent_without_flush() {
    check(async |batch| {
        let (mut near, mut far) = pair(&batch).await;
        near.write_u8(7).await.unwrap();
        assert_eq!((&*SockRef::from(&far)).read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(far.read_u8().await.unwrap(), 7);
    })
    .await;
}

#[tokio::test]
async fn queued_write_is_sent_after_socket_is_dropped() {
    check(async |batch| {
        let (mut near, far) = pair(&batch).await;
        queue_other_write(&batch).await;
        near.cork_until_close();
        near.write_all(b"last").await.unwrap();
        drop(near);
        // This socket would reuse the descriptor if it had been closed too early.
        let (_, next) = pair(&batch).await;
        assert_eq!((all_of(far).await, all_of(next).await), (b"last".to_vec(), vec![]));
    })
    .await;
}

#[tokio::test]
async fn sockets_keep_their_byte_order_across_batches() {
    check(async |batch| {
        let pairs = join_all((0..2 * SENDS_MAX + 1).map(|_| pair(&batch))).await;
        let each = pairs.into_iter().zip(0..).map(async |((mut near, far), seed)| {
            let (mut rng, mut bytes) = (fastrand::Rng::with_seed(seed), vec![0; 100_000]);
            rng.fill(&mut bytes);
            let (read, mut rest) = (spawn_local(all_of(far)), &bytes[..]);
            while !rest.is_empty() {
                let piece = &rest[..rest.len().min(rng.usize(1..SHORT_BYTES_MAX + 500))];
                let (head, body) = piece.split_at(rng.usize(..piece.len()));
                if rng.u8(..10) > 0 {
                    near.batch_next();
                }
                rest = &rest[near.write_vectored(&[head, body].map(IoSlice::new)).await.unwrap()..];
            }
            near.shutdown().await.unwrap();
            assert!(read.await.unwrap() == bytes, "seed {seed}");
        });
        join_all(each).await;
    })
    .await;
}

#[tokio::test]
async fn blocked_write_delays_no_other_socket_and_flushes_on_read() {
    check(async |batch| {
        let ((mut near, mut far), (mut other, mut others_end)) = (pair(&batch).await, pair(&batch).await);
        let written = fill(&mut near).await;
        other.write_u8(1).await.unwrap();
        assert_eq!(others_end.read_u8().await.unwrap(), 1);

        let answer = spawn_local(async move { near.read_u8().await });
        let mut read = vec![0; written.len()];
        far.read_exact(&mut read).await.unwrap();
        assert!(read == written);
        far.write_u8(2).await.unwrap();
        assert_eq!(answer.await.unwrap().unwrap(), 2);
    })
    .await;
}

#[tokio::test]
async fn failed_send_fails_the_flush() {
    check(async |batch| {
        let (mut near, far) = pair(&batch).await;
        SockRef::from(&far).set_linger(Some(Duration::ZERO)).unwrap();
        drop(far);
        assert_eq!(near.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        queue_other_write(&batch).await;
        near.write_u8(1).await.unwrap();
        assert_eq!(near.flush().await.unwrap_err().kind(), ErrorKind::BrokenPipe);
    })
    .await;
}
