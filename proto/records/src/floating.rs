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
}

impl FloatingAddress {
    /// The table of the notices. No barrier waits for it.
    pub const TABLE: Table = Table::Claims;
    /// Starts the key of a notice.
    pub const PREFIX: &str = "float/";

    /// Returns the key and the text of the notice.
    pub fn notice(self) -> (String, String) {
        (format!("{}{}", FloatingAddress::PREFIX, self.address), self.is_held.to_string())
    }

    /// Reads a notice.
    pub fn from_notice(key: &str, text: &str) -> Option<FloatingAddress> {
        let address = key.strip_prefix(FloatingAddress::PREFIX)?.parse().ok()?;
        Some(FloatingAddress { address, is_held: text.parse().ok()? })
    }
}
