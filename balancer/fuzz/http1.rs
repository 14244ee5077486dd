//! Fuzzes the HTTP/1 codec. Each input is decoded both as requests and as a response, and its first byte selects where
//! the rest is split into two reads. The checked properties are in `balancer_http1::differential`.

#![no_main]

use balancer_http1::differential;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Some((&split, bytes)) = bytes.split_first() {
        differential::check_requests(bytes, usize::from(split));
        differential::check_response(bytes, usize::from(split));
    }
});
