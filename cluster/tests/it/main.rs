//! End-to-end tests with real processes, loopback ports and signals.
//!
//! The tests mostly wait, so they run in parallel. Each cluster's files stay in `tmp/<test>` under the target directory
//! until the test runs again, so that a failure can be investigated.

mod backend;
mod balancer_upgrade;
mod bench;
mod blocked;
mod deploys;
mod docs;
mod faults;
mod imports;
mod installed;
mod lifecycle;
mod load;
mod one_catalog;
mod partition;
mod promql;
mod released_api;
mod restarts;
mod scrape;
mod secure;
mod shell;
mod support;
