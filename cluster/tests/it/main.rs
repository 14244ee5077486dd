//! End-to-end tests with real processes, loopback ports and signals.
//!
//! The tests mostly wait, so they run in parallel. Each cluster's files stay in `tmp/<test>` under the target directory
//! until the test runs again, so that a failure can be investigated.

#![cfg_attr(
    not(feature = "system-tests"),
    allow(dead_code, reason = "helpers are shared with the system tests")
)]

mod backend;
mod bench;
mod docs;
mod imports;
mod installed;
mod shell;
mod support;

// Several nodes, load or faults.
#[cfg(feature = "system-tests")]
mod acme;
#[cfg(feature = "system-tests")]
mod balancer_upgrade;
#[cfg(feature = "system-tests")]
mod bare_balancer;
#[cfg(feature = "system-tests")]
mod blocked;
#[cfg(feature = "system-tests")]
mod deploys;
#[cfg(feature = "system-tests")]
mod faults;
#[cfg(feature = "system-tests")]
mod hosts;
#[cfg(feature = "system-tests")]
mod keys;
#[cfg(feature = "system-tests")]
mod lifecycle;
#[cfg(feature = "system-tests")]
mod load;
#[cfg(feature = "system-tests")]
mod one_catalog;
#[cfg(feature = "system-tests")]
mod partition;
#[cfg(feature = "system-tests")]
mod promql;
#[cfg(feature = "system-tests")]
mod restarts;
#[cfg(feature = "system-tests")]
mod routes;
#[cfg(feature = "system-tests")]
mod scrape;
#[cfg(feature = "system-tests")]
mod secure;
