//! Writes a response to a downstream HTTP/2 stream, one body piece at a time. The next piece is produced only after h2
//! has accepted the previous one, so a slow client applies backpressure to the endpoint.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderMap, Response};

use super::streams::{Piece, Streams};

/// The client disconnected or reset the stream.
#[derive(Debug)]
pub struct Gone;

/// The writer of one response. Dropping it before the end resets the stream, so that the client detects the truncation.
pub struct Writer(RefCell<Inner>);

struct Inner {
    response: SendResponse<Piece>,
    /// Set once the head has been sent.
    body: Option<SendStream<Piece>>,
    /// The piece that h2 has not accepted yet, and whether it is the last.
    piece: Option<(Piece, bool)>,
    is_over: bool,
    reset_code: Reason,
    streams: Rc<Streams>,
}

impl Writer {
    /// Creates a writer for `response` on the connection tracked by `streams`.
    pub fn new(response: SendResponse<Piece>, streams: Rc<Streams>) -> Writer {
        Writer(RefCell::new(Inner {
            response,
            body: None,
            piece: None,
            is_over: false,
            reset_code: Reason::INTERNAL_ERROR,
            streams,
        }))
    }

    /// Sends an interim (1xx) response. Must be called before the final head.
    pub fn interim(&self, head: Response<()>) {
        // Fails only if the client is gone.
        let _ = self.0.borrow_mut().response.send_informational(head);
    }

    /// Sends the final head, and ends the stream if `is_all` is set.
    pub fn head(&self, head: Response<()>, is_all: bool) {
        let inner = &mut *self.0.borrow_mut();
        // Fails only if the client is gone, which `poll_taken` then reports.
        inner.body = inner.response.send_response(head, is_all).ok();
        inner.is_over = is_all;
    }

    /// Returns `Ready` once h2 has accepted the pending piece.
    pub fn poll_taken(&self, cx: &mut Context<'_>) -> Poll<Result<(), Gone>> {
        let inner = &mut *self.0.borrow_mut();
        let Some(body) = &mut inner.body else { return Poll::Ready(Err(Gone)) };
        let Some((piece, _)) = &inner.piece else { return Poll::Ready(Ok(())) };
        while !piece.is_empty() && body.capacity() == 0 {
            match ready!(body.poll_capacity(cx)) {
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Poll::Ready(Err(Gone)),
            }
        }
        let Some((piece, is_last)) = inner.piece.take() else { return Poll::Ready(Ok(())) };
        inner.is_over = is_last;
        Poll::Ready(body.send_data(piece, is_last).map_err(|_| Gone))
    }

    /// Queues the next piece. The previous one must have been accepted. Only the last piece may be empty.
    pub fn send(&self, piece: Bytes, is_last: bool) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(body) = &mut inner.body {
            // Reserve only one byte, because reserved capacity is withheld from other streams. h2 reserves the rest on
            // send.
            body.reserve_capacity(usize::from(!piece.is_empty()));
        }
        let before = inner.piece.replace((Piece::new(piece, &inner.streams), is_last));
        assert!(before.is_none(), "a piece was queued while the previous one was pending");
    }

    /// Sets the code of the reset that dropping the writer sends.
    pub fn set_reset_code(&self, code: Reason) {
        self.0.borrow_mut().reset_code = code;
    }

    /// Whether the response is open and h2 has accepted all of its pieces.
    pub fn can_end(&self) -> bool {
        let inner = self.0.borrow();
        !inner.is_over && inner.piece.is_none()
    }

    /// Ends the response with trailers. The last piece must have been accepted.
    pub fn trailers(&self, trailers: HeaderMap) {
        let inner = &mut *self.0.borrow_mut();
        assert!(inner.piece.is_none(), "trailers were sent while a piece was pending");
        if let Some(body) = &mut inner.body {
            // Fails only if the client is gone. The whole body has been sent by then.
            inner.is_over = body.send_trailers(trailers).is_ok();
        }
    }

    /// Returns when the client resets the stream or disconnects.
    pub async fn gone(&self) {
        poll_fn(|cx| {
            let inner = &mut *self.0.borrow_mut();
            let reset = match &mut inner.body {
                Some(body) => body.poll_reset(cx),
                None => inner.response.poll_reset(cx),
            };
            reset.map(drop)
        })
        .await;
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let inner = self.0.get_mut();
        if !inner.is_over {
            inner.response.send_reset(inner.reset_code);
        }
    }
}
