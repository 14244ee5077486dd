//! Codec tests: a corpus of messages, and property tests on arbitrary input.

use proptest::prelude::*;

use super::*;

mod corpus;
mod hostile;

use crate::differential::{HEAD_BYTES_MAX, Received, summarize, summarize_reads};

#[test]
fn chunk_headers_are_hexadecimal() {
    let text = |len| String::from_utf8(chunk_header(len, &mut [0; 18]).to_vec()).expect("digits");
    assert_eq!([0, 9, 10, 255, 65_536].map(text), ["0\r\n", "9\r\n", "a\r\n", "ff\r\n", "10000\r\n"]);
    assert_eq!(text(usize::MAX), "ffffffffffffffff\r\n");
}

#[test]
fn tiny_chunks_take_several_calls() {
    let mut body = BodyDecoder::new(Framing::Chunked);
    let input = b"1\r\nx\r\n".repeat(40);
    let (mut pieces, mut rest, mut turns, mut data) = (BodyRanges::default(), &input[..], 0, 0);
    while !rest.is_empty() {
        pieces.clear();
        rest = &rest[body.decode(rest, &mut pieces).expect("the body is well-formed")..];
        turns += 1;
        data += pieces.len();
    }
    assert_eq!((turns, data), (3, 40));
}

#[test]
fn extensions_are_bounded() {
    let mut body = BodyDecoder::new(Framing::Chunked);
    let input = b"1;a=b\r\nx\r\n".repeat(2000);
    let (mut pieces, mut rest) = (BodyRanges::default(), &input[..]);
    let refused = loop {
        pieces.clear();
        match body.decode(rest, &mut pieces) {
            Ok(n) => rest = &rest[n..],
            Err(why) => break why,
        }
    };
    assert_eq!(refused, Malformed::ChunkExtension);
}
