//! Hashes of commands, records and outcomes. They detect a sequence number that is reused for another command, and a
//! node whose state differs from its peers'.
//!
//! Each hash is 64-bit FNV-1a over the version 1 encoding, followed by a mixing step. The result is the same on every
//! node and architecture. An identity and the foreign part of a spec are hashed separately and chained to it.

use registry_envelope as envelope;
use serde::Serialize;

use super::{
    codec::{CommandV1, ForeignV4, OutcomeV1, RecordTailV1, RecordV1, SpecV1},
    types::{Command, Foreign, Outcome, Record, Spec, keys::commands::KeyCommand},
};

/// Version of the definition of [`Catalog::hash`](super::Catalog::hash). Hashes of different versions are not
/// comparable.
pub const HASH_VERSION: u32 = 2;

/// Intermediate hash states after the bytes of a spec. Every node hashes a registration as a command, a record and an
/// outcome. The spec is nearly all of each, so one pass over it serves all three.
#[derive(Clone, Copy, Debug)]
pub struct SpecHash {
    /// The state for a record, whose encoding starts with its spec.
    in_record: u64,
    /// The state for [`Command::Register`] and [`Outcome::Registered`], whose encodings start with variant index 0.
    in_first: u64,
}

/// The encoded index of an enum's first variant.
const FIRST: u32 = 0;

impl SpecHash {
    /// Hashes the version 1 encoding of a spec.
    pub fn of(spec: &Spec) -> SpecHash {
        let (mut in_record, mut in_first) = (FNV_OFFSET, fnv1a(FNV_OFFSET, &FIRST.to_le_bytes()));
        envelope::feed(&SpecV1::from(spec), |bytes| {
            // The two computations are independent, so the CPU runs them in parallel.
            (in_record, in_first) = fnv1a_both(in_record, in_first, bytes);
        });
        SpecHash { in_record, in_first }
    }
}

/// Returns a record's contribution to the catalog hash. `spec` is the hash of its spec, if already computed.
pub fn record_hash(record: &Record, spec: Option<SpecHash>) -> u64 {
    let hash = match spec {
        Some(spec) => hash_on(spec.in_record, &RecordTailV1::from(record)),
        None => hash_on(FNV_OFFSET, &RecordV1::from(record)),
    };
    with_foreign(with_identity(hash, &record.changed.identity), record.spec.foreign.as_deref())
}

/// Adds the foreign part of a spec to the hash of an item. An item without one hashes as it does below feature level 3.
fn with_foreign(hash: u64, foreign: Option<&Foreign>) -> u64 {
    foreign.map_or(hash, |foreign| chain(&[hash, item_hash(tag::FOREIGN, &ForeignV4::from(foreign))]))
}

/// Adds an authenticated identity to the hash of an item. An item without one hashes as it does below feature level 2.
pub fn with_identity(hash: u64, identity: &str) -> u64 {
    match identity {
        "" => hash,
        _ => chain(&[hash, name_hash(identity)]),
    }
}

/// Returns a digest that identifies a command. `spec` is the hash of its spec, if already computed.
pub fn command_digest(command: &Command, spec: Option<SpecHash>) -> u64 {
    let hash = match (command, spec) {
        (Command::Register { expected, .. }, Some(spec)) => hash_on(spec.in_first, expected),
        (Command::Keys(command), _) => key_command_digest(command),
        _ => hash_on(FNV_OFFSET, &CommandV1::from(command)),
    };
    with_foreign(hash, command.foreign())
}

/// Returns a digest of what the client has sent. A retry through another node differs in the other fields.
pub fn key_command_digest(command: &KeyCommand) -> u64 {
    match command {
        KeyCommand::Commit { digest, .. } => *digest,
        KeyCommand::Txn { ops, .. } => item_hash(tag::KEY_TXN, ops),
        KeyCommand::CreateSession { spec, .. } => item_hash(tag::KEY_SESSION, spec),
        KeyCommand::Lock { key, value, session, queue, .. } => {
            item_hash(tag::KEY_LOCK, &(key, value, session, queue))
        }
        _ => item_hash(tag::KEYS, command),
    }
}

/// Hashes an outcome. `spec` is the hash of the registered spec, if already computed.
pub fn outcome_hash(outcome: &Outcome, spec: Option<SpecHash>) -> u64 {
    let hash = match (outcome, spec) {
        (Outcome::Registered(record), Some(spec)) => {
            hash_on(spec.in_first, &RecordTailV1::from(record.as_ref()))
        }
        _ => hash_on(FNV_OFFSET, &OutcomeV1::from(outcome)),
    };
    with_foreign(with_identity(hash, outcome.identity()), outcome.foreign())
}

/// Hashes a client name.
pub fn name_hash(name: &str) -> u64 {
    mix(fnv1a(FNV_OFFSET, name.as_bytes()))
}

