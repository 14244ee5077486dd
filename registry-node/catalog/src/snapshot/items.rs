//! The frozen encoding of the items of a snapshot: version 1, except where noted.

use std::{borrow::Cow, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    codec::{ForeignV4, OutcomeV1, RecordV1, SettingsV5, SettingsV7, SettingsV9, TokenV3},
    keys::Value,
    lineage::Past,
    tables::Table,
    types::{Traffic, presence::Presence},
};

#[derive(Serialize, Deserialize)]
pub enum ItemV1<'a> {
    Header(HeaderV1),
    #[serde(borrow)]
    Record(Box<RecordV1<'a>>),
    Session {
        #[serde(borrow)]
        client: Cow<'a, str>,
        used: u64,
        forgotten: u64,
    },
    Outcome {
        #[serde(borrow)]
        client: Cow<'a, str>,
        seq: u64,
        digest: u64,
        #[serde(borrow)]
        outcome: OutcomeV1<'a>,
    },
    /// Since version 2. Every node id up to this one is retired.
    RetiredFloor {
        id: u64,
        revision: u64,
    },
    /// Since version 2.
    Retired {
        id: u64,
        revision: u64,
    },
    /// Since version 3, like the variants below. The header's hash detects a missing one.
    ExpiredInMaintenance {
        revision: u64,
        #[serde(borrow)]
        record: Box<RecordV1<'a>>,
    },
    Versions {
        roster: u64,
        settings: u64,
    },
    Participant {
        id: Cow<'a, str>,
        name: Cow<'a, str>,
        service: Option<Cow<'a, str>>,
        revision: u64,
        version: u64,
    },
    Settings {
        service: Cow<'a, str>,
        min_ready: u32,
        traffic: Cow<'a, Traffic>,
    },
    /// Since version 4, like the variants below. The identity in the next item's record, or the owner of the next
    /// participant.
    Identity(&'a str),
    Tokens {
        version: u64,
        revoked_floor: Option<u64>,
    },
    Token(Box<TokenV3<'a>>),
    RevokedToken {
        created_at_ms: u64,
        hash: [u8; 32],
    },
    /// Since version 5, like the variants below. The foreign part of the next item's record.
    #[serde(borrow)]
    Foreign(Box<ForeignV4<'a>>),
    /// The revision of the service names that have no instance.
    AbsentRevision(u64),
    /// The revision of a folded service name.
    ServiceRevision {
        name: &'a str,
        revision: u64,
    },
    /// Since version 6, like the variants below.
    SettingsV5 {
        service: &'a str,
        settings: SettingsV5<'a>,
    },
    Table {
        table: Table,
        revision: u64,
        floor: u64,
    },
    Row {
        table: Table,
        key: &'a str,
        value: &'a [u8],
        mod_rev: u64,
    },
    DeletedRow {
        table: Table,
        key: &'a str,
        revision: u64,
    },
    /// Since version 8.
    SettingsV7 {
        service: &'a str,
        settings: SettingsV7<'a>,
    },
    /// Since version 9. A piece of a record of the key store, which can be far larger than a chunk.
    KeyPiece {
        bytes: Value,
        is_last: bool,
    },
    /// Since version 10.
    Lineage {
        past: Arc<Past>,
        proposals: u64,
    },
    /// Since version 10.
    SettingsV9 {
        service: &'a str,
        settings: SettingsV9<'a>,
    },
    /// Since version 11. It follows the item of the participant `id`.
    Presence {
        id: &'a str,
        presence: Cow<'a, Presence>,
    },
    /// Since version 11, and feature level 11. The settings also have `alerts_off`.
    SettingsV11 {
        service: &'a str,
        settings: SettingsV9<'a>,
    },
}

#[derive(Serialize, Deserialize)]
pub struct HeaderV1 {
    pub revision: u64,
    pub feature_level: u32,
    pub hash: u64,
    pub records: u64,
    pub sessions: u64,
    pub outcomes: u64,
}
