//! Pauses, stops and resumes a service. The registry only stores the state, and the balancers act on it.

use std::net::IpAddr;

pub use flux_records::Pause;
use ipnet::IpNet;
use registry_catalog::{
    Role, ServiceName,
    tables::{RowWrite, Table},
};

use crate::{
    access::Need,
    registry::{Answer, Caller, Error, Registry},
};

const HOLD_MS_MAX: u32 = 3_600_000;
const MESSAGE_BYTES_MAX: usize = 1024;
const RANGES_MAX: usize = 64;

/// Checks the limits of `pause`, and writes its addresses as ranges.
fn validated(mut pause: Pause) -> Result<Pause, Error> {
    let invalid = |field: &str, why: String| Err(Error::Invalid { field: field.into(), why });
    match &mut pause {
        Pause::Paused { max_hold_ms: 1..=HOLD_MS_MAX } => {}
        Pause::Paused { .. } => return invalid("max_hold_ms", format!("must be from 1 to {HOLD_MS_MAX}")),
        Pause::Stopped { message, allow } => {
            *message = message.replace("\r\n", "\n").replace('\r', "\n").replace('\t', " ");
            if message.len() > MESSAGE_BYTES_MAX || message.contains(|c: char| c.is_control() && c != '\n') {
                let why = format!(
                    "must have at most {MESSAGE_BYTES_MAX} bytes, and no control character but a line feed"
                );
                return invalid("message", why);
            }
            if allow.len() > RANGES_MAX {
                return invalid("allow", format!("must have at most {RANGES_MAX} entries"));
            }
            for text in allow {
                let Ok(range) = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
                else {
                    let text: String = text.chars().take(64).collect();
                    let why = format!("has {text:?}, which is not an address or a range such as 10.0.0.0/8");
                    return invalid("allow", why);
                };
                *text = range.to_string();
            }
        }
    }
    Ok(pause)
}

impl Registry {
    /// Pauses or stops `service`, or resumes it if `pause` is `None`. Returns the revision of the table.
    pub async fn set_pause(
        &self,
        service: &ServiceName,
        pause: Option<Pause>,
        caller: Caller,
    ) -> Result<Answer<u64>, Error> {
        let core = self.authorize("set_pause", Need::Service(Role::Operate, service))?;
        let key = service.as_str();
        let (operation, write) = match pause.map(validated).transpose()? {
            Some(pause @ Pause::Paused { .. }) => ("pause", RowWrite::put(key, pause.encode())),
            Some(pause @ Pause::Stopped { .. }) => ("stop", RowWrite::put(key, pause.encode())),
            None => ("resume", RowWrite::delete(key)),
        };
        let Answer { header, value } =
            self.write_rows(core, operation, Table::Pauses, vec![write], caller).await?;
        Ok(Answer { header, value: value.revision })
    }
}
