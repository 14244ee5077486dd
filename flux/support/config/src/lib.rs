//! Reads the servers' YAML configuration files, with errors that give the position and the fix.

mod balancer_defaults;
mod shorten;
pub mod suggest;
pub mod yaml;

pub use balancer_defaults::BALANCER_DEFAULTS;
pub use flux_input::file as input_file;
pub use shorten::shorten;
