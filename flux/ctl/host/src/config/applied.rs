//! The record of what `apply` has set in this host's `balancer.yaml`.

use std::collections::{BTreeMap, BTreeSet};

use flux_session::CliError;
use flux_session::host::layout::Layout;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::system::changes::Changes;

pub(crate) const RECORD: &str = "etc/flux/balancer/applied.json";
/// The directory of the files that `apply` has brought.
pub(crate) const FILES: &str = "etc/flux/balancer/applied";

/// A part of `balancer.yaml` that `apply` sets or removes as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Entry {
    pub key: String,
    /// The name of a policy, a key of `acme`, or the port of a listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<String>,
}

/// It does not implement `Debug`, because `previous` may hold secrets.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Applied {
    pub entries: BTreeSet<Entry>,
    /// For each name in [`FILES`], the name that `flux.yaml` has for that file.
    pub files: BTreeMap<String, String>,
    /// While a change is unfinished, the former values of its top-level keys. Null stands for an absent key.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub previous: Map<String, Value>,
}

impl Applied {
    pub(crate) fn read(layout: &Layout) -> Result<Applied, CliError> {
        let Some(text) = layout.read(RECORD)? else { return Ok(Applied::default()) };
        serde_json::from_str(&text).map_err(|error| CliError::Refused {
            what: format!("{} is damaged at line {}", layout.shown(RECORD), error.line()),
            hint: "delete it, and run `registryctl apply`".to_owned(),
        })
    }

    pub(crate) fn write(&self, changes: &mut Changes<'_>) -> Result<(), CliError> {
        if *self == Applied::default() {
            return changes.remove(RECORD).map(drop);
        }
        changes.write(RECORD, &self.text(), 0o600, None).map(drop)
    }

    pub(crate) fn text(&self) -> String {
        serde_json::to_string_pretty(self).expect("the record is valid JSON") + "\n"
    }
}
