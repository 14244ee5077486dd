//! A strict HTTP/1 codec. It does no I/O and reads no clock.
//!
//! ```text
//! bytes ─▶ lines (find the head end) ─▶ head (parse fields) ─▶ framing (how its body is delimited)
//!                                                                 │
//! bytes ────────────────────────────────────────────────────▶ body (extract the data)
//! ```
//!
//! [`Request::parse`] and [`Response::parse`] parse a head, and [`BodyDecoder`] decodes a body. [`RequestDecoder`]
//! decodes all requests of a connection, and is what the corpus tests and fuzzers run. The codec follows RFC 9110
//! (fields) and RFC 9112 (messages).
//!
//! # Ambiguous messages are rejected
//! Request smuggling relies on lenient parsers: a proxy and a server repair the same defect differently and disagree
//! about where a request ends. This codec repairs nothing. It rejects the message with a [`Malformed`] error and never
//! returns input that follows the defect.
//!
//! # Why not hyper
//! hyper silently drops Content-Length when Transfer-Encoding is present and accepts bare line feeds, and its caller
//! cannot detect either case. Its two tasks and channels per request also cost more than all of the parsing.

mod body;
mod connection;
#[cfg(any(test, feature = "differential"))]
pub mod differential;
mod fields;
mod head;
mod lines;
mod malformed;
mod requests;
mod target;
mod trailer;
mod write;

#[cfg(test)]
mod tests;

pub use body::{BodyDecoder, BodyRanges, Framing, PIECES_MAX, chunk_header};
pub use fields::{FIELDS_MAX, Field, Fields, Name, list_items};
pub use head::{Request, Response};
pub use lines::HeadScanner;
pub use malformed::Malformed;
pub use requests::{Event, RequestDecoder};
pub use trailer::{TRAILER_BYTES_MAX, check_parsed_trailer, is_request_trailer, is_response_trailer};
pub use write::{write_field, write_status_line};
