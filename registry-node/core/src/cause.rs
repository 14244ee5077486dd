//! The actor and the reason of a change, as deploy calls and check reports carry them. Nodes of different versions
//! exchange a [`Cause`], so a change to its encoding needs a new feature level.

use std::sync::Arc;

use registry_catalog::Provenance;
use serde::{Deserialize, Serialize};

use crate::consensus;

/// The actor of a call. The fields are those of [`Provenance`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cause {
    pub by: String,
    pub why: String,
    pub identity: String,
}

impl Cause {
    /// Returns the provenance of an action that happens now.
    pub fn now(&self) -> Arc<Provenance> {
        let anonymous = Arc::unwrap_or_clone(consensus::provenance(self.by.clone(), self.why.clone()));
        Arc::new(Provenance { identity: self.identity.as_str().into(), ..anonymous })
    }
}

/// Returns the cause of a change that the registry makes itself.
pub fn registry_cause(why: &str) -> Cause {
    Cause { by: "registry".into(), why: why.into(), identity: String::new() }
}
