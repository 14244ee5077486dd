//! Encodes a catalog as a snapshot, one chunk at a time, so that the whole snapshot is never in memory.

use std::{borrow::Cow, iter::once, mem};

use registry_envelope::{self as envelope, Kind};

use super::{
    LENGTH_BYTES, VERSION,
    items::{HeaderV1, ItemV1},
};
use crate::{Catalog, Foreign, Participant, Record, Rule, codec::RecordV1, tables::Table};

/// Maximum chunk size including the envelope, unless a single item is larger. sled keeps some hundred pages of 8 to 16
/// chunks in memory whatever its cache size, so small chunks save memory. A page must also stay below 128 KiB, from
/// which sled writes it to a file of its own.
const CHUNK_BYTES: usize = 2 << 10;
/// The most bytes of a record of the key store in one item, which then nearly fills a chunk.
const PIECE_BYTES: usize = CHUNK_BYTES - 48;

/// An iterator that encodes the chunks of a snapshot. See [`Catalog::chunks`].
pub struct Chunks<'a> {
    items: Box<dyn Iterator<Item = ItemV1<'a>> + Send + 'a>,
    /// The length-prefixed items that have been encoded but not returned.
    payload: Vec<u8>,
}

impl Iterator for Chunks<'_> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let seal = |payload: &[u8]| envelope::seal_bytes(Kind::RECORDS, VERSION, payload);
        let payload = &mut self.payload;
        for item in &mut self.items {
            let start = payload.len();
            payload.extend_from_slice(&[0; LENGTH_BYTES]);
            envelope::feed(&item, |bytes| payload.extend_from_slice(bytes));
            let (length, item) = payload[start..].split_at_mut(LENGTH_BYTES);
            length.copy_from_slice(&(item.len() as u32).to_le_bytes());
            if start > 0 && envelope::HEADER_BYTES + payload.len() > CHUNK_BYTES {
                return Some(seal(payload.drain(..start).as_slice()));
            }
        }
        (!payload.is_empty()).then(|| seal(&mem::take(payload)))
    }
}

