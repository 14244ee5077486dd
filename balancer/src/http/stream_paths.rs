//! Predicts which requests will open a lasting stream, for the strategy `adaptive`.
//!
//! Browsers announce an event stream in `Accept`, but many other clients do not. So a worker remembers the paths too.

use std::cell::RefCell;
use std::collections::HashSet;

use balancer_http1::Request;
use foldhash::fast::RandomState;
use http::Method;

use super::headers;
use crate::pool::hash;

/// A worker that has this many paths forgets them all. Paths with an id in them are rarely requested twice.
const PATHS_MAX: usize = 256;

/// The routes and the hashes of the paths at which a GET has got an event stream.
#[derive(Default)]
pub struct StreamPaths(RefCell<HashSet<(usize, u64), RandomState>>);

impl StreamPaths {
    /// Whether `request` on the route with this index is likely to open a WebSocket or a lasting event stream.
    pub fn expects_stream(&self, route: usize, request: &Request) -> bool {
        let paths = self.0.borrow();
        request.method == Method::GET
            && (request.upgrade().is_some()
                || headers::accepts_only_events(&request.fields)
                || !paths.is_empty() && paths.contains(&(route, hash(request.path().as_bytes()))))
    }

    /// Records that `request` has got an event stream unexpectedly.
    pub fn insert(&self, route: usize, request: &Request) {
        let mut paths = self.0.borrow_mut();
        if paths.len() == PATHS_MAX {
            paths.clear();
        }
        paths.insert((route, hash(request.path().as_bytes())));
    }
}
