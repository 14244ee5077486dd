//! A cache for the value of the `Date` header (RFC 9110 §5.6.7).

use std::cell::{Ref, RefCell};
use std::time::{Duration, Instant, SystemTime};

use crate::clock;

/// How long a formatted date is reused. The header has a resolution of one second.
const CACHE_TTL: Duration = Duration::from_millis(100);

/// The last formatted date, and when it was formatted.
#[derive(Default)]
pub struct DateCache(RefCell<Option<(Instant, String)>>);

impl DateCache {
    /// Returns the current time in the HTTP date format.
    pub fn now(&self) -> Ref<'_, str> {
        let now = clock::now();
        let is_fresh = self.0.borrow().as_ref().is_some_and(|(at, _)| now.duration_since(*at) < CACHE_TTL);
        if !is_fresh {
            *self.0.borrow_mut() = Some((now, httpdate::fmt_http_date(SystemTime::now())));
        }
        Ref::map(self.0.borrow(), |date| date.as_ref().map_or("", |(_, text)| text))
    }
}
