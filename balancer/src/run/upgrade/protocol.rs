//! The messages of an upgrade. The two processes may be different releases in either order, so fields may only be added,
//! with defaults.
//!
//! Descriptors keep their numbers across `exec`, and the offer lists them. Unlike `LISTEN_FDS`, this needs no code
//! between `fork` and `exec`, and it can describe the configured address of each socket.

use std::os::fd::RawFd;

use serde::{Deserialize, Serialize};

use crate::net::listeners::ListenerSockets;

/// The environment variable that holds the [`Offer`] as JSON.
pub const OFFER_VARIABLE: &str = "BALANCER_UPGRADE";

/// The byte with which the old process responds to [`Ready`].
pub const GO: u8 = b'\n';

/// What the old process passes to the new one.
#[derive(Debug, Serialize, Deserialize)]
pub struct Offer {
    /// A Unix stream socket for the other messages. Closing it cancels the upgrade.
    pub channel: RawFd,
    pub listeners: Vec<ListenerSockets<RawFd>>,
    pub admin: ListenerSockets<RawFd>,
    /// Whether the saved catalog is not enough: the old process is connected to the registry, or could not save it.
    #[serde(rename = "has_registry")]
    pub needs_registry: bool,
    /// A pipe that holds the secrets of the session tickets, which must not appear in the environment.
    #[serde(default)]
    pub tickets: Option<RawFd>,
}

/// The line of JSON that the new process sends when it can serve requests.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ready {
    /// The positions in [`Offer::listeners`] of the listeners that it keeps. The old process closes the others.
    pub adopted: Vec<usize>,
}
