//! What a host reports of an installed service, and the settings that each of its versions can have for itself.

use std::collections::BTreeMap;

use flux_session::files::dotenv::{ByName, Variable};
use serde::{Deserialize, Serialize};

/// A flag without its dashes, and its value if it takes one.
pub(crate) type Flag = (String, Option<String>);

/// The settings of the versions that have others than the latest ones.
pub(crate) type KeptSettings = BTreeMap<String, VersionSettings>;

/// The flags that belong to a version. The others describe the unit or the service, in which two versions run at once.
const VERSION_FLAGS: [&str; 17] = [
    "abandon-volume",
    "any-listener",
    "before-deploy",
    "container-port",
    "directory",
    "grace",
    "health-check",
    "health-path",
    "health-statuses",
    "health-timeout",
    "image",
    "meta",
    "pull",
    "ready-after",
    "start-timeout",
    "stop-signal",
    "uses",
];

pub(crate) fn is_of_version((flag, _): &Flag) -> bool {
    VERSION_FLAGS.contains(&flag.as_str())
}

/// Returns a flag as a command line has it.
pub(crate) fn flag_words((flag, value): &Flag) -> Vec<String> {
    match value {
        None => vec![format!("--{flag}")],
        Some(value) if value.is_empty() || value.starts_with('-') => vec![format!("--{flag}={value}")],
        Some(value) => vec![format!("--{flag}"), value.clone()],
    }
}

/// Iterates over the values that `flags` have for the flag `name`.
pub(crate) fn values<'a>(flags: &'a [Flag], name: &'a str) -> impl Iterator<Item = &'a str> {
    flags.iter().filter(move |(flag, _)| flag == name).filter_map(|(_, value)| value.as_deref())
}

/// It does not implement `Debug`, because it holds secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VersionSettings {
    /// Those for which [`is_of_version`] holds.
    pub flags: Vec<Flag>,
    /// The words after `--`.
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "ByName::is_empty")]
    pub variables: ByName,
}

/// It ignores which file a variable has come from.
impl PartialEq for VersionSettings {
    fn eq(&self, other: &VersionSettings) -> bool {
        let is_shared = |(name, own)| is_same(Some(own), other.variables.get::<String>(name));
        (&self.flags, &self.command, self.variables.len())
            == (&other.flags, &other.command, other.variables.len())
            && self.variables.iter().all(is_shared)
    }
}

impl VersionSettings {
    /// Applies a change of the running version's variables from `old` to `new`, such as a new password. A variable in which
    /// this version differs from the running one stays, and none is deleted, because this version may still need it.
    pub fn follow_change(&mut self, old: &ByName, new: &ByName) {
        for (name, variable) in new {
            if is_same(self.variables.get(name), old.get(name)) {
                self.variables.insert(name.clone(), variable.clone());
            }
        }
    }
}

fn is_same(one: Option<&Variable>, other: Option<&Variable>) -> bool {
    one.map(|variable| (&variable.value, &variable.references))
        == other.map(|variable| (&variable.value, &variable.references))
}

/// A service on one host.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Installed {
    /// The flags that all versions share.
    pub shared: Vec<Flag>,
    /// The settings of every version that `kept` lacks.
    pub latest: VersionSettings,
    pub kept: KeptSettings,
    /// Whether it takes part in deploys.
    pub follows: bool,
    /// When `install` last changed it, as a Unix time.
    pub changed_at_ms: u64,
}

impl Installed {
    pub fn settings_of(&self, version: &str) -> &VersionSettings {
        self.kept.get(version).unwrap_or(&self.latest)
    }

    /// Returns the value of `--version`, which applies until the registry has recorded one.
    pub fn first_version(&self) -> Option<&str> {
        values(&self.shared, "version").last()
    }
}

#[cfg(test)]
mod tests {
    use flux_session::files::dotenv;

    use super::*;

    fn settings(text: &str) -> VersionSettings {
        VersionSettings {
            variables: dotenv::parse(text, &ByName::new()).unwrap(),
            ..VersionSettings::default()
        }
    }

    #[test]
    fn earlier_version_gets_a_new_password_and_keeps_its_own_variables() {
        let mut earlier = settings("PASSWORD=old\nMODE=v1\nDROPPED=1");
        let old = settings("PASSWORD=old\nMODE=v2\nDROPPED=1\nONLY_V2=1");
        let new = settings("PASSWORD=new\nMODE=v2b\nONLY_V2=2\nADDED=1");
        earlier.follow_change(&old.variables, &new.variables);
        assert!(earlier == settings("PASSWORD=new # from a file\nMODE=v1\nDROPPED=1\nADDED=1"));
        assert!(earlier != settings("PASSWORD=old\nMODE=v1\nDROPPED=1\nADDED=1"));
    }
}
