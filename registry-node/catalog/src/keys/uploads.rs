//! Carries a large transaction through the log in parts, so that other writes and heartbeats pass between them.
//!
//! The parts are replicated state, and change no key until the last command applies all of them.

use registry_envelope as envelope;

use super::{Key, KeyCommand, Op, Value, state::Keys};
use crate::hash::key_command_digest;

/// The size of a part, and of the largest whole command. A proposal holds 30 KiB with its provenance.
const PART_BYTES: usize = 24 << 10;
/// The most that the encoding adds to the key, value and session of an operation.
const OP_BYTES: usize = 40;
/// Maximum number of unfinished uploads. Their proposers may have died, so one more displaces the least recently used.
const UPLOADS_MAX: usize = 16;

impl KeyCommand {
    /// Returns whether [`KeyCommand::split`] divides the command.
    pub fn is_large(&self) -> bool {
        let bytes = |op: &Op| OP_BYTES + op.bytes() + op.action.session().map_or(0, |id| id.len());
        matches!(self, KeyCommand::Txn { ops, .. } if ops.iter().map(bytes).sum::<usize>() > PART_BYTES)
    }

    /// Returns the parts to propose first, in any order, and the command that then has the effect of this one. No other
    /// write in progress may have the number `upload`.
    pub fn split(self, upload: u64) -> (Vec<KeyCommand>, KeyCommand) {
        if !self.is_large() {
            return (Vec::new(), self);
        }
        let encoded = envelope::encode(&self);
        let parts = (0..).zip(encoded.chunks(PART_BYTES));
        let parts = parts.map(|(index, bytes)| KeyCommand::Stage { upload, index, bytes: bytes.into() });
        (parts.collect(), KeyCommand::Commit { upload, digest: key_command_digest(&self) })
    }
}

impl Keys {
    pub(super) fn stage(&mut self, upload: u64, index: u32, bytes: &Value) {
        self.head.uploads.retain(|other| *other != upload);
        if self.head.uploads.len() >= UPLOADS_MAX {
            self.take_parts(self.head.uploads[0]);
        }
        self.head.uploads.push(upload);
        self.parts.insert(format!("{upload:016x}{index:08x}").into(), bytes.clone());
    }

    /// Removes an upload, and returns its transaction if that is whole.
    pub(super) fn assemble(&mut self, upload: u64, digest: u64) -> Option<KeyCommand> {
        let parts = self.take_parts(upload);
        let encoded = parts.iter().map(|part| &part[..]).collect::<Vec<_>>().concat();
        let command: KeyCommand = envelope::decode(&encoded).ok()?;
        (matches!(command, KeyCommand::Txn { .. }) && key_command_digest(&command) == digest)
            .then_some(command)
    }

    /// Drops the parts of a retry that is not applied again.
    pub(crate) fn discard(&mut self, command: &KeyCommand) {
        if let KeyCommand::Commit { upload, .. } = command {
            self.take_parts(*upload);
        }
    }

    fn take_parts(&mut self, upload: u64) -> Vec<Value> {
        self.head.uploads.retain(|other| *other != upload);
        let names: Vec<Key> =
            self.parts.with_prefix(format!("{upload:016x}")).map(|(name, _)| name.clone()).collect();
        names.iter().filter_map(|name| self.parts.remove(name)).collect()
    }
}
