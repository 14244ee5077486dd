//! The module `install` on systems other than Linux: the parts that contexts need.

mod layout;
mod pin;
mod secret;

pub(crate) use self::layout::Layout;
pub(crate) use self::pin::{fetch_ca, parse_hash};
