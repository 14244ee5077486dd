//! Chooses the target nodes of a fault.

use std::collections::BTreeMap;

use super::faults::{Action, Kind, Scope};

/// Tracks which nodes have an exclusive fault. A node can have any number of non-exclusive faults.
#[derive(Debug)]
pub struct Board {
    nodes: Vec<String>,
    faulty: BTreeMap<String, u64>,
    /// The fault that may have destroyed a node's data, until that node has recovered.
    forgetful: Option<u64>,
}

impl Board {
    /// Starts with all nodes healthy.
    pub fn new(nodes: Vec<String>) -> Self {
        Self { nodes, faulty: BTreeMap::new(), forgetful: None }
    }

    /// The nodes without an exclusive fault.
    pub fn well(&self) -> impl Iterator<Item = &String> {
        self.nodes.iter().filter(|node| !self.faulty.contains_key(*node))
    }

    /// Chooses the targets of a fault. Returns `None` if it must wait for a heal or for a leader.
    pub fn choose(
        &self,
        (action, scope): Kind,
        leader: Option<&str>,
        rng: &mut fastrand::Rng,
    ) -> Option<Vec<String>> {
        if action.costs_memory() && (self.forgetful.is_some() || self.nodes.len() < 3) {
            return None;
        }
        let mut well: Vec<String> = match action.is_exclusive() {
            true => self.well().cloned().collect(),
            false => self.nodes.clone(),
        };
        rng.shuffle(&mut well);
        let quorum = self.nodes.len() / 2 + 1;
        match scope {
            Scope::Leader => well.retain(|node| Some(node.as_str()) == leader),
            Scope::Follower => {
                leader?;
                well.retain(|node| Some(node.as_str()) != leader);
                well.truncate(1);
            }
            Scope::One => well.truncate(1),
            Scope::Minority => well.truncate(self.nodes.len() - quorum),
            Scope::Half => well.truncate(self.nodes.len() / 2),
            Scope::Majority | Scope::All if well.len() < quorum => return None,
            Scope::Majority => well.truncate(quorum),
            Scope::All => {}
        }
        well.sort();
        (!well.is_empty()).then_some(well)
    }

    /// Records the exclusive `fault` on `nodes`.
    pub fn install(&mut self, fault: u64, action: Action, nodes: &[String]) {
        if action.costs_memory() {
            self.forgetful = Some(fault);
        }
        for node in nodes {
            let before = self.faulty.insert(node.clone(), fault);
            assert!(before.is_none(), "{node} already has fault {before:?}; fault {fault} must wait");
        }
    }

    /// Marks the targets of `fault` as healthy.
    pub fn heal(&mut self, fault: u64) {
        self.faulty.retain(|_, by| *by != fault);
        self.forgetful.take_if(|by| *by == fault);
    }
}
