//! A client's connection: plain, or within TLS. What reads and writes it need not know.

use std::mem::MaybeUninit;

use socket2::SockRef;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::socket::Socket;

/// TCP, or TLS over it. The latter is boxed: most connections are plain, and its state is large.
pub type Stream = Either<Socket, Box<TlsStream<Socket>>>;

/// The socket below.
pub fn socket(stream: &mut Stream) -> &mut Socket {
    match stream {
        Either::Left(stream) => stream,
        Either::Right(stream) => stream.get_mut().0,
    }
}

/// Whether there is nothing but TCP.
pub fn is_plain(stream: &Stream) -> bool {
    matches!(stream, Either::Left(_))
}

/// Whether something has come, as of this moment: also what the runtime has not heard of yet.
pub fn has_unread_data(stream: &mut Stream) -> bool {
    matches!(SockRef::from(&*socket(stream).tcp()).peek(&mut [MaybeUninit::uninit()]), Ok(1..))
}

/// What requests come by: `http` or `https`.
pub fn scheme(stream: &Stream) -> &'static str {
    match stream {
        Either::Left(_) => "http",
        Either::Right(_) => "https",
    }
}
