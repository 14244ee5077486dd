//! An HTTP load balancer that follows the service registry through `flux`.
//!
//! ```text
//!                     run (startup) ── config, admin, acme
//!                      │           │
//!    control plane:  control      server ─▶ http, tcp ─▶ upstream ─▶ net  :data path
//!                      │                     ├─▶ route, picker, pool
//!                      ├─────── table ──────▶┼─▶ telemetry
//!                      ◀─────── report ──────┘
//! ```
//!
//! The control plane and the data path never import each other. The control plane publishes an immutable
//! [`table::Table`], and the data path sends [`report::Report`]s back through a bounded, lossy channel.
//!
//! Only [`main`] and [`Args`] are a stable API. Other public modules exist for this package's tests and benchmarks.

mod acme;
#[doc(hidden)]
pub mod adaptive;
mod admin;
mod admin_tokens;
#[doc(hidden)]
pub mod attempts;
#[doc(hidden)]
pub mod cidr;
mod clock;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod control;
mod dial;
mod digests;
mod error_pages;
mod floating_address;
mod free_list;
mod grpc;
#[doc(hidden)]
pub mod http;
mod message;
#[doc(hidden)]
pub mod net;
mod pause;
#[doc(hidden)]
pub mod picker;
#[doc(hidden)]
pub mod policy;
#[doc(hidden)]
pub mod pool;
mod preflight;
mod priority;
#[doc(hidden)]
pub mod readiness;
#[doc(hidden)]
pub mod refusals;
mod reload;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod route;
mod run;
mod server;
#[doc(hidden)]
pub mod table;
mod tasks;
mod tcp;
#[doc(hidden)]
pub mod telemetry;
mod upstream;

use flux_config::{input_file, suggest};

pub use config::Args;
#[doc(hidden)]
pub use run::embedded;
pub use run::main;
