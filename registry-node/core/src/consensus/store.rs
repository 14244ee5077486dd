//! openraft's log and state machine on the node's store.

pub mod hash_checkpoints;
pub mod log_store;
pub mod snapshot_spacing;
pub mod state_machine;
