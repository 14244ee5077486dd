//! An address of a machine, as the machine reports it to `init --on`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct OwnAddress {
    pub address: IpAddr,
    pub prefix_length: u8,
    pub is_private: bool,
}
