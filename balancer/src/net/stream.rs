//! A downstream connection, with or without TLS.

use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::socket::Socket;

/// A TCP or TLS stream. The TLS state is boxed because it is large and most connections are plaintext.
pub type Stream = Either<Socket, Box<TlsStream<Socket>>>;

/// A stream that may be a socket without TLS.
pub trait MaybePlain {
    /// Returns the socket if bytes can be written to it directly.
    fn plain_socket(&mut self) -> Option<&mut Socket>;
}

impl MaybePlain for Stream {
    fn plain_socket(&mut self) -> Option<&mut Socket> {
        match self {
            Either::Left(socket) => Some(socket),
            Either::Right(_) => None,
        }
    }
}

/// Returns the underlying socket.
pub fn socket(stream: &mut Stream) -> &mut Socket {
    match stream {
        Either::Left(stream) => stream,
        Either::Right(stream) => stream.get_mut().0,
    }
}

/// Whether the connection is plaintext.
pub fn is_plain(stream: &Stream) -> bool {
    matches!(stream, Either::Left(_))
}

/// Whether the kernel has unread data, including data that the runtime has not noticed yet.
pub fn has_unread_data(stream: &mut Stream) -> bool {
    socket(stream).has_unread_data()
}

/// Returns the URL scheme of the connection: `http` or `https`.
pub fn scheme(stream: &Stream) -> &'static str {
    match stream {
        Either::Left(_) => "http",
        Either::Right(_) => "https",
    }
}
