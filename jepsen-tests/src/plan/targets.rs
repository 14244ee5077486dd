//! Chooses the target nodes of a fault.

use std::collections::BTreeMap;

use super::faults::{Action, Kind, Scope};

/// Tracks which nodes have an exclusive fault. A node can have any number of non-exclusive faults.
#[derive(Debug)]
pub struct Targets {
    nodes: Vec<String>,
    faulty: BTreeMap<String, u64>,
    /// The fault that may have destroyed a node's data, until that node has recovered.
    data_loss_fault: Option<u64>,
}

impl Targets {
    /// Starts with all nodes healthy.
    pub fn new(nodes: Vec<String>) -> Self {
        Self { nodes, faulty: BTreeMap::new(), data_loss_fault: None }
    }

    /// The nodes without an exclusive fault.
    pub fn healthy(&self) -> impl Iterator<Item = &String> {
        self.nodes.iter().filter(|node| !self.faulty.contains_key(*node))
    }

    /// Chooses the targets of a fault. Returns `None` if it must wait for a heal or for a leader.
    pub fn choose(
        &self,
        (action, scope): Kind,
        leader: Option<&str>,
        rng: &mut fastrand::Rng,
    ) -> Option<Vec<String>> {
        if action.loses_data() && (self.data_loss_fault.is_some() || self.nodes.len() < 3) {
            return None;
        }
        let mut healthy: Vec<String> = match action.is_exclusive() {
            true => self.healthy().cloned().collect(),
            false => self.nodes.clone(),
        };
        rng.shuffle(&mut healthy);
        let quorum = self.nodes.len() / 2 + 1;
        match scope {
            Scope::Leader => healthy.retain(|node| Some(node.as_str()) == leader),
            Scope::Follower => {
                leader?;
                healthy.retain(|node| Some(node.as_str()) != leader);
                healthy.truncate(1);
            }
            Scope::One => healthy.truncate(1),
            Scope::Minority => healthy.truncate(self.nodes.len() - quorum),
            Scope::Half => healthy.truncate(self.nodes.len() / 2),
            Scope::Majority | Scope::All if healthy.len() < quorum => return None,
            Scope::Majority => healthy.truncate(quorum),
            Scope::All => {}
        }
        healthy.sort();
        (!healthy.is_empty()).then_some(healthy)
    }

    /// Records the exclusive `fault` on `nodes`.
    pub fn install(&mut self, fault: u64, action: Action, nodes: &[String]) {
        if action.loses_data() {
            self.data_loss_fault = Some(fault);
        }
        for node in nodes {
            let before = self.faulty.insert(node.clone(), fault);
            assert!(before.is_none(), "{node} already has fault {before:?}; fault {fault} must wait");
        }
    }

    /// Marks the targets of `fault` as healthy.
    pub fn heal(&mut self, fault: u64) {
        self.faulty.retain(|_, by| *by != fault);
        self.data_loss_fault.take_if(|by| *by == fault);
    }
}
