//! Reads the servers' YAML configuration files, with errors that give the position and the fix.

pub mod input_file;
pub mod suggest;
pub mod yaml;
