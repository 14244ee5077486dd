//! A response on its way to a client's stream: its head, then its body, one piece at a time. The next piece is made when
//! h2 has taken the one before, so a slow client slows the endpoint down.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderMap, Response};

use super::streams::{Piece, Streams};

/// The client has left, or has reset the stream.
#[derive(Debug)]
pub struct Gone;

/// See the file's head. Dropping it before the end breaks the response off: the client must notice, so its stream is reset.
pub struct Writer(RefCell<Inner>);

struct Inner {
    response: SendResponse<Piece>,
    /// There once the head was sent.
    body: Option<SendStream<Piece>>,
    /// Not taken yet, and whether nothing follows it.
    piece: Option<(Piece, bool)>,
    is_over: bool,
    streams: Rc<Streams>,
}

impl Writer {
    /// For the response to a request on a connection with these `streams`.
    pub fn new(response: SendResponse<Piece>, streams: Rc<Streams>) -> Writer {
        Writer(RefCell::new(Inner { response, body: None, piece: None, is_over: false, streams }))
    }

    /// A response before the one that counts. Not after the head.
    pub fn interim(&self, head: Response<()>) {
        // Fails only if the client has left.
        let _ = self.0.borrow_mut().response.send_informational(head);
    }

    /// The response begins, and ends at once if it `is_all`.
    pub fn head(&self, head: Response<()>, is_all: bool) {
        let inner = &mut *self.0.borrow_mut();
        // Fails only if the client has left: whoever sends the body will hear of it.
        inner.body = inner.response.send_response(head, is_all).ok();
        inner.is_over = is_all;
    }

    /// Ready once everything before was taken.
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

    /// The next piece, once everything before was taken. Nothing follows it if it `is_last`; only then may it be empty.
    pub fn send(&self, piece: Bytes, is_last: bool) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(body) = &mut inner.body {
            // Not more than that: what is reserved here is kept from other streams. h2 asks for the rest with the piece.
            body.reserve_capacity(usize::from(!piece.is_empty()));
        }
        let before = inner.piece.replace((Piece::new(piece, &inner.streams), is_last));
        assert!(before.is_none(), "a piece was sent before the last one was taken");
    }

    /// Ends the response, once everything before was taken.
    pub fn trailers(&self, trailers: HeaderMap) {
        let inner = &mut *self.0.borrow_mut();
        assert!(inner.piece.is_none(), "trailers were sent before the last piece was taken");
        if let Some(body) = &mut inner.body {
            // Fails only if the client has left, which has all of the body.
            inner.is_over = body.send_trailers(trailers).is_ok();
        }
    }

    /// Returns once the client takes nothing any more.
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
            inner.response.send_reset(Reason::INTERNAL_ERROR);
        }
    }
}
