//! The schema, validation and matching of routes. This package does no I/O.
//!
//! ```text
//! the balancer's file ─▶ schema ─▶ compile ─┐
//! stored routes ───────▶ stored ────────────┼─▶ Spec ─▶ matcher
//! an instance's tags ──▶ tags ──────────────┘
//! ```

pub mod compile;
pub mod compression;
pub mod error_pages;
pub mod exposure;
pub mod hashing;
mod idn;
pub mod matcher;
pub mod path;
pub mod pattern;
pub mod rewrite;
pub mod rules;
pub mod sample;
pub mod schema;
pub mod spec;
mod stored;
pub mod tags;
pub mod values;

pub use flux_config::yaml::{Location, Problem as Error};

pub use rules::Host;
pub use spec::{Selector, Spec};
pub use stored::{GivenRoute, JSON_BYTES_MAX, RoutesFile, Shorthand, StoredRoute, regex_memory};
