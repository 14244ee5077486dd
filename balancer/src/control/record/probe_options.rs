//! The settings of a record's health check that few instances have.

use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Deserializer, Serialize};

/// The optional settings of a health check. They are saved as fields of the record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeOptions {
    /// The service name for a gRPC probe, or empty for the whole server.
    #[serde(rename = "probe_service")]
    pub service: String,
    /// The `Host` header of a probe, or empty for the probed host and port. Not validated.
    #[serde(rename = "probe_host", skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The port of a probe, or empty for the port in the URL. Not validated.
    #[serde(rename = "probe_port", skip_serializing_if = "String::is_empty")]
    pub port: String,
    /// The scheme of a probe on a separate port, or empty for the scheme of the URL. Not validated.
    #[serde(rename = "probe_scheme", skip_serializing_if = "String::is_empty")]
    pub scheme: String,
    /// The timeout of a probe, or empty for the default. Not validated.
    #[serde(rename = "probe_timeout", skip_serializing_if = "String::is_empty")]
    pub timeout: String,
    /// The status codes that pass a probe, or empty for the default. Not validated.
    #[serde(rename = "probe_statuses", skip_serializing_if = "String::is_empty")]
    pub statuses: String,
}

impl ProbeOptions {
    /// Moves the options to the heap. All records without options share one value.
    pub fn shared(self) -> Arc<ProbeOptions> {
        static NONE: LazyLock<Arc<ProbeOptions>> = LazyLock::new(Arc::default);
        if self == **NONE { NONE.clone() } else { Arc::new(self) }
    }

    pub(super) fn deserialize_shared<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Self>, D::Error> {
        ProbeOptions::deserialize(from).map(ProbeOptions::shared)
    }
}
