//! HTTP/1, strictly: bytes in, what they mean out. Pure; no socket, no clock.
//!
//! ```text
//! bytes ─▶ lines (where a head ends) ─▶ head (what it says) ─▶ framing (how its body is delimited)
//!                                                                 │
//! bytes ────────────────────────────────────────────────────▶ body (what of them is its data)
//! ```
//!
//! [`Request::parse`] and [`Response::parse`] read a head, [`BodyDecoder`] its body, and [`RequestDecoder`] a whole connection:
//! that is the machine that corpus and fuzzers drive. Sources: RFC 9110 (fields), RFC 9112 (messages).
//!
//! # What two readers could read differently is refused
//! Request smuggling lives on leniency: a proxy and a server each repair a flaw, in different ways, and disagree
//! about where a request ends. So nothing is repaired here. A refused message has a [`Malformed`] that says why,
//! and nothing that follows the flaw is ever handed out.
//!
//! # Why not hyper
//! It drops Content-Length beside Transfer-Encoding without a word, and takes bare line feeds; nobody behind it can
//! tell. Its two tasks and channels per request also cost more than all of the parsing.

mod body;
#[cfg(any(test, feature = "differential"))]
pub mod differential;
mod fields;
mod head;
mod lines;
mod malformed;
mod requests;
mod trailer;
mod write;

#[cfg(test)]
mod tests;

pub use body::{BodyDecoder, BodyRanges, Framing, chunk_header};
pub use fields::{Field, Fields, Name, list_items};
pub use head::{Request, Response};
pub use lines::HeadScanner;
pub use malformed::Malformed;
pub use requests::{Event, RequestDecoder};
pub use trailer::check_request_trailer;
pub use write::{write_field, write_status_line};
