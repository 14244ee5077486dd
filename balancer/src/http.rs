//! The HTTP proxy: reads requests from clients, forwards them to endpoints and streams the responses back.
//!
//! ```text
//! h1, h2        client connections; each implements `downstream::Downstream`
//!   ├─▶ forwarded, response_head      the real client of a request; cookies and `Location` in a response
//!   └─▶ exchange      the phases of a request and the attempt loop; start reading here
//!         ├─▶ local_reply, select (pick), failure, mirror      the decisions of each phase
//!         ├─▶ repetition                                       whether a request may have another attempt
//!         ├─▶ access ─▶ subrequest                             passwords and forward authentication
//!         ├─▶ pause, pages                                     paused services, and error pages
//!         ├─▶ stream_drain                                     the end of a stream whose endpoint drains
//!         ├─▶ relay                                            both body transfers, as parts that suit either protocol
//!         ├─▶ body_store                                       buffered request bodies, in memory or in files
//!         └─▶ context ─▶ headers, affinity, deploy, worker     the state of a request and of its thread
//! ```
//!
//! One task serves an HTTP/1 connection or an HTTP/2 stream and also drives the upstream connection. A request between
//! HTTP/1 peers therefore needs no channel or extra task, and it reuses its buffers.

mod access;
mod affinity;
mod asset;
pub(crate) mod body_store;
pub(crate) mod burst;
mod cache_control;
mod comparison;
mod compression;
pub(crate) mod context;
mod cookie_path;
mod date;
mod debug_headers;
pub(crate) mod deploy;
pub(crate) mod downstream;
mod endpoint_monitor;
mod exchange;
pub mod explain;
pub(crate) mod failure;
mod forwarded;
pub(crate) mod h1;
mod h2;
mod headers;
mod https;
mod identity;
mod internal;
pub(crate) mod local_reply;
mod location;
mod max_forwards;
mod message_boundary;
mod mirror;
mod pages;
pub(crate) mod pause;
mod pick;
mod prefix;
mod relay;
mod repetition;
mod repetition_state;
mod response_head;
pub(crate) mod select;
pub(crate) mod stream_drain;
mod stream_paths;
mod subrequest;
mod tunnel;
pub mod visits;
pub(crate) mod worker;

pub use worker::Shared;
