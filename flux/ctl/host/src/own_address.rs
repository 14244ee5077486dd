//! An address of a machine, as the machine reports it to `init --on`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct OwnAddress {
    pub address: IpAddr,
    pub prefix_length: u8,
    pub is_private: bool,
    /// Whether its interface has a public IPv4 address.
    #[serde(default)]
    pub is_on_public_interface: bool,
}
