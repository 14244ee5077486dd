//! The ports of this host's copies, from the announcement of each until its program has stopped listening.

use std::collections::{BTreeMap, BTreeSet};

use flux_supervisor::firewall::CopyPort;
use serde::{Deserialize, Serialize};

/// The inodes of the host's listeners, by port.
pub(super) type Listeners = BTreeMap<u16, Vec<u64>>;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ports(BTreeMap<u16, Entry>);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    copy: CopyPort,
    /// The listeners that the port last had while its supervisor claimed it.
    listeners: Vec<u64>,
}

impl Ports {
    /// Adds the port of a copy that is about to start. Any local user may ask, so a port that another program listens on is
    /// refused. Returns whether the port is known afterwards.
    pub fn add_starting(&mut self, copy: CopyPort, listeners: &Listeners) -> bool {
        if listeners.contains_key(&copy.port) {
            return self.knows(copy.port);
        }
        self.0.insert(copy.port, Entry { copy, listeners: Vec::new() });
        true
    }

    /// Adds the port of a copy that listens, unless its supervisor has announced it.
    pub fn add_running(&mut self, copy: CopyPort, listeners: &Listeners) {
        let listeners = listeners.get(&copy.port).cloned().unwrap_or_default();
        self.0.entry(copy.port).or_insert(Entry { copy, listeners });
    }

    /// Forgets the ports whose copies are gone. A program that outlives its supervisor keeps its port closed, but the next
    /// program on that port does not inherit this.
    pub fn sweep(&mut self, listeners: &Listeners, is_claimed: impl Fn(u16) -> bool) {
        self.0.retain(|port, entry| {
            let present = listeners.get(port).cloned().unwrap_or_default();
            let is_same = |inode: &u64| entry.listeners.is_empty() || entry.listeners.contains(inode);
            let is_kept = is_claimed(*port) || present.iter().any(is_same);
            if !present.is_empty() {
                entry.listeners = present;
            }
            is_kept
        });
    }

    pub fn knows(&self, port: u16) -> bool {
        self.0.contains_key(&port)
    }

    pub fn closed(&self, internal_services: &BTreeSet<String>) -> BTreeSet<u16> {
        let copies = self.0.values().map(|entry| &entry.copy);
        copies
            .filter(|copy| copy.is_private || internal_services.contains(&copy.service))
            .map(|copy| copy.port)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(port: u16, is_private: bool) -> CopyPort {
        CopyPort { port, service: "db".to_owned(), is_private }
    }

    fn closed(ports: &Ports) -> Vec<u16> {
        Vec::from_iter(ports.closed(&BTreeSet::new()))
    }

    #[test]
    fn port_of_another_program_is_not_closed() {
        let mut ports = Ports::default();
        assert!(!ports.add_starting(copy(2222, true), &Listeners::from([(2222, vec![1])])));
        assert!(closed(&ports).is_empty());
    }

    #[test]
    fn port_is_closed_from_its_announcement_until_its_own_listener_is_gone() {
        let mut ports = Ports::default();
        assert!(ports.add_starting(copy(5432, true), &Listeners::new()));
        // The listeners, whether the supervisor claims the port, and whether the port is closed afterwards.
        for (inodes, is_claimed, is_closed) in
            [(vec![], true, true), (vec![1], true, true), (vec![1], false, true), (vec![2], false, false)]
        {
            ports.sweep(&Listeners::from([(5432, inodes.clone())]), |_| is_claimed);
            assert_eq!(closed(&ports) == [5432], is_closed, "{inodes:?}, {is_claimed}");
        }
    }

    #[test]
    fn fixed_port_follows_the_latest_copy_and_the_settings() {
        let mut ports = Ports::default();
        ports.add_starting(copy(5432, true), &Listeners::new());
        ports.add_starting(copy(5432, false), &Listeners::new());
        ports.add_running(copy(5432, true), &Listeners::new());
        assert!(closed(&ports).is_empty());
        assert_eq!(ports.closed(&BTreeSet::from(["db".to_owned()])), BTreeSet::from([5432]));
    }
}
