//! The whole system as its users see it: real processes, real ports of loopback addresses, real signals.
//!
//! The tests mostly wait, and run side by side. What a cluster wrote stays under the target directory (`tmp/<test>`)
//! until the test runs again, so that a failure can be read.

mod backend;
mod bench;
mod blocked;
mod faults;
mod lifecycle;
mod load;
mod partition;
mod promql;
mod restarts;
mod scrape;
mod support;
