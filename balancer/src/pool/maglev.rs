//! Maglev consistent hashing (Eisenbud et al., NSDI 2016, §3.4): maps a key to an endpoint with one table lookup.
//!
//! Each endpoint has a permutation of the slots that depends only on its id, and the endpoints take turns claiming
//! their next free slot. Balancers with the same endpoints therefore build the same table, equal weights get shares
//! within one slot of each other, and adding or removing an endpoint moves few other keys. Weights work as in Envoy: an
//! endpoint with half the largest weight claims in every second round.

use super::{hash, mix};

/// The table size, a prime. It is fixed, because changing it would move all keys. It gives 65 slots to each of 1,000
/// endpoints; a larger table would be slow to build.
pub const SLOTS: usize = 65_537;

/// Makes the second hash of an id independent of the first.
const SKIP_SALT: u64 = 0x9e37_79b9_7f4a_7c15;

const FREE: u16 = u16::MAX;

/// A table that maps each slot to the index of an endpoint.
#[derive(Debug)]
pub struct Maglev {
    slots: Box<[u16]>,
}

struct Claimant {
    index: u16,
    /// The next slot in this endpoint's permutation.
    next: usize,
    skip: usize,
    weight: u64,
    /// The endpoint claims a slot once the round number times its weight reaches this value.
    due: u64,
}

impl Maglev {
    /// Builds the table from the index, id and weight of each endpoint. All balancers must pass them in the same order.
    /// Endpoints beyond the first 65,535 get no slots.
    pub fn new<'a>(endpoints: impl Iterator<Item = (usize, &'a str, u32)>) -> Maglev {
        let claimant = |(index, id, weight): (usize, &str, u32)| {
            let hash = hash(id.as_bytes());
            Some(Claimant {
                index: u16::try_from(index).ok().filter(|&i| i != FREE)?,
                next: (mix(hash) % SLOTS as u64) as usize,
                skip: (mix(hash ^ SKIP_SALT) % (SLOTS as u64 - 1)) as usize + 1,
                weight: u64::from(weight.max(1)),
                due: 0,
            })
        };
        let mut claimants: Vec<Claimant> = endpoints.filter_map(claimant).collect();
        let heaviest = claimants.iter().map(|c| c.weight).max().unwrap_or(0);
        let mut slots = vec![FREE; SLOTS].into_boxed_slice();
        let mut left = if claimants.is_empty() { 0 } else { SLOTS };
        for round in 1.. {
            for claimant in &mut claimants {
                if left == 0 {
                    return Maglev { slots };
                }
                if round * claimant.weight < claimant.due {
                    continue;
                }
                claimant.due += heaviest;
                claimant.claim(&mut slots);
                left -= 1;
            }
            if left == 0 {
                break;
            }
        }
        Maglev { slots }
    }

    /// Returns the index of the endpoint that owns the well-mixed hash `key`, or `None` if there are no endpoints.
    pub fn owner(&self, key: u64) -> Option<usize> {
        match self.slots[(key % SLOTS as u64) as usize] {
            FREE => None,
            index => Some(usize::from(index)),
        }
    }
}

impl Claimant {
    fn claim(&mut self, slots: &mut [u16]) {
        while slots[self.next] != FREE {
            self.step();
        }
        slots[self.next] = self.index;
        self.step();
    }

    fn step(&mut self) {
        self.next += self.skip;
        if self.next >= SLOTS {
            self.next -= SLOTS;
        }
    }
}

#[cfg(test)]
mod tests;
