//! Readers for what users write: durations, sizes, networks, token files and files that change. Also the files that users name
//! for output, and the escaping of their text for display and for a shell.

mod decimal;
pub mod duration;
pub mod escape;
pub mod file;
pub mod network;
pub mod output;
pub mod shell;
pub mod size;
pub mod token;
pub mod watch;
