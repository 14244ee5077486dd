//! Shares the connections of a port among client addresses.
//!
//! A fixed limit for each address would be too low for a proxy, or too high to protect a small port. An address may
//! instead grow until the port is nearly full, and the more it has, the more it must leave free.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// An address leaves one slot free for this many that it has. On its own it thus gets fifteen sixteenths of the port.
const HELD_PER_FREE: usize = 15;

/// The connection slots of one port.
#[derive(Clone)]
pub struct Slots(Arc<Mutex<Usage>>);

struct Usage {
    free: usize,
    /// Has only the addresses that hold a slot.
    held: HashMap<IpAddr, usize>,
}

/// Why a connection gets no slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSlot {
    /// None is free.
    PortFull,
    /// The free ones are kept for other addresses.
    Reserved,
}

/// The slot of one connection. Dropping it frees the slot.
pub struct Slot {
    slots: Slots,
    address: IpAddr,
}

impl Slots {
    pub fn new(max: usize) -> Slots {
        Slots(Arc::new(Mutex::new(Usage { free: max, held: HashMap::new() })))
    }

    /// Takes a slot for a connection from `address`.
    pub fn take(&self, address: IpAddr) -> Result<Slot, NoSlot> {
        let (address, mut usage) = (address.to_canonical(), self.usage());
        let held = usage.held.get(&address).copied().unwrap_or(0);
        let Some(left) = usage.free.checked_sub(1) else { return Err(NoSlot::PortFull) };
        if left < held.div_ceil(HELD_PER_FREE) {
            return Err(NoSlot::Reserved);
        }
        usage.free = left;
        usage.held.insert(address, held + 1);
        Ok(Slot { slots: self.clone(), address })
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut usage = self.slots.usage();
        usage.free += 1;
        if let Some(held @ 2..) = usage.held.remove(&self.address) {
            usage.held.insert(self.address, held - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{iter::from_fn, net::Ipv4Addr};

    use super::*;

    #[test]
    fn each_address_leaves_room_for_the_next() {
        let address = |last| Ipv4Addr::new(10, 0, 0, last);
        for (max, expected) in [(8_192, &[7_680, 480, 30, 1, 1][..]), (4, &[3, 1]), (1, &[1])] {
            let slots = Slots::new(max);
            let fill = |last| Vec::from_iter(from_fn(|| slots.take(address(last).into()).ok()));
            let mut held = vec![fill(1)];
            let same = slots.take(address(1).to_ipv6_mapped().into()).err();
            assert_eq!(same, Some(if max == 1 { NoSlot::PortFull } else { NoSlot::Reserved }));
            held.extend((2..).map(fill).take_while(|taken| !taken.is_empty()));
            assert_eq!(Vec::from_iter(held.iter().map(Vec::len)), expected);
            held.clear();
            assert!(slots.usage().held.is_empty() && slots.usage().free == max);
        }
    }
}
