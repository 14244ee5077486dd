//! Decoding of the request stream on a downstream connection.
//!
//! The caller owns the buffer and passes all unconsumed bytes on each call. The decoder never blocks, so the caller
//! decides when to fetch the next event.

use crate::body::{BodyDecoder, BodyRanges};
use crate::head::Request;
use crate::lines::HeadScanner;
use crate::malformed::Malformed;
use crate::trailer::check_request_trailer;

/// Decodes the requests of one connection and their bodies, in order.
#[derive(Clone, Debug, Default)]
pub struct RequestDecoder {
    state: State,
    head_bytes_max: usize,
}

#[derive(Clone, Debug)]
enum State {
    Head(HeadScanner),
    Body(BodyDecoder),
    /// All input is ignored, after an error or the last request.
    Closed,
}

impl Default for State {
    fn default() -> State {
        State::Head(HeadScanner::default())
    }
}

/// The result of one decoding step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// More bytes are needed.
    More,
    /// A head is complete and has been parsed into the `request` argument.
    Head,
    /// Body data is available. The `pieces` argument holds its ranges, relative to the start of the input.
    Data,
    /// The body is complete. Also returned for an empty body.
    End,
    /// The connection carries no more requests.
    Closed,
}

impl RequestDecoder {
    /// Creates a decoder that accepts heads of up to `head_bytes_max` bytes.
    pub fn new(head_bytes_max: usize) -> RequestDecoder {
        RequestDecoder { state: State::default(), head_bytes_max }
    }

    /// Decodes `bytes` and returns the number of bytes consumed and the next event. After an error or a request without
    /// keep-alive, every call returns [`Event::Closed`].
    pub fn advance(
        &mut self,
        bytes: &[u8],
        request: &mut Request,
        pieces: &mut BodyRanges,
    ) -> Result<(usize, Event), Malformed> {
        let result = self.step(bytes, request, pieces);
        if result.is_err() {
            self.state = State::Closed;
        }
        result
    }

    /// Ends the current request. Returns true if another may follow, which requires a fully read body and keep-alive.
    /// Otherwise the decoder is closed.
    #[inline]
    pub fn finish(&mut self, request: &Request) -> bool {
        let goes_on = request.keep_alive && self.body().is_some_and(BodyDecoder::is_done);
        self.state = if goes_on { State::default() } else { State::Closed };
        goes_on
    }

    /// Returns the decoder of the current body, between the head and the end of a request.
    #[inline]
    pub fn body(&self) -> Option<&BodyDecoder> {
        match &self.state {
            State::Body(body) => Some(body),
            _ => None,
        }
    }

    fn step(
        &mut self,
        bytes: &[u8],
        request: &mut Request,
        pieces: &mut BodyRanges,
    ) -> Result<(usize, Event), Malformed> {
        pieces.clear();
        match &mut self.state {
            State::Closed => Ok((bytes.len(), Event::Closed)),
            State::Head(lines) => {
                let Some(place) = lines.scan(bytes, self.head_bytes_max)? else {
                    return Ok((0, Event::More));
                };
                request.parse(&bytes[place.clone()])?;
                self.state = State::Body(BodyDecoder::new(request.framing));
                Ok((place.end, Event::Head))
            }
            State::Body(body) if body.is_done() => {
                self.finish(request);
                Ok((0, Event::End))
            }
            State::Body(body) => {
                let consumed = body.decode(bytes, pieces)?;
                if body.is_done() {
                    check_request_trailer(body.trailer())?;
                }
                match pieces.is_empty() && !body.is_done() {
                    true => Ok((consumed, Event::More)),
                    false => Ok((consumed, Event::Data)),
                }
            }
        }
    }
}
