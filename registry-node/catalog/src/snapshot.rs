//! Catalog snapshots, encoded as items in checksummed chunks. The first item is a header with the expected counts and
//! hash. `encode` writes a snapshot, and this module restores one.

mod encode;
mod items;

use std::sync::Arc;

use compact_str::CompactString;
use failpoints::Bug;
use registry_envelope::{self as envelope, Kind};

pub use self::encode::Chunks;
use self::items::{HeaderV1, ItemV1};
use super::{
    Catalog, codec,
    lineage::Lineage,
    roster::Participant,
    sessions::Done,
    settings::Settings,
    tables::Row,
    tokens::TokenHash,
    types::{Foreign, ServiceName},
};

/// The format version of snapshots. The last release must be able to read it.
const VERSION: u16 = 12;

/// An error in restoring a catalog from snapshot chunks.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A chunk cannot be decoded.
    #[error("failed to decode chunk {chunk} of the snapshot")]
    Chunk {
        /// The zero-based index of the chunk.
        chunk: usize,
        /// The decoding error.
        source: envelope::Error,
    },
    /// The header is missing from the start of the first chunk, or is repeated.
    #[error("snapshot has {found} headers, expected one at the start")]
    Header {
        /// The number of headers read so far.
        found: usize,
    },
    /// An item count differs from the header.
    #[error("snapshot has {found} {what}, expected {said}")]
    Count {
        /// The kind of item.
        what: &'static str,
        /// The count in the header.
        said: u64,
        /// The actual count.
        found: u64,
    },
    /// The counts match, but the hash differs from the header.
    #[error("snapshot hash is {found:#018x}, expected {said:#018x}")]
    Hash {
        /// The hash in the header.
        said: u64,
        /// The computed hash.
        found: u64,
    },
}

impl Catalog {
    /// Rebuilds a catalog from the chunks of [`Catalog::chunks`], in order, and verifies its counts and hash against
    /// the header. Accepts every snapshot version.
    pub fn from_chunks<B: AsRef<[u8]>>(chunks: impl IntoIterator<Item = B>) -> Result<Catalog, RestoreError> {
        let mut restoring = Restoring::default();
        for chunk in chunks {
            restoring.add(chunk.as_ref())?;
        }
        restoring.finish()
    }
}

/// Rebuilds a catalog incrementally, so that the caller can do other work between chunks.
#[derive(Default)]
pub struct Restoring {
    catalog: Catalog,
    /// The snapshot version and header. `None` before the first chunk.
    header: Option<(u16, HeaderV1)>,
    /// The number of chunks added.
    chunks: usize,
    /// The identity of the next item, which may be in the next chunk.
    identity: CompactString,
    /// The foreign part of the next item's record.
    foreign: Option<Arc<Foreign>>,
    /// The pieces so far of a record of the key store.
    pieces: Vec<u8>,
}

