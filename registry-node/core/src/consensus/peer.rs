//! Calls to other nodes, and the messages that nodes exchange. `server` handles the calls from other nodes.

mod append_stream;
mod batch_size;
pub mod clients;
pub mod deploy_calls;
pub mod dialer;
mod disk_space;
mod known_commit;
pub mod links;
pub mod message;
pub mod metadata;
pub mod network;
mod resolver;
mod reverts;
