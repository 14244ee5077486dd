//! The decisions of the strategy `adaptive`: which endpoint gets a request, which one hangs, and which one is ejected.
//!
//! Each endpoint has [`Vitals`]. They mean nothing alone, and are always compared with a [`Baseline`] of its peers. An
//! endpoint that compares badly rests, and then gets one request as a trial. The length of the rest follows from the
//! evidence, so there is no state to reset when the peers turn out to be no better.
//!
//! This module uses only `std`. Random numbers and the time are arguments.

mod baseline;
mod choice;
mod outcomes;
mod vitals;

pub use baseline::{Baseline, Request, Standing};
pub use choice::{Candidate, choose};
pub use vitals::{Micros, Observation, Vitals};

#[cfg(test)]
mod tests;
