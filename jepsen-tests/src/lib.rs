//! Jepsen-style fault tests against real processes. The checkers share no code with the servers.
//!
//! A run starts a cluster, drives clients and watchers against it while the nemesis injects faults, and records what
//! every client observed in a history. The checkers read only the recorded files, so a run can be checked again later.
//!
//! ```text
//! run          I/O: cluster, clients, watchers, nemesis, recorder; power-loss and site tests
//! upgrade      a rolling upgrade from an earlier build, under load
//! secure       a migration to TLS and tokens, and their rotation, under load
//! steady_load  the clients of those two tests
//! plan         pure generators: client operations and fault schedules, derived from one seed
//! artifacts    reads the files of a run and passes them to the checkers
//! checker      pure: turns a history and watch transcripts into violations
//! report       renders the artifacts and the result as HTML
//! kernel       unsafe system calls; the simulated clocks and fsync of a node
//! history      the format of `history.jsonl`
//! transcript   the format of `watch-*.jsonl`
//! site_log     the records of a site test
//! nodelog      the dumps of the nodes' Raft logs
//! ```
//!
//! `run` passes data to `checker` through the files. See `docs/internals/fault-tests.md` for usage.

// The unit tests belong to the system tier, so the quick tier compiles nothing for them.
#![cfg(any(not(test), feature = "system-tests"))]

pub mod artifacts;
pub mod checker;
mod files;
pub mod history;
mod kernel;
pub mod nodelog;
pub mod plan;
pub mod report;
pub mod run;
pub mod secure;
mod site_log;
mod steady_load;
pub mod transcript;
pub mod upgrade;
