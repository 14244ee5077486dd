//! Describes the registration that replaces a lost record.

use flux_records::drain::MAINTENANCE_KEY;
use flux_records::slot::{CLAIM_KEY, ORDER_KEY, RETIRING_KEY, SLOT_KEY, SlotLabel};

use crate::{Instance, Status};

/// Returns `record` as its owner registers it. A copy with a slot leaves out the operator's orders, because the registry has
/// them, and they may have changed since.
pub(super) fn as_owner(mut record: Instance) -> Instance {
    record.metadata.remove(RETIRING_KEY);
    if let Some(text) = record.metadata.remove(SLOT_KEY)
        && let Some(label) = SlotLabel::parse(&text)
    {
        let mut others = [Status::Draining, Status::Maintenance].into_iter();
        record.status = others.find(|status| status.as_str() == label.status).unwrap_or(Status::Up);
        record.weight = label.weight;
        record.metadata.remove(ORDER_KEY);
        record.metadata.remove(MAINTENANCE_KEY);
        record.metadata.insert(CLAIM_KEY.to_owned(), text);
    }
    record
}

/// Like [`as_owner`], for an instance that is retiring.
pub(super) fn as_retiring(record: Instance) -> Instance {
    let mut record = as_owner(record).status(Status::Draining);
    record.metadata.insert(RETIRING_KEY.to_owned(), "true".to_owned());
    record
}

/// Returns whether two records at one address are in the same slot, and so describe the same process.
pub(super) fn share_slot(one: &Instance, other: &Instance) -> bool {
    one.metadata.get(SLOT_KEY).is_some_and(|label| other.metadata.get(SLOT_KEY) == Some(label))
}
