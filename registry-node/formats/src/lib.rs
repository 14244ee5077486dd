//! Translates between catalog records and the wire formats of other systems.
//!
//! Nothing here does I/O or reads a clock, so the fuzzers run the same code as the servers.

pub mod consul;
pub mod dns;
pub mod eureka;
mod passing;
pub mod prometheus;
mod spelling;
