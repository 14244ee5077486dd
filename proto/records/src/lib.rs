//! The registry's replicated tables, and the rows and messages that several programs share. The catalog depends on this
//! package, so it does no I/O and uses no wire type.

pub mod calls;
mod cause;
pub mod certificates;
pub mod deadline;
mod deploys;
pub mod drain;
pub mod floating;
pub mod history;
pub mod internal;
pub mod json_only;
mod lost;
mod notice;
pub mod observations;
pub mod participant;
mod pause;
mod placement;
mod release;
pub mod rotation;
pub mod slot;
pub mod standby;
pub mod supervision;
mod table;
#[cfg(test)]
mod tests;
mod version;
pub mod wait;
pub mod wording;

pub use self::cause::{Cause, route_refusal};
pub use self::deploys::{DEPLOYS_JSON, recorded_version};
pub use self::floating::FloatingAddress;
pub use self::lost::LostBalancers;
pub use self::notice::{ExpiredInstance, NOTICE_BYTES_MAX, Notice, NoticeKey, Topic};
pub use self::pause::Pause;
pub use self::placement::{Digests, Placement, PlacementRow, host_of_url};
pub use self::release::{
    CHECKING_KEY, GENERATION_KEY, ON_AUTOMATIC_PORT, ON_FIXED_PORT, PinnedImage, ReleaseId,
    SUPERVISOR_ID_KEY, SUPERVISOR_KEY,
};
pub use self::table::{HOST_PREFIX, KEY_SEPARATOR, Limits, Table, UnknownTable};
pub use self::version::{VERSION_BYTES_MAX, check_version};