impl Catalog {
    /// Encodes the catalog as chunks of at most 2 KiB. A larger item gets its own chunk. The order is header, records
    /// by id, client sessions, removed nodes, expired records in maintenance, roster, settings, tokens, service
    /// revisions, tables, keys, lineage. Equal catalogs produce equal chunks.
    pub fn chunks(&self) -> Chunks<'_> {
        Chunks { items: Box::new(self.items().fuse()), payload: Vec::new() }
    }

    /// Returns all of [`Catalog::chunks`].
    pub fn to_chunks(&self) -> Vec<Vec<u8>> {
        self.chunks().collect()
    }

    fn items(&self) -> impl Iterator<Item = ItemV1<'_>> + Send {
        let (floor, retired) = self.retired.parts();
        let has_deploy_items =
            self.expired.iter().next().is_some() || self.roster.version() > 0 || self.settings.revision() > 0;
        once(ItemV1::Header(HeaderV1::of(self)))
            .chain(self.records().flat_map(|record| record_items(record, ItemV1::Record)))
            .chain(self.session_items())
            .chain(floor.map(|(id, revision)| ItemV1::RetiredFloor { id, revision }))
            .chain(retired.map(|(id, revision)| ItemV1::Retired { id, revision }))
            .chain(only_if(has_deploy_items, self.deploy_items()))
            .chain(only_if(self.tokens.version() > 0, self.token_items()))
            .chain(only_if(self.follows(Rule::ServiceRevisions), self.revision_items()))
            .chain(Table::ALL.into_iter().flat_map(|table| self.table_items(table)))
            .chain(self.keys.encode_items().flat_map(key_pieces))
            .chain(self.lineage.parts().map(|(past, proposals)| ItemV1::Lineage { past, proposals }))
    }

    fn table_items(&self, table: Table) -> impl Iterator<Item = ItemV1<'_>> {
        let rows = self.table(table);
        let state = ItemV1::Table { table, revision: rows.revision(), floor: rows.floor() };
        let present = rows.with_prefix("").map(move |(key, row)| ItemV1::Row {
            table,
            key,
            value: &row.value,
            mod_rev: row.mod_rev,
        });
        let deleted = rows.deleted_after(0).map(move |(revision, key)| ItemV1::DeletedRow {
            table,
            key,
            revision: *revision,
        });
        only_if(rows.revision() > 0, once(state).chain(present).chain(deleted))
    }

    fn session_items(&self) -> impl Iterator<Item = ItemV1<'_>> {
        self.sessions.iter().flat_map(|(client, session)| {
            let (client, used, forgotten) = (client.as_str(), session.used, session.forgotten);
            let outcomes = session.outcomes.iter().flat_map(move |(seq, done)| {
                let (digest, outcome) = (done.digest, (&done.outcome).into());
                let item = ItemV1::Outcome { client: client.into(), seq: *seq, digest, outcome };
                annotated(done.outcome.identity(), done.outcome.foreign(), item)
            });
            once(ItemV1::Session { client: client.into(), used, forgotten }).chain(outcomes)
        })
    }

    fn deploy_items(&self) -> impl Iterator<Item = ItemV1<'_>> {
        let expired = self.expired.iter().flat_map(|(revision, record)| {
            let revision = *revision;
            record_items(record, move |record| ItemV1::ExpiredInMaintenance { revision, record })
        });
        let versions = ItemV1::Versions { roster: self.roster.version(), settings: self.settings.revision() };
        let roster = self.roster.iter().flat_map(|(id, participant)| {
            let Participant { name, service, revision, version, owner, presence } = participant;
            let item = ItemV1::Participant {
                id: id.into(),
                name: name.into(),
                service: service.as_ref().map(|service| service.as_str().into()),
                revision: *revision,
                version: *version,
            };
            let presence = presence.iter().map(|it| ItemV1::Presence { id, presence: Cow::Borrowed(it) });
            annotated(owner, None, item).chain(presence)
        });
        let settings = self.settings.iter().map(|(service, settings)| {
            if settings.alerts_off {
                return ItemV1::SettingsV11 { service: service.as_str(), settings: settings.into() };
            }
            if !settings.calls.is_default() {
                return ItemV1::SettingsV9 { service: service.as_str(), settings: settings.into() };
            }
            if settings.has_v7_fields() {
                return ItemV1::SettingsV7 { service: service.as_str(), settings: settings.into() };
            }
            if settings.has_v5_fields() {
                return ItemV1::SettingsV5 { service: service.as_str(), settings: settings.into() };
            }
            let (service, traffic) = (service.as_str().into(), Cow::Borrowed(&settings.traffic));
            ItemV1::Settings { service, min_ready: settings.min_ready, traffic }
        });
        expired.chain([versions]).chain(roster).chain(settings)
    }

    fn token_items(&self) -> impl Iterator<Item = ItemV1<'_>> {
        let (revoked_floor, revoked) = self.tokens.revoked();
        let revoked = revoked.map(|(created_at_ms, hash)| ItemV1::RevokedToken {
            created_at_ms: *created_at_ms,
            hash: hash.0,
        });
        once(ItemV1::Tokens { version: self.tokens.version(), revoked_floor })
            .chain(self.tokens.iter().map(|token| ItemV1::Token(Box::new(token.as_ref().into()))))
            .chain(revoked)
    }

    fn revision_items(&self) -> impl Iterator<Item = ItemV1<'_>> {
        let services =
            self.revisions.iter().map(|(name, revision)| ItemV1::ServiceRevision { name, revision });
        once(ItemV1::AbsentRevision(self.revisions.absent())).chain(services)
    }
}

fn key_pieces<'a>(record: Vec<u8>) -> impl Iterator<Item = ItemV1<'a>> {
    (0..record.len()).step_by(PIECE_BYTES).map(move |start| {
        let end = record.len().min(start + PIECE_BYTES);
        ItemV1::KeyPiece { bytes: record[start..end].into(), is_last: end == record.len() }
    })
}

fn only_if<I: Iterator>(condition: bool, items: I) -> impl Iterator<Item = I::Item> {
    condition.then_some(items).into_iter().flatten()
}

/// Returns the items of a record. `item` creates the one that holds the record itself.
fn record_items<'a>(
    record: &'a Record,
    item: impl FnOnce(Box<RecordV1<'a>>) -> ItemV1<'a>,
) -> impl Iterator<Item = ItemV1<'a>> {
    annotated(&record.changed.identity, record.spec.foreign.as_deref(), item(Box::new(record.into())))
}

/// Returns `item`, preceded by its identity and then its foreign part if it has them.
fn annotated<'a>(
    identity: &'a str,
    foreign: Option<&'a Foreign>,
    item: ItemV1<'a>,
) -> impl Iterator<Item = ItemV1<'a>> {
    let identity = (!identity.is_empty()).then_some(ItemV1::Identity(identity));
    identity.into_iter().chain(foreign.map(|foreign| ItemV1::Foreign(Box::new(foreign.into())))).chain([item])
}