/// Tags that distinguish the kinds of item in a sum of hashes.
pub mod tag {
    pub const FEATURE_LEVEL: u64 = 1;
    pub const CLIENT: u64 = 2;
    pub const OUTCOME: u64 = 3;
    pub const RETIRED: u64 = 4;
    pub const RETIRED_FLOOR: u64 = 5;
    pub const EXPIRED_IN_MAINTENANCE: u64 = 6;
    pub const PARTICIPANT: u64 = 7;
    pub const ROSTER_VERSION: u64 = 8;
    pub const SETTINGS: u64 = 9;
    pub const SETTINGS_REVISION: u64 = 10;
    pub const TOKEN: u64 = 11;
    pub const REVOKED_TOKEN: u64 = 12;
    pub const TOKENS_STATE: u64 = 13;
    pub const FOREIGN: u64 = 14;
    pub const SERVICE_REVISION: u64 = 15;
    pub const ABSENT_REVISION: u64 = 16;
    pub const TABLE: u64 = 17;
    pub const ROW: u64 = 18;
    pub const DELETED_ROW: u64 = 19;
    pub const KEYS: u64 = 20;
    pub const KEY_TXN: u64 = 21;
    pub const KEY_SESSION: u64 = 22;
    pub const KEY_LOCK: u64 = 23;
    pub const LINEAGE: u64 = 30;
    pub const PRESENCE: u64 = 31;
}

/// Hashes the encoding of an item of the kind `tag`.
pub fn item_hash(tag: u64, item: &impl Serialize) -> u64 {
    chain(&[tag, hash_on(FNV_OFFSET, item)])
}

/// Hashes a sequence of numbers. The result depends on their order.
pub fn chain(numbers: &[u64]) -> u64 {
    numbers.iter().fold(0, |hash: u64, number| mix(hash.wrapping_add(mix(*number))))
}

/// Continues FNV-1a from `hash` over the encoding of `value`, and mixes the result.
fn hash_on<T: Serialize>(mut hash: u64, value: &T) -> u64 {
    envelope::feed(value, |bytes| hash = fnv1a(hash, bytes));
    mix(hash)
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

fn fnv1a(hash: u64, bytes: &[u8]) -> u64 {
    fnv1a_both(hash, hash, bytes).0
}

/// Runs FNV-1a over the same bytes from two initial states.
fn fnv1a_both(mut one: u64, mut other: u64, bytes: &[u8]) -> (u64, u64) {
    let (bytes, zeros) = match bytes {
        // Integers arrive as four or eight bytes and are usually small. A zero byte only multiplies the state, so
        // trailing zeros collapse into one multiplication.
        &[_, 0, 0, 0] | &[_, 0, 0, 0, 0, 0, 0, 0] => (&bytes[..1], bytes.len() - 1),
        _ => (bytes, 0),
    };
    for byte in bytes {
        one = (one ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
        other = (other ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
    }
    match zeros {
        0 => (one, other),
        3 => (one.wrapping_mul(FNV_PRIME.wrapping_pow(3)), other.wrapping_mul(FNV_PRIME.wrapping_pow(3))),
        _ => (one.wrapping_mul(FNV_PRIME.wrapping_pow(7)), other.wrapping_mul(FNV_PRIME.wrapping_pow(7))),
    }
}

/// The SplitMix64 finaliser. Every input bit affects every output bit.
pub fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::{InstanceId, Provenance, ServiceName};

    proptest! {
        /// The single-pass hashes equal plain FNV-1a over each complete encoding.
        #[test]
        fn hashes_match_plain_fnv1a(
            text in "[ -~]{0,300}",
            weight in any::<u32>(),
            (reg_rev, mod_rev, at_ms) in any::<(u64, u64, u64)>(),
            expected in any::<Option<u64>>(),
        ) {
            let naive = |bytes: &[u8]| {
                let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
                mix(bytes.iter().fold(FNV_OFFSET, step))
            };
            let id = InstanceId::new("a").expect("it is valid");
            let mut spec = Spec::new(id, ServiceName::new("web").expect("it is valid"), text.as_str());
            (spec.weight, spec.tags) = (weight, vec![text.clone()]);
            spec.metadata = [("key", text.as_str())].into_iter().collect();
            let (spec, changed) = (Arc::new(spec), Arc::new(Provenance { by: "me".into(), why: text.into(), at_ms, ..Default::default() }));
            let hash = SpecHash::of(&spec);
            let record = Arc::new(Record { spec: spec.clone(), reg_rev, mod_rev, changed });
            let bytes = envelope::encode(&RecordV1::from(record.as_ref()));
            prop_assert_eq!(record_hash(&record, Some(hash)), naive(&bytes));
            prop_assert_eq!(record_hash(&record, None), naive(&bytes));
            let command = Command::Register { spec, expected };
            let bytes = envelope::encode(&CommandV1::from(&command));
            prop_assert_eq!(command_digest(&command, Some(hash)), naive(&bytes));
            prop_assert_eq!(command_digest(&command, None), naive(&bytes));
            let outcome = Outcome::Registered(record);
            let bytes = envelope::encode(&OutcomeV1::from(&outcome));
            prop_assert_eq!(outcome_hash(&outcome, Some(hash)), naive(&bytes));
            prop_assert_eq!(outcome_hash(&outcome, None), naive(&bytes));
        }
    }
}
