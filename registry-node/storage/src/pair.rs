//! The item that a scan of sled or the journal returns.

/// A key and its value, as stored.
pub type Pair = (Vec<u8>, Vec<u8>);
