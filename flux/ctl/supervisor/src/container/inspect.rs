//! What `container inspect` prints. Docker and Podman agree on these fields.

use std::collections::BTreeMap;

use flux_session::CliError;
use serde::Deserialize;

use super::engine::{CALL_TIMEOUT, Engine};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Inspected {
    pub id: String,
    name: String,
    /// An RFC 3339 time.
    pub created: String,
    pub mounts: Vec<Mounted>,
    pub host_config: HostConfig,
    config: Config,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Mounted {
    /// Empty unless it is a volume.
    pub name: String,
    /// The path on the host.
    pub source: String,
    pub destination: String,
    #[serde(rename = "RW")]
    pub is_writable: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HostConfig {
    pub auto_remove: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    labels: Option<BTreeMap<String, String>>,
    env: Option<Vec<String>>,
    hostname: String,
    /// Podman 4 prints a number.
    stop_signal: serde_json::Value,
}

impl Inspected {
    /// Inspects the containers with these `names`, apart from those that no longer exist.
    pub async fn all(engine: &Engine, names: &[&str]) -> Result<Vec<Inspected>, CliError> {
        let mut all = Vec::new();
        for name in names {
            let failed = |error: &dyn std::fmt::Display| {
                CliError::Other(format!("cannot inspect the container {name}: {error}"))
            };
            match engine.call(["container", "inspect", name], CALL_TIMEOUT).await {
                Ok(text) if text.trim().is_empty() => {}
                Ok(text) => {
                    all.extend(serde_json::from_str::<Vec<Inspected>>(&text).map_err(|it| failed(&it))?)
                }
                Err(error) if error.to_string().to_lowercase().contains("no such") => {}
                Err(error) => return Err(failed(&error)),
            }
        }
        Ok(all)
    }

    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub fn host_name(&self) -> &str {
        &self.config.hostname
    }

    /// By default, the engines name a container's host after the start of its id.
    pub fn has_random_host_name(&self) -> bool {
        self.id.get(..12) == Some(self.host_name())
    }

    /// Returns the signal that the image or the flags have set, as a name or a number.
    pub fn stop_signal(&self) -> Option<String> {
        match &self.config.stop_signal {
            serde_json::Value::String(name) if !name.is_empty() => Some(name.clone()),
            serde_json::Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.config.labels.as_ref()?.get(key).map(String::as_str)
    }
}
