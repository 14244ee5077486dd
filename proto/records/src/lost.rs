//! Decides whether copies may be replaced while balancers are lost. The leader, the supervisor and `install` share the rule.

use serde::{Deserialize, Serialize};

/// The number of balancers that a message names.
const NAMED_MAX: usize = 3;

/// Balancers that the registry does not hear from. They may still send requests to the copies that they know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostBalancers {
    /// Names the first three.
    pub names: String,
    /// Whether there is no other balancer.
    pub are_all: bool,
}

impl LostBalancers {
    /// Ends the text of an objection.
    pub const REMEDY: &str = "reconnect the balancer, run `registryctl balancers remove` if it is gone, or give --ignore-lost-balancers";

    /// Takes the name of each balancer, and whether it is lost. Returns `None` if none is.
    pub fn among<'a>(balancers: impl IntoIterator<Item = (&'a str, bool)>) -> Option<LostBalancers> {
        let (mut lost, mut are_all) = (Vec::new(), true);
        for (name, is_lost) in balancers {
            lost.extend(is_lost.then_some(name));
            are_all &= is_lost;
        }
        (!lost.is_empty())
            .then(|| LostBalancers { names: crate::wording::first_of(NAMED_MAX, lost), are_all })
    }

    /// Returns why the copies must not be replaced now: no balancer could check the new ones, or send requests to them.
    pub fn objection(&self) -> Option<String> {
        let (names, remedy) = (&self.names, LostBalancers::REMEDY);
        self.are_all
            .then(|| format!("no balancer is connected, and {names} may still use the old copies; {remedy}"))
    }
}
