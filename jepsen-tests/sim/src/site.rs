//! Simulates a whole site with the shipped supervisor, SDK, commands, balancer and nodes. Only processes, probes, the network,
//! the clock and randomness are simulated. Each seed runs in a process of its own, whose directory holds the programs' files.
//!
//! ```text
//! runner      starts those processes, and sums up their results
//! sandbox     makes one of them deterministic
//! play        the course of a run, and its faults
//! scenes      the rare sequences that end a run
//! jobs        a scheduled job, with its own hosts and rule
//! operator    the commands, with `orders` for copies and hosts
//! unit        runs a supervisor as systemd does, on a `machine`
//! proxy       runs a balancer, and sends it requests
//! links       carries the SDK's connections to the nodes
//! truth       what really runs, which `rules` and `states` judge
//! ```

mod absences;
mod hangs;
mod jobs;
mod links;
mod machine;
mod operator;
mod orders;
mod play;
mod ports;
mod proxy;
mod rules;
mod runner;
mod sandbox;
mod scenes;
mod states;
mod truth;
mod unit;

pub use play::Job;
#[cfg(debug_assertions)]
pub use runner::run_one;
pub use runner::{run_all, run_as_child};
