//! How a balancer reports an instance that it serves although its lease has expired.

use serde::{Deserialize, Serialize};

use crate::KEY_SEPARATOR;

/// Follows the service and the id in the key of the notice.
const KEY_END: &str = "\texpired";

/// An instance that a balancer keeps under `keepExpired`. It is reported as a notice on
/// [`Table::INSTANCE_NOTES`](crate::Table::INSTANCE_NOTES).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredInstance {
    /// The instance id.
    pub id: String,
    /// The service.
    pub service: String,
    /// The registration that has expired.
    pub reg_rev: u64,
    /// The weight.
    pub weight: u32,
    /// The base URL.
    pub url: String,
    /// The version, or empty.
    pub version: String,
}

impl ExpiredInstance {
    /// Returns the key and the text of the notice. The version is last, because a long text is cut.
    pub fn to_notice(&self) -> (String, String) {
        let ExpiredInstance { id, service, reg_rev, weight, url, version } = self;
        (format!("{service}{KEY_SEPARATOR}{id}{KEY_END}"), format!("{reg_rev} {weight} {url} {version}"))
    }

    /// Returns `None` for a notice of another kind.
    pub fn from_notice(key: &str, text: &str) -> Option<ExpiredInstance> {
        let (service, id) = key.strip_suffix(KEY_END)?.split_once(KEY_SEPARATOR)?;
        let mut words = text.splitn(4, ' ');
        Some(ExpiredInstance {
            id: id.to_owned(),
            service: service.to_owned(),
            reg_rev: words.next()?.parse().ok()?,
            weight: words.next()?.parse().ok()?,
            url: words.next()?.to_owned(),
            version: words.next().unwrap_or_default().to_owned(),
        })
    }
}
