//! Builds the path, query and body of a REST request.

use std::fmt::{Display, Write as _};

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proto::calls::Call;
use proto::registry::v1::Consistency;
use serde::Serialize;

use super::watch_message::Watcher;

/// The bytes to percent-encode in path segments and query values: all but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A REST request without the node's address.
#[derive(Debug)]
pub struct Request {
    pub(super) method: &'static str,
    pub(super) path_and_query: String,
    pub(super) body: Bytes,
    /// Set if this is a watch.
    pub(super) watcher: Option<Watcher>,
}

/// A field that can be sent in a query.
pub(crate) trait Parameter {
    /// Returns `None` for the default value, which is omitted.
    fn text(&self) -> Option<String>;
}

macro_rules! scalars {
    ($($kind:ty),+) => {$(
        impl Parameter for $kind {
            fn text(&self) -> Option<String> {
                (*self != <$kind>::default()).then(|| self.to_string())
            }
        }
    )+};
}

scalars!(String, bool, u32, u64);

impl<T: Display> Parameter for Option<T> {
    fn text(&self) -> Option<String> {
        self.as_ref().map(T::to_string)
    }
}

impl Parameter for Consistency {
    fn text(&self) -> Option<String> {
        (*self == Consistency::Stale).then(|| "stale".to_owned())
    }
}

impl Request {
    /// Creates a request for the route of `call` whose path takes `values`.
    pub(crate) fn new(call: &Call, values: &[&dyn Display]) -> Request {
        let route = call.rest.iter().find(|route| route.path.matches('{').count() == values.len());
        let route = route.expect("the call has a route with that many parameters");
        let (mut path_and_query, mut values) = (String::new(), values.iter());
        for literal in route.path.split(['{', '}']).step_by(2) {
            path_and_query.push_str(literal);
            if let Some(value) = values.next() {
                path_and_query.extend(utf8_percent_encode(&value.to_string(), ESCAPED));
            }
        }
        Request { method: route.method, path_and_query, body: Bytes::new(), watcher: None }
    }

    /// Adds a parameter, unless it has its default value.
    pub(crate) fn query(mut self, name: &str, value: &dyn Parameter) -> Request {
        if let Some(value) = value.text() {
            let separator = if self.path_and_query.contains('?') { '&' } else { '?' };
            let value = utf8_percent_encode(&value, ESCAPED);
            write!(self.path_and_query, "{separator}{name}={value}")
                .expect("writing to a String cannot fail");
        }
        self
    }

    pub(crate) fn json(mut self, body: &impl Serialize) -> Request {
        self.body = serde_json::to_vec(body).expect("wire messages serialise").into();
        self
    }
}