impl Restoring {
    /// Adds the next chunk. After an error, the restore must be abandoned.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let Self { catalog, header, chunks, identity: next_identity, foreign: next_foreign, pieces } = self;
        let chunk = *chunks;
        *chunks += 1;
        let unreadable = |source| RestoreError::Chunk { chunk, source };
        let invalid = |error| unreadable(codec::invalid(error));
        let (version, items) = open_chunk(bytes).map_err(unreadable)?;
        for item in items {
            let (identity, foreign) = (std::mem::take(next_identity), next_foreign.take());
            match item {
                ItemV1::Header(said) if header.is_none() => {
                    (catalog.revision, catalog.feature_level) = (said.revision, said.feature_level);
                    *header = Some((version, said));
                }
                ItemV1::Header(_) => return Err(RestoreError::Header { found: 2 }),
                _ if header.is_none() => return Err(RestoreError::Header { found: 0 }),
                ItemV1::Record(record) => {
                    catalog.put(record.into_record(&identity, foreign).map_err(invalid)?, None);
                }
                ItemV1::Session { client, used, forgotten } => {
                    catalog.sessions.insert(client.into(), used, forgotten);
                }
                ItemV1::Outcome { client, seq, digest, outcome } => {
                    let done =
                        Done::new(digest, outcome.into_outcome(&identity, foreign).map_err(invalid)?, None);
                    catalog.sessions.insert_outcome(&client, seq, done);
                }
                ItemV1::RetiredFloor { id, revision } => catalog.retired.set_floor((id, revision)),
                ItemV1::Retired { id, revision } => catalog.retired.note(id, revision),
                ItemV1::ExpiredInMaintenance { revision, record } => {
                    catalog
                        .expired
                        .insert(revision, record.into_record(&identity, foreign).map_err(invalid)?);
                }
                ItemV1::Versions { roster, settings } => {
                    catalog.roster.set_version(roster);
                    catalog.settings.skip_to(settings);
                }
                ItemV1::Participant { id, name, service, revision, version } => {
                    let service = service.map(ServiceName::new).transpose().map_err(invalid)?;
                    let (name, owner) = (name.into(), identity);
                    let participant = Participant { name, service, revision, version, owner, presence: None };
                    catalog.roster.insert(&id, participant);
                }
                ItemV1::Presence { id, presence } => {
                    // Without the participant, the hash does not match.
                    if let Some(participant) = catalog.roster.get(id).cloned() {
                        let presence = Some(presence.into_owned());
                        catalog.roster.insert(id, Participant { presence, ..participant });
                    }
                }
                ItemV1::Settings { service, min_ready, traffic } => {
                    let service = ServiceName::new(service).map_err(invalid)?;
                    let traffic = traffic.into_owned();
                    catalog.settings.insert(&service, Settings { min_ready, traffic, ..Settings::default() });
                }
                ItemV1::SettingsV5 { service, settings } => {
                    catalog.settings.insert(&ServiceName::new(service).map_err(invalid)?, settings.into());
                }
                ItemV1::SettingsV7 { service, settings } => {
                    catalog.settings.insert(&ServiceName::new(service).map_err(invalid)?, settings.into());
                }
                ItemV1::SettingsV9 { service, settings } => {
                    catalog.settings.insert(&ServiceName::new(service).map_err(invalid)?, settings.into());
                }
                ItemV1::SettingsV11 { service, settings } => {
                    let settings = Settings { alerts_off: true, ..settings.into() };
                    catalog.settings.insert(&ServiceName::new(service).map_err(invalid)?, settings);
                }
                ItemV1::Identity(identity) => *next_identity = identity.into(),
                ItemV1::Tokens { version, revoked_floor } => catalog.tokens.set_state(version, revoked_floor),
                ItemV1::Token(token) => {
                    catalog.tokens.insert(Arc::new((*token).try_into().map_err(invalid)?))
                }
                ItemV1::RevokedToken { created_at_ms, hash } => {
                    catalog.tokens.insert_revoked(created_at_ms, TokenHash(hash));
                }
                ItemV1::Foreign(foreign) => {
                    (*next_identity, *next_foreign) = (identity, Some(foreign.into_foreign()))
                }
                ItemV1::AbsentRevision(revision) => catalog.revisions.set_absent(revision),
                ItemV1::ServiceRevision { name, revision } => catalog.revisions.set(name, revision),
                ItemV1::Table { table, revision, floor } => {
                    catalog.tables.get_mut(table).set_state(revision, floor);
                }
                ItemV1::Row { table, key, value, mod_rev } => {
                    catalog.tables.get_mut(table).insert(key.into(), Row { value: value.into(), mod_rev });
                }
                ItemV1::KeyPiece { bytes, is_last } => {
                    pieces.extend_from_slice(&bytes);
                    if is_last {
                        catalog.keys.restore_item(pieces).map_err(unreadable)?;
                        pieces.clear();
                    }
                }
                ItemV1::Lineage { past, proposals } => catalog.lineage = Lineage::from_parts(past, proposals),
                ItemV1::DeletedRow { table, key, revision } => {
                    catalog.tables.get_mut(table).insert_deletion(revision, key.into());
                }
            }
        }
        Ok(())
    }

    /// Verifies and returns the catalog after the last chunk has been added.
    pub fn finish(self) -> Result<Catalog, RestoreError> {
        let (version, header) = self.header.ok_or(RestoreError::Header { found: 0 })?;
        let mut catalog = header.confirm(version, self.catalog)?;
        if failpoints::is(Bug::KeysNotLoaded) {
            catalog.keys = Default::default();
        }
        Ok(catalog)
    }
}

/// Each item of a chunk is preceded by its length.
const LENGTH_BYTES: usize = 4;

fn open_chunk(bytes: &[u8]) -> Result<(u16, Vec<ItemV1<'_>>), envelope::Error> {
    let (version, mut rest) = envelope::open(bytes, Kind::RECORDS)?;
    envelope::require_version(Kind::RECORDS, version, VERSION)?;
    let cut = || envelope::Error::Payload("an item is truncated".to_owned());
    let mut items = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk::<LENGTH_BYTES>().ok_or_else(cut)?;
        let (item, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(cut)?;
        items.push(envelope::decode(item)?);
        rest = after;
    }
    Ok((version, items))
}

impl HeaderV1 {
    fn of(catalog: &Catalog) -> HeaderV1 {
        let outcomes = catalog.sessions.iter().map(|(_, session)| session.outcomes.len() as u64).sum();
        HeaderV1 {
            revision: catalog.revision,
            feature_level: catalog.feature_level,
            hash: catalog.hash(),
            records: catalog.len() as u64,
            sessions: catalog.sessions.iter().count() as u64,
            outcomes,
        }
    }

    /// Returns `catalog` if its counts and hash match this header.
    fn confirm(self, version: u16, catalog: Catalog) -> Result<Catalog, RestoreError> {
        let found = HeaderV1::of(&catalog);
        check_count("records", self.records, found.records)?;
        check_count("clients", self.sessions, found.sessions)?;
        check_count("outcomes", self.outcomes, found.outcomes)?;
        let found = catalog.hash_in_snapshot(version);
        if found != self.hash {
            return Err(RestoreError::Hash { said: self.hash, found });
        }
        Ok(catalog)
    }
}

fn check_count(what: &'static str, said: u64, found: u64) -> Result<(), RestoreError> {
    if said != found {
        return Err(RestoreError::Count { what, said, found });
    }
    Ok(())
}
