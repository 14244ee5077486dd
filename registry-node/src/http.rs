//! The HTTP server of the client ports, for the API and the adapters. It does not depend on their calls.
//!
//! | Module | Job |
//! |---|---|
//! | `serve`, `connection`, `handler`, `write_buffer` | Running connections, and passing each request to a handler |
//! | `slots`, `overload`, `slow_consumer` | Rejecting excess connections and streams, and disconnecting clients that stop reading |
//! | `body_budget` | Limiting the memory of all requests that are being read |
//! | `shedding` | Holding back handshakes and reads while the node is short of CPU time |
//! | `input`, `warnings` | Reading the fields of a REST request, and reporting those that were ignored |
//! | `error`, `reply`, `event_source` | Errors as gRPC statuses, as problem details and for browsers' watches |
//! | `compression` | Compressing responses |

pub mod body_budget;
pub mod compression;
pub mod connection;
pub mod error;
pub mod event_source;
pub mod handler;
pub mod input;
pub mod overload;
pub mod reply;
pub mod serve;
pub mod shedding;
pub mod slots;
pub mod slow_consumer;
pub mod warnings;
mod write_buffer;
