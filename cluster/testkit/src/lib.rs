//! Helpers that the test suites share.

pub mod docs;
