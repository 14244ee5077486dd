//! What balancers report about a floating address.

use std::net::IpAddr;

use crate::Table;

/// The state of a floating address on one balancer's host. It is reported as a notice on [`FloatingAddress::TABLE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FloatingAddress {
    /// The address.
    pub address: IpAddr,
    /// Whether an interface of the host has it.
    pub is_held: bool,
    /// Whether keepalived checks the balancer, so that the host can take the address.
    pub is_watched: bool,
}

impl FloatingAddress {
    /// The table of the notices. No barrier waits for it.
    pub const TABLE: Table = Table::Claims;
    /// Starts the key of a notice.
    pub const PREFIX: &str = "float/";

    /// Returns the key and the text of the notice.
    pub fn notice(self) -> (String, String) {
        (
            format!("{}{}", FloatingAddress::PREFIX, self.address),
            format!("{} {}", self.is_held, self.is_watched),
        )
    }

    /// Reads a notice.
    pub fn from_notice(key: &str, text: &str) -> Option<FloatingAddress> {
        let address = key.strip_prefix(FloatingAddress::PREFIX)?.parse().ok()?;
        let mut flags = text.split(' ').map(|flag| flag.parse().ok());
        Some(FloatingAddress { address, is_held: flags.next()??, is_watched: flags.next()?? })
    }
}
