//! Pauses, stops and resumes a service. The registry only stores the state, and the balancers act on it.

use std::net::IpAddr;

use ipnet::IpNet;
use registry_catalog::{
    Role, ServiceName,
    tables::{RowWrite, Table},
};
use serde_json::json;

use super::{Answer, Caller, Error, Registry};
use crate::access::Need;

const HOLD_MS_MAX: u32 = 3_600_000;
const MESSAGE_BYTES_MAX: usize = 1024;
const RANGES_MAX: usize = 64;

/// What the balancers do with the requests of a service.
#[derive(Clone, Debug)]
pub enum ServiceState {
    /// They forward them.
    Running,
    /// They hold them.
    Paused {
        /// The longest wait of a request.
        max_hold_ms: u32,
    },
    /// They refuse them.
    Stopped {
        /// The text for clients.
        message: String,
        /// The addresses and ranges of the clients that are exempt.
        allow: Vec<String>,
    },
}

impl ServiceState {
    /// Validates the state, and returns the name of the operation and the row.
    fn row(self) -> Result<(&'static str, Option<String>), Error> {
        let invalid = |field: &str, why: String| Err(Error::Invalid { field: field.into(), why });
        match self {
            ServiceState::Running => Ok(("resume", None)),
            ServiceState::Paused { max_hold_ms: max_hold_ms @ 1..=HOLD_MS_MAX } => {
                Ok(("pause", Some(json!({"state": "paused", "maxHoldMs": max_hold_ms}).to_string())))
            }
            ServiceState::Paused { .. } => invalid("max_hold_ms", format!("must be from 1 to {HOLD_MS_MAX}")),
            ServiceState::Stopped { message, allow } => {
                if message.len() > MESSAGE_BYTES_MAX
                    || message.contains(|c: char| c.is_control() && c != '\n')
                {
                    let why = format!(
                        "must have at most {MESSAGE_BYTES_MAX} bytes, and no control character but a line feed"
                    );
                    return invalid("message", why);
                }
                if allow.len() > RANGES_MAX {
                    return invalid("allow", format!("must have at most {RANGES_MAX} entries"));
                }
                let mut ranges = Vec::new();
                for text in &allow {
                    match text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
                        Ok(range) => ranges.push(range.to_string()),
                        Err(_) => {
                            let text: String = text.chars().take(64).collect();
                            let why = format!(
                                "has {text:?}, which is not an address or a range such as 10.0.0.0/8"
                            );
                            return invalid("allow", why);
                        }
                    }
                }
                Ok((
                    "stop",
                    Some(json!({"state": "stopped", "message": message, "allow": ranges}).to_string()),
                ))
            }
        }
    }
}

impl Registry {
    /// Sets the state of `service`, and returns the revision of the table that holds it.
    pub async fn set_pause(
        &self,
        service: &ServiceName,
        state: ServiceState,
        caller: Caller,
    ) -> Result<Answer<u64>, Error> {
        let core = self.authorize("set_pause", Need::Service(Role::Operate, service))?;
        let (operation, row) = state.row()?;
        let write = match row {
            Some(row) => RowWrite::put(service.as_str(), row.into_bytes()),
            None => RowWrite::delete(service.as_str()),
        };
        let Answer { header, value } =
            self.write_rows(core, operation, Table::Pauses, vec![write], caller).await?;
        Ok(Answer { header, value: value.revision })
    }
}
