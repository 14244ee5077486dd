//! The schema, validation and matching of routes. This package does no I/O.
