//! TLS for the SDK and the servers.
