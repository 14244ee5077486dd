//! Readers for what users write: durations, sizes, token files and files that change.
