//! Readers for what users write: durations, sizes, token files and files that change.

mod decimal;
pub mod duration;
pub mod size;
